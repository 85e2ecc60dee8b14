#pragma once

#include <string>
#include <vector>

struct Entry {
  std::string command;
  int term;
  int index;
};

/** Entries snapshotIndex + 1 to lastIndex. As in the original, an out-of-range access terminates the process. */
class RaftLog {
 public:
  int lastIndex() const { return snapshotIndex_ + static_cast<int>(entries_.size()); }
  int lastTerm() const { return termAt(lastIndex()); }
  int snapshotIndex() const { return snapshotIndex_; }
  int snapshotTerm() const { return snapshotTerm_; }
  int termAt(int index) const;
  const Entry& at(int index) const;
  const std::vector<Entry>& entries() const { return entries_; }

  void push(Entry entry) { entries_.push_back(std::move(entry)); }
  /** Overwrites an existing entry of a different term without truncating the entries after it. */
  void overwrite(Entry entry);
  /** Discards the entries covered by the snapshot, or the whole log if the snapshot is beyond its end. */
  void cut(int snapshotIndex, int snapshotTerm);

 private:
  void check(int index) const;

  int snapshotIndex_ = 0;
  int snapshotTerm_ = 0;
  std::vector<Entry> entries_;
};
