import type { Mutant } from "./mutant.js";

const leader = "raft/core/leader.ts";
const layer = "core";

/** The cluster version, which is raised only if every member supports the new one. */
export const versionMutants: readonly Mutant[] = [
  {
    name: "new cluster starts C++-compatible",
    breaks: "a new cluster is not native until all its members have responded",
    layer,
    file: leader,
    from: "if (this.#log.lastIndex === 0) {",
    to: "if (this.#log.lastIndex < 0) {",
  },
  {
    name: "version raised past an old binary",
    breaks: "the leader raises the version as soon as all members respond, whatever they support",
    layer,
    file: leader,
    from: "if (knownVersion < version) return describeOldNode(id);",
    to: "",
  },
  {
    name: "version raised while a member is down",
    breaks:
      "the leader trusts the last version that a down member reported, although it may be downgraded",
    layer,
    file: leader,
    from: "const activeSince = now - this.#options.maxElectionTimeoutMs;",
    to: "const activeSince = -Infinity;",
  },
  {
    name: "version raised before a member has responded",
    breaks:
      "a new leader trusts what a member reported in an earlier term, although it may be down",
    layer,
    file: leader,
    from: "if (!hasResponded && lastAckAt > activeSince) return null;",
    to: "if (!hasResponded && lastAckAt > activeSince) continue;",
  },
  {
    name: "new version sent to an old binary",
    breaks: "a follower is sent entries of a version that its binary does not support",
    layer,
    file: "raft/core/progress.ts",
    from: "if (this.knownVersion < this.log.versions.newest.version) return false;",
    to: "",
  },
  {
    name: "version applies before it is committed",
    breaks: "a node uses the new version although the entry that raises it may still be replaced",
    layer,
    file: "raft/core/raftCore.ts",
    from: "return this.log.versions.at(this.log.commitIndex).version;",
    to: "return this.log.versions.newest.version;",
  },
  {
    name: "truncated version still applies",
    breaks: "a version stays in effect after its entry is truncated",
    layer,
    file: "raft/core/clusterVersions.ts",
    from: "this.#versions.truncate(from);",
    to: "this.#versions.truncate(from + 1);",
  },
  {
    name: "snapshot omits the version",
    breaks: "a node restored from a snapshot assumes cluster version 1",
    layer,
    file: "raft/core/raftLog.ts",
    from: "clusterVersion.version > 1 && { clusterVersion }",
    to: "clusterVersion.version > 99 && { clusterVersion }",
  },
];
