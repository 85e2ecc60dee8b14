/** Tests the full Raft driver on disks that stall, fail or fill up. */

import { beforeEach, expect, it } from "vitest";
import { StorageError } from "../../lib/files/storageError.js";
import { eventually } from "../support/eventually.js";
import type { MemoryDisk } from "../support/memoryDisk.js";
import { Prng } from "../support/prng.js";
import {
  startDrivers,
  takeSnapshot,
  type RaftDrivers,
  type RaftNode,
} from "../support/raftDrivers.js";

const much = 1 << 30;

let cluster: RaftDrivers;

beforeEach(async () => {
  cluster = await startDrivers(3);
});

function diskOf(node: RaftNode): MemoryDisk {
  return cluster.disks[node.raft.id]!;
}

function others(node: RaftNode): RaftNode[] {
  return cluster.running().filter((one) => one !== node);
}

async function allHave(command: string): Promise<void> {
  for (const { raft, applied } of cluster.running())
    await eventually(`node ${raft.id} to apply the command`, async () => applied.includes(command));
  const [first, ...rest] = cluster.running();
  for (const { applied } of rest) expect(applied).toEqual(first!.applied);
}

it("a leader whose disk stalls steps down, and rejoins as a follower when the disk recovers", async () => {
  await cluster.commit("a");
  const old = await cluster.leaderNode();
  const { term } = old.raft.getState();
  diskOf(old).stall();
  old.raft.start(Buffer.from("b"));
  await eventually("a stalled sync", async () => diskOf(old).stalledSyncs > 0);
  const next = await eventually("another leader", async () =>
    others(old).find(({ raft }) => raft.getState().isLeader),
  );
  expect(next.raft.getState().term).toBeGreaterThan(term);
  // The followers persisted the entry; the old leader must not have acknowledged it on its own.
  await cluster.commit("c");
  expect(old.raft.getState().isLeader).toBe(false);
  diskOf(old).resume();
  await allHave("c");
  expect(old.failure).toBeNull();
});

it("a follower whose disk stalls does not delay commits, and catches up later", async () => {
  await cluster.commit("a");
  const leader = await cluster.leaderNode();
  const [slow] = others(leader);
  diskOf(slow!).stall();
  for (let i = 0; i < 20; i++) await cluster.commit(`b${i}`);
  await eventually("a stalled sync", async () => diskOf(slow!).stalledSyncs > 0);
  expect(slow!.failure).toBeNull();
  diskOf(slow!).resume();
  await allHave("b19");
});

it("a leader whose sync fails stops, acknowledges nothing more, and is replaced", async () => {
  await cluster.commit("a");
  const old = await cluster.leaderNode();
  diskOf(old).fault = (operation) => (operation === "sync" ? "EIO" : null);
  cluster.cutOff(...others(old).map(({ raft }) => raft.id));
  const { index } = old.raft.start(Buffer.from("b"));
  expect(index).toBeGreaterThan(0);
  const failure = await eventually("the node to fail", async () => old.failure ?? false);
  expect(failure).toBeInstanceOf(StorageError);
  expect((failure as StorageError).code).toBe("IO");
  expect(old.raft.isRunning).toBe(false);
  expect(old.applied).not.toContain("b");
  expect(old.raft.start(Buffer.from("c"))).toMatchObject({ index: -1, isLeader: false });
  cluster.reconnect();
  await eventually("another leader", async () =>
    others(old).some(({ raft }) => raft.getState().isLeader),
  );
});

it("a follower without disk space for a snapshot keeps running and installs it later", async () => {
  await cluster.commit("a");
  const leader = await cluster.leaderNode();
  const [behind] = others(leader);
  const id = behind!.raft.id;
  await cluster.stop(id);
  for (let i = 0; i < 30; i++) await cluster.commit(`b${i}`);
  expect(await takeSnapshot(await cluster.leaderNode())).toBe(true);
  await cluster.commit("c");
  cluster.disks[id]!.freeBytes = () => 10;
  const back = await cluster.launch(id);
  const warnings = await eventually("the warning", async () =>
    cluster.warnings.includes("not enough disk space for a snapshot"),
  );
  expect(warnings).toBe(true);
  expect(back.failure).toBeNull();
  expect(back.applied).not.toContain("c");
  cluster.disks[id]!.freeBytes = () => much;
  await allHave("c");
});

/** Checks that a leader still confirms reads, even with a full disk. */
async function readsGoOn(): Promise<void> {
  await eventually("a read", async () => {
    const leader = cluster.currentLeader();
    if (leader === undefined) return false;
    return await new Promise<boolean>((done) => leader.raft.readIndex((index) => done(index >= 0)));
  });
}

it("leadership moves to a node with free disk space, and writes fail if there is none", async () => {
  const prng = new Prng(1);
  await cluster.commit("a");
  const nodes = cluster.running();
  for (let round = 0; round < 6; round++) {
    // Change the disks one at a time, at random points in the transfer that the previous change triggered.
    const from = prng.int(0, 2);
    const inSequence = nodes.map((_, i) => nodes[(from + i) % 3]!);
    for (const node of [await cluster.leaderNode(), ...inSequence]) {
      diskOf(node).freeBytes = () => 0;
      await new Promise((resolve) => setTimeout(resolve, prng.int(0, 30)));
    }
    await eventually("a disk-full rejection", async () => {
      const started = cluster.currentLeader()?.raft.start(Buffer.from("perhaps"));
      return started?.rejection === "diskIsLow";
    });
    for (const { raft } of nodes) raft.start(Buffer.from("rejected"));
    await readsGoOn();
    const nodeWithSpace = prng.pick(nodes);
    diskOf(nodeWithSpace).freeBytes = () => much;
    await eventually(
      "the node with free space to become leader",
      async () => cluster.currentLeader() === nodeWithSpace,
    );
    await cluster.commit(`b${round}`);
    for (const node of nodes) diskOf(node).freeBytes = () => much;
  }
  await allHave("b5");
  for (const { applied, failure } of nodes) {
    expect(failure).toBeNull();
    expect(applied).not.toContain("rejected");
  }
});
