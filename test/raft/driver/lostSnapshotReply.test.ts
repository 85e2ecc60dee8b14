/**
 * The reply to the last snapshot chunk is lost. The leader must discover that the follower has the snapshot, and the
 * follower must install it only once.
 */

import { beforeEach, expect, it } from "vitest";
import { eventually } from "../../support/eventually.js";
import {
  startDrivers,
  takeSnapshot,
  type Chunk,
  type RaftDrivers,
  type RaftNode,
} from "../../support/raftDrivers.js";

/** Small enough that a snapshot spans many chunks. */
const snapshotChunkBytes = 100;

let cluster: RaftDrivers;

beforeEach(async () => {
  cluster = await startDrivers(3, { snapshotChunkBytes });
});

function isLast({ request }: Chunk): boolean {
  return request.done;
}

/** Leaves one follower offline until it needs a snapshot to catch up. */
async function leaveOneBehind(): Promise<number> {
  await cluster.commit("first");
  const id = ((await cluster.leaderNode()).raft.id + 1) % 3;
  await cluster.stop(id);
  for (let i = 0; i < 50; i++) await cluster.commit(`command ${i}`);
  for (const node of cluster.running()) {
    await eventually("all entries to be applied", async () => node.applied.includes("command 49"));
    expect(await takeSnapshot(node)).toBe(true);
  }
  return id;
}

async function catchesUp(node: RaftNode): Promise<void> {
  await cluster.commit("last");
  await eventually("the follower to catch up", async () => node.applied.includes("last"));
  expect(node.applied).toEqual((await cluster.leaderNode()).applied);
  await eventually("the leader to see the follower's progress", async () => {
    const leader = await cluster.leaderNode();
    const { followers, lastLogIndex } = leader.raft.status();
    const follower = followers.find(({ id }) => id === node.raft.id);
    const known = follower?.state === "replicate" && follower.matchIndex === lastLogIndex;
    return leader === node || known;
  });
  expect(node.installed).toBe(1);
  expect(node.failure).toBeNull();
}

function unfinished(id: number): string[] {
  return cluster.disks[id]!.paths().filter((path) => /snapshot-.*\.tmp$/.test(path));
}

function bytesSent(): number {
  return cluster.chunks.reduce((sum, { request }) => sum + request.data.length, 0);
}

it.each([
  ["once", 1],
  ["on every retry of one transfer", 5],
  ["in two transfers", 7],
])("%s", async (_, times) => {
  const id = await leaveOneBehind();
  let lost = 0;
  cluster.dropsReply = ({ request }) => request.done && ++lost <= times;
  await catchesUp(await cluster.launch(id));
  expect(lost).toBeGreaterThanOrEqual(times);
  expect(unfinished(id)).toEqual([]);
  // Retries resend the last chunk, and a new transfer starts with an empty probe.
  const { totalSize } = cluster.chunks[0]!.request;
  expect(bytesSent()).toBeLessThanOrEqual(totalSize + times * snapshotChunkBytes);
});

it("while the follower is still storing it: a resent chunk does not start a new transfer", async () => {
  const id = await leaveOneBehind();
  let isDone = false;
  cluster.dropsReply = ({ request }) => {
    if (!request.done || isDone) return false;
    isDone = true;
    cluster.disks[id]!.stall();
    return true;
  };
  const back = await cluster.launch(id);
  const probesAgain = async (): Promise<boolean> =>
    cluster.chunks.some(isLast) && !isLast(cluster.chunks.at(-1)!);
  await eventually("the leader to probe the follower's offset", probesAgain);
  cluster.disks[id]!.resume();
  await catchesUp(back);
  expect(unfinished(id)).toEqual([]);
  const { totalSize } = cluster.chunks[0]!.request;
  expect(bytesSent()).toBeLessThanOrEqual(totalSize + 2 * snapshotChunkBytes);
});

it("together with the leader: the next leader sends no snapshot", async () => {
  const id = await leaveOneBehind();
  const old = await cluster.leaderNode();
  cluster.dropsReply = ({ request }) => request.done;
  const back = await cluster.launch(id);
  await eventually("the snapshot to be installed", async () => back.installed === 1);
  cluster.cutOff(old.raft.id);
  await eventually("another leader", async () => cluster.currentLeader() !== undefined);
  cluster.dropsReply = () => false;
  await catchesUp(back);
  expect(cluster.chunks.filter(({ request }) => request.from !== old.raft.id)).toEqual([]);
});

it("and a duplicate of the chunk arrives much later", async () => {
  const id = await leaveOneBehind();
  const back = await cluster.launch(id);
  await catchesUp(back);
  await cluster.commit("later");
  await eventually("it", async () => back.applied.includes("later"));
  const before = [...back.applied];
  for (const { request } of cluster.chunks) {
    const reply = await back.raft.installSnapshot(request);
    expect(reply).toMatchObject({ accepted: true, nextOffset: request.totalSize });
  }
  await cluster.commit("at last");
  await eventually("the next entry", async () => back.applied.includes("at last"));
  expect(back.applied).toEqual([...before, "at last"]);
  expect(back.installed).toBe(1);
  expect(unfinished(id)).toEqual([]);
});
