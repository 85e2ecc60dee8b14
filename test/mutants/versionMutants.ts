import type { Mutant } from "./mutant.js";

const leader = "raft/core/leader.ts";
const layer = "core";

/** The version of the cluster, which rises once every program knows the next one. */
export const versionMutants: readonly Mutant[] = [
  {
    name: "new cluster starts C++-compatible",
    breaks: "a new cluster is not native until all its members have responded",
    layer,
    file: leader,
    from: "this.#log.lastIndex === 0 || isRestored",
    to: "isRestored",
  },
  {
    name: "version raised past an old program",
    breaks: "the leader raises the version to what it knows itself, as soon as all members answer",
    layer,
    file: leader,
    from: "ackedSentAt > answeredSince ? knownVersion : 0",
    to: "ackedSentAt > answeredSince ? Math.max(version, knownVersion) : 0",
  },
  {
    name: "version raised while a member is down",
    breaks: "the leader trusts in what a member's last process knew, though another one may start",
    layer,
    file: leader,
    from: "ackedSentAt > answeredSince ? knownVersion : 0",
    to: "ackedSentAt < answeredSince ? Math.max(1, knownVersion) : knownVersion",
  },
  {
    name: "new version sent to an old program",
    breaks: "a follower is sent entries of a version that its program does not know",
    layer,
    file: "raft/core/progress.ts",
    from: "if (this.knownVersion < this.log.versions.newest.version) return false;",
    to: "",
  },
  {
    name: "version holds before it is committed",
    breaks: "a node uses the new version although the entry that raises it may still be replaced",
    layer,
    file: "raft/core/raftCore.ts",
    from: "return this.log.versions.at(this.log.commitIndex).version;",
    to: "return this.log.versions.newest.version;",
  },
  {
    name: "replaced version still holds",
    breaks: "a log that drops the entry that raised the version keeps the version",
    layer,
    file: "raft/core/clusterVersions.ts",
    from: "this.#versions.truncate(from);",
    to: "this.#versions.truncate(from + 1);",
  },
  {
    name: "snapshot forgets the version",
    breaks: "a node that begins with a snapshot believes that the cluster has version 1",
    layer,
    file: "raft/core/raftLog.ts",
    from: "clusterVersion.version > 1 && { clusterVersion }",
    to: "clusterVersion.version > 99 && { clusterVersion }",
  },
];
