#pragma once

#include <condition_variable>
#include <map>
#include <memory>
#include <mutex>
#include <optional>

#include "archive.h"
#include "kvServerRPC.pb.h"
#include "raft.h"

/** The original's store: puts and gets both go through the log, and wait 500 ms at most. */
class KvService {
 public:
  explicit KvService(Raft& raft) : raft_(raft) {}

  void putAppend(const raftKVRpcProctoc::PutAppendArgs& args,
                 raftKVRpcProctoc::PutAppendReply* reply);
  void get(const raftKVRpcProctoc::GetArgs& args, raftKVRpcProctoc::GetReply* reply);
  void apply(const Applied& applied);
  /** Dumps the store for tests: one line per pair, followed by the count. */
  void tell();

 private:
  enum class Outcome { own, other, late };

  /** Waits for the outcome of a proposed entry. The waiter is registered only after the proposal. */
  Outcome await(int index, const Op& op);
  void run(const Op& op);

  Raft& raft_;
  std::mutex mutex_;
  std::condition_variable applied_;
  /** Applied operations by log index, kept while a request is waiting on the index. */
  std::map<int, std::shared_ptr<std::optional<Op>>> waiting_;
  Store store_;
};
