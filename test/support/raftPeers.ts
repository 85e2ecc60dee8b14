import type { RaftPeer } from "../../raft/raftPeer.js";
import { granted, success } from "../raft/core/harness.js";

function fail(_: unknown, done: (reply: null) => void): void {
  setTimeout(done, 20, null);
}

/** A peer that never replies. */
export function silentPeer(): RaftPeer {
  return {
    onDown: () => {},
    AppendEntries: fail,
    RequestVote: fail,
    InstallSnapshot: fail,
    TimeoutNow: fail,
    close: () => {},
  };
}

/** A peer that grants every vote but accepts no entries. */
export function votingPeer(): RaftPeer {
  return {
    ...silentPeer(),
    RequestVote: (request, done) => void setImmediate(done, granted(request)),
  };
}

/** A peer that votes and accepts entries, but ignores TimeoutNow. */
export function followingPeer(): RaftPeer {
  return {
    ...votingPeer(),
    AppendEntries: ({ term }, done) => void setImmediate(done, success(term)),
  };
}
