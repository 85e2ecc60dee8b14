import { Progress, type ReplicationLimits } from "./progress.js";
import type { RaftLog } from "./raftLog.js";

/**
 * Hooks that adapt the core to clusters with C++ nodes. `commandCodec=boost` selects the implementation in
 * `raft/cpp/cppPolicy.ts`; all other clusters use `plainPolicy`.
 */
export interface PeerPolicy {
  /** Creates the leader's replication progress for follower `id`. */
  newProgress(id: number, log: RaftLog, limits: ReplicationLimits, now: number): Progress;
  /** If true, a restarted node, or the first member of a new cluster, may start a pre-vote before its election timeout. */
  readonly preVotesAtStart: boolean;
  /** If true, the cluster version may be upgraded beyond version 1. */
  readonly raisesVersion: boolean;
  /** If true, no leader ever overwrites a committed entry, so a restarted node may rely on its `CommitHint`. */
  readonly commitsAreFinal: boolean;
  /** Returns the term after `term` in which node `id` campaigns. All member IDs are below `nextId`. */
  nextTerm(term: number, id: number, nextId: number): number;
  /** Called when `leader` is seen as the leader of `term`. At startup, `leader` is -1 (unknown). */
  leaderSeen(leader: number, term: number): void;
  /** Called when the process of node `id` has exited. */
  peerDown(id: number): void;
}

export const plainPolicy: PeerPolicy = {
  newProgress: (id, log, limits, now) => new Progress(id, log, limits, now),
  preVotesAtStart: true,
  raisesVersion: true,
  commitsAreFinal: true,
  nextTerm: (term) => term + 1,
  leaderSeen() {},
  peerDown() {},
};
