import { expect, onTestFinished, test } from "vitest";
import { realEnvironment } from "../../../lib/environment.js";
import { ApplyChan } from "../../../raft/applyChan.js";
import { EntryType } from "../../../raft/core/clusterVersions.js";
import { encodeMembers, firstMembers } from "../../../raft/core/members.js";
import type { LogEntry } from "../../../raft/core/types.js";
import { raftDefaults } from "../../../raft/options.js";
import { Raft } from "../../../raft/raft.js";
import { MemoryDisk } from "../../support/memoryDisk.js";
import { silentPeer } from "../../support/raftPeers.js";
import { open } from "../persister/support.js";

test("a follower reports a committed change before its next request, even if a later change is pending", async () => {
  const persister = await open(new MemoryDisk(), { nodeId: 0, segmentBytes: 65_536 });
  const raft = new Raft({ environment: { ...realEnvironment, setTimer: () => () => {} } });
  raft.init([null, silentPeer(), silentPeer()], 0, persister, new ApplyChan(raftDefaults));
  onTestFinished(() => raft.stop().then(() => persister.close()));
  let reported = -1;
  raft.onMembers = () => (reported = raft.committedMembers.index);
  const members = firstMembers([0, 1, 2].map((id) => ({ id, addresses: [] })));
  const changes = [1, 2].map((index) => {
    const command = encodeMembers({ ...members, index });
    return { index, term: 1, command, type: EntryType.members };
  });
  const append = (prevLogIndex: number, entries: LogEntry[], leaderCommit: number) =>
    new Promise((resolve) => {
      const previous = { prevLogIndex, prevLogTerm: Math.min(prevLogIndex, 1) };
      const request = { term: 1, from: 1, ...previous, entries, leaderCommit };
      raft.appendEntries({ type: "AppendEntries", ...request }, resolve);
    });

  await append(0, changes, 0);
  expect(reported).toBe(0);
  const replied = append(2, [], 1);
  expect(reported).toBe(1);
  await replied;
});
