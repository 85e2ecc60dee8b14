import { RaftRpcUtil } from "mprpc-raft/raftRpcUtil";
import { expect, onTestFinished, test } from "vitest";
import { raftRpc, type raftRpcProctoc as wire } from "../../../proto/index.js";
import { RpcProvider } from "../../../rpc/index.js";
import { waitTimeoutMs } from "../../support/eventually.js";
import { freePorts } from "../../support/freePorts.js";

/** Serves the original's schema, without a `Raft`. */
class Peer extends raftRpc {
  override RequestVote({ Term, CandidateId }: wire.RequestVoteArgs) {
    return { Term, VoteGranted: CandidateId === 1 };
  }

  override AppendEntries({ Term, Entries }: wire.AppendEntriesArgs) {
    return { Term, Success: Entries[0]!.Command[0] === 42, AppState: 1 };
  }

  override InstallSnapshot({ Term, Data }: wire.InstallSnapshotRequest) {
    return { Term, Accepted: true, NextOffset: Data.length };
  }
}

test("a RaftRpcUtil alone makes the original's three calls, and reports a failure as null", async () => {
  const [host, port] = ["127.0.0.1", (await freePorts(1))[0]!];
  const provider = new RpcProvider();
  provider.notifyService(new Peer());
  await provider.run(host, port);
  const peer = new RaftRpcUtil({ host, port, raft: { peerCallTimeoutMs: waitTimeoutMs } });
  onTestFinished(() => peer.close());
  const sender = { term: 3, from: 1 };

  const ballot = { lastLogIndex: 0, lastLogTerm: 0, preVote: false, leadershipTransfer: false };
  const vote = () =>
    new Promise((done) => peer.RequestVote({ type: "RequestVote", ...sender, ...ballot }, done));
  expect(await vote()).toMatchObject({ term: 3, voteGranted: true });

  const entries = [{ index: 1, term: 3, command: Uint8Array.of(42) }];
  const log = { prevLogIndex: 0, prevLogTerm: 0, entries, leaderCommit: 0 };
  expect(
    await new Promise((done) =>
      peer.AppendEntries({ type: "AppendEntries", ...sender, ...log }, done),
    ),
  ).toMatchObject({ term: 3, success: true });

  const snapshot = { lastIncludedIndex: 1, lastIncludedTerm: 3, totalSize: 5 };
  const chunk = { ...snapshot, offset: 0, done: true, data: Buffer.from("state") };
  expect(
    await new Promise((done) =>
      peer.InstallSnapshot({ type: "InstallSnapshot", ...sender, ...chunk }, done),
    ),
  ).toMatchObject({ term: 3, accepted: true, nextOffset: 5 });

  await provider.close(0);
  expect(await vote()).toBeNull();
});
