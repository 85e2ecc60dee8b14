#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <unordered_map>
#include <vector>

// The original's Boost text archives. As in the original, a parse exception terminates the process.

/** A log entry's Command. */
struct Op {
  std::string operation;
  std::string key;
  std::string value;
  std::string clientId;
  int requestId = 0;
};

std::string writeOp(const Op& op);
Op readOp(const std::string& archive);

/** The state of the store. */
struct Store {
  std::map<std::string, std::string> data;
  std::unordered_map<std::string, int> lastRequestIds;
};

std::string writeStore(const Store& store);
/** Like the original, restores each key with the key as its value, and keeps existing entries. */
void readStore(const std::string& archive, Store& store);

/** Contents of the original's state file; only the length is used here. */
struct RaftState {
  int term = 0;
  int votedFor = -1;
  int snapshotIndex = 0;
  int snapshotTerm = 0;
  std::vector<std::string> entries;
};

std::string writeRaftState(const RaftState& state);
