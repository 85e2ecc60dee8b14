import type { Mutant } from "./mutant.js";

const core = "raft/core/raftCore.ts";
const log = "raft/core/raftLog.ts";
const progress = "raft/core/progress.ts";
const layer = "core";

/** Compaction and InstallSnapshot (§7). */
export const snapshotMutants: readonly Mutant[] = [
  {
    name: "snapshot moves backwards",
    breaks: "a stale snapshot replaces a log with a higher commit index",
    layer,
    file: core,
    from: "if (!this.#acceptLeader(term, from) || meta.index <= this.log.commitIndex) return false;\n    if (this.log.term(meta.index) === meta.term) {",
    to: "if (!this.#acceptLeader(term, from)) return false;\n    if (meta.index > this.log.commitIndex && this.log.term(meta.index) === meta.term) {",
    also: [
      {
        file: log,
        from: "invariant(snapshot.index > this.#commit, () => `snapshot ${snapshot.index} is not ahead of the commit index`);",
        to: "",
      },
    ],
  },
  {
    name: "snapshot drops subsequent entries",
    breaks: "§7: acknowledged entries after the snapshot are dropped although the log matches",
    layer,
    file: core,
    from: "if (this.log.term(meta.index) === meta.term) {",
    to: "if (this.log.term(meta.index) === Infinity) {",
  },
  {
    name: "compaction loses the last term",
    breaks: "the log reports an older term for the last compacted entry",
    layer,
    file: log,
    from: "this.#terms.compact(index);",
    to: "this.#terms.compact(index + 1);",
  },
  {
    name: "failed transfer counts as installed",
    breaks: "the leader believes that a follower has a snapshot that never arrived",
    layer,
    file: progress,
    from: "if (installed) this.matchIndex = Math.max(this.matchIndex, index);",
    to: "this.matchIndex = Math.max(this.matchIndex, index);\n    if (installed) this.#paused = false;",
  },
  {
    name: "failed transfer not retried",
    breaks: "a follower whose snapshot was lost gets no more messages",
    layer,
    file: progress,
    from: "else this.#paused = true;\n    this.becomeProbe();",
    to: "else return;\n    this.becomeProbe();",
  },
  {
    name: "save superseded by a snapshot counts",
    breaks: "a save from before a snapshot acknowledges entries that were added after the snapshot",
    layer,
    file: log,
    from: "for (const save of this.#saves) save.lastIndex = 0;",
    to: "",
  },
  {
    name: "snapshot confirmed before the log is on disk",
    breaks: "a follower confirms a snapshot whose entries are only in its memory",
    layer,
    file: log,
    from: "return index <= this.#commit && index <= this.#durable;",
    to: "return index <= this.#commit;",
  },
  {
    name: "chunk acknowledged before the term is on disk",
    breaks: "the reply to a snapshot chunk carries a term that is not yet persisted",
    layer,
    file: core,
    from: "this.#outbox.reply(replyTo, { ...reply, accepted, nextOffset }, true);",
    to: "this.#outbox.reply(replyTo, { ...reply, accepted, nextOffset }, false);",
  },
];
