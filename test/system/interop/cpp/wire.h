#pragma once

#include <google/protobuf/message.h>

#include <optional>
#include <string>

// Protocol v1: varint32 header size, RpcHeader, arguments. A reply is the bare message.

struct Request {
  std::string service;
  std::string method;
  std::string args;
};

std::string requestFrame(const std::string& service, const std::string& method,
                         const google::protobuf::Message& args);

/** Parses the first request in a read buffer. Returns nothing if it is incomplete or malformed. */
std::optional<Request> firstRequest(const char* data, size_t size);
