/** A command must fit in both a WAL record and an AppendEntries request. */

import { expect, test } from "vitest";
import { ApplyChan } from "../../raft/applyChan.js";
import type { AppendEntries } from "../../raft/core/types.js";
import type { WalPersister } from "../../raft/persister/walPersister.js";
import { Raft } from "../../raft/raft.js";
import type { RaftPeer } from "../../raft/raftPeer.js";
import { raftService } from "../../raft/raftRpcUtil/raftMethods.js";
import { RaftRpcUtil } from "../../raft/raftRpcUtil/raftRpcUtil.js";
import { RpcProvider } from "../../rpc/rpcProvider.js";
import { closeLater } from "../support/cleanup.js";
import { eventually } from "../support/eventually.js";
import { MemoryDisk } from "../support/memoryDisk.js";
import { success } from "./core/harness.js";
import { open } from "./persister/support.js";

const raft = { minElectionTimeoutMs: 50, maxElectionTimeoutMs: 100 };

async function startLeader(
  peers: readonly (RaftPeer | null)[],
  persister: WalPersister,
): Promise<Raft> {
  const node = new Raft({ options: raft });
  closeLater(() => node.stop());
  node.init(peers, 0, persister, new ApplyChan({ maxApplyEntries: 64, maxApplyBytes: 1 << 20 }));
  await eventually("the node to become leader", async () => node.getState().isLeader);
  return node;
}

/** Checks that a command of `bytes` commits and that one more byte is rejected without side effects. */
async function takesUpTo(node: Raft, bytes: number): Promise<void> {
  expect(node.start(new Uint8Array(bytes + 1))).toMatchObject({ index: -1, rejection: "tooLarge" });
  const { index } = node.start(new Uint8Array(bytes));
  await eventually("a commit", async () => node.status().commitIndex >= index);
}

test("command size is limited by the WAL record size", async () => {
  const persister = await open(new MemoryDisk(), { maxRecordBytes: 2_000 });
  const node = await startLeader([null], persister);
  expect(node.maxCommandBytes).toBe(persister.maxCommandBytes);
  expect(node.maxCommandBytes).toBeGreaterThan(1_900);
  await takesUpTo(node, node.maxCommandBytes);
});

test("command size is limited by the peer request size, including overhead", async () => {
  const rpc = { maxRequestBytes: 2_000, maxPeerRequestBytes: 2_000 };
  const provider = new RpcProvider(rpc);
  let largest = 0;
  provider.notifyService({
    descriptor: raftService,
    callMethod: ({ name }, _controller, request, done) => {
      const { Term: term = 0, PreVote = false } = request as { Term?: number; PreVote?: boolean };
      if (name === "RequestVote")
        return done({ Term: PreVote ? term - 1 : term, VoteGranted: true, VoteState: 3 });
      const { entries, term: leaderTerm } = request as AppendEntries;
      for (const { command } of entries) largest = Math.max(largest, command.length);
      return done(success(leaderTerm));
    },
  });
  const { port } = await provider.run("127.0.0.1", 0);
  closeLater(() => provider.close(0));
  const peer = new RaftRpcUtil({ host: "127.0.0.1", port, rpc });
  const node = await startLeader([null, peer], await open(new MemoryDisk()));
  expect(node.maxCommandBytes).toBeGreaterThan(1_900);
  await takesUpTo(node, node.maxCommandBytes);
  expect(largest).toBe(node.maxCommandBytes);
});
