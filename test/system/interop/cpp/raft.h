#pragma once

#include <chrono>
#include <functional>
#include <memory>
#include <mutex>
#include <random>
#include <string>
#include <vector>

#include "channel.h"
#include "raftLog.h"
#include "raftRPC.pb.h"

using Clock = std::chrono::steady_clock;

/** A committed command with its index, or a snapshot if the index is 0. */
struct Applied {
  int index;
  std::string bytes;
};

/**
 * The original's Raft, including its bugs: no PreVote, no no-op entry, entries overwritten in place, commit by
 * counting one round's replies, and the whole log from nextIndex resent every round. Nothing is persisted, because the
 * original truncates its files on startup.
 */
class Raft {
 public:
  /** Snapshots when the state reaches a tenth of `maxState` bytes; -1 disables snapshots. */
  Raft(int me, int maxState) : me_(me), maxState_(maxState) {}

  /** Starts participating in the cluster. `apply` is called in log order from a single thread. */
  void init(std::vector<std::unique_ptr<Channel>> peers, std::function<void(const Applied&)> apply);

  // A request before `init` terminates the process.
  void appendEntries(const raftRpcProctoc::AppendEntriesArgs& args,
                     raftRpcProctoc::AppendEntriesReply* reply);
  void requestVote(const raftRpcProctoc::RequestVoteArgs& args,
                   raftRpcProctoc::RequestVoteReply* reply);
  /** Leaves the reply empty, so that nothing is sent, when the snapshot is outdated. */
  void installSnapshot(const raftRpcProctoc::InstallSnapshotRequest& args,
                       raftRpcProctoc::InstallSnapshotResponse* reply);

  /** Appends a command to the log. Returns false if this node is not the leader. */
  bool start(const std::string& command, int* index);

  bool wantsSnapshot();
  /** The state machine's whole state as of `index`. */
  void snapshot(int index, const std::string& state);

 private:
  enum class Role { follower, candidate, leader };

  void needInit(const char* method) const;
  void becomeFollower(int term);
  void resetElectionTimer();
  void persist();
  size_t majority() const { return peers_.size() / 2 + 1; }

  int firstOfConflict(int prevIndex) const;
  void take(const raftRpcProctoc::LogEntry& entry);

  void electionLoop();
  void campaign();
  void askForVote(size_t peer, raftRpcProctoc::RequestVoteArgs args, std::shared_ptr<size_t> votes);
  void lead();

  void heartbeatLoop();
  void sendRound();
  void sendEntries(size_t peer, std::shared_ptr<size_t> answers);
  void onEntriesAnswered(size_t peer, const raftRpcProctoc::AppendEntriesArgs& args,
                         const raftRpcProctoc::AppendEntriesReply& reply,
                         const std::shared_ptr<size_t>& answers);
  void sendSnapshot(size_t peer);

  void applyLoop();

  const int me_;
  const int maxState_;
  std::mutex mutex_;
  /** One per node; null at this node's own index. */
  std::vector<std::unique_ptr<Channel>> peers_;
  std::function<void(const Applied&)> apply_;
  bool ready_ = false;
  Role role_ = Role::follower;
  int term_ = 0;
  int votedFor_ = -1;
  RaftLog log_;
  int commitIndex_ = 0;
  int lastApplied_ = 0;
  std::vector<int> nextIndex_;
  std::vector<int> matchIndex_;
  Clock::time_point electionAt_;
  std::mt19937 random_{std::random_device{}()};
  size_t stateBytes_ = 0;
  std::vector<Applied> snapshotsToApply_;
  /** Emulates reading the snapshot file: the first word on the first read, then nothing. */
  std::string snapshotFile_;
};

/** Prints an event line for the tests to parse. */
void announce(const std::string& event);
