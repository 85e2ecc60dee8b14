# Builds the C++ stand-in into ../build. Requires g++, protoc, and the protobuf and Boost headers.
OUT := ../build
PROTO := proto
CXXFLAGS := -std=c++17 -O1 -g -Wall -Wextra -Wshadow -pthread -isystem $(OUT)

messages := rpcheader raftRPC kvServerRPC
generated := $(messages:%=$(OUT)/%.pb.cc)
sources := $(wildcard *.cpp)
objects := $(sources:%.cpp=$(OUT)/%.o) $(messages:%=$(OUT)/%.pb.o)

$(OUT)/peer: $(objects)
	$(CXX) -pthread -o $@ $^ -lprotobuf -lboost_serialization

$(OUT)/%.o: %.cpp | $(generated)
	$(CXX) $(CXXFLAGS) -MMD -c -o $@ $<

$(OUT)/%.pb.o: $(OUT)/%.pb.cc
	$(CXX) $(CXXFLAGS) -w -c -o $@ $<

$(OUT)/%.pb.cc: $(PROTO)/%.proto
	@mkdir -p $(OUT)
	protoc -I $(PROTO) --cpp_out=$(OUT) $<

# Keep the intermediate generated files.
.SECONDARY: $(generated)

-include $(objects:.o=.d)
