#pragma once

#include <chrono>
#include <string>

struct NodeOptions {
  size_t id = 0;
  std::string listPath;
  /** Startup delay before the config file is read, and the further delay per node from this one to the last. */
  std::chrono::milliseconds listDelay{6'000};
  std::chrono::milliseconds peerDelay{1'000};
  /** A snapshot is taken when the Raft state reaches a tenth of this size in bytes; -1 disables snapshots. */
  int maxState = 500;
};

/** Listens immediately, but is ready only `listDelay + (n - id) * peerDelay` after startup. */
void runNode(const NodeOptions& options);
