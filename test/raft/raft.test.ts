import { describe, expect, it, vi } from "vitest";
import { eventually } from "../support/eventually.js";
import { closeAfterTest } from "../support/fixtures.js";
import { RaftDrivers, startDrivers, takeSnapshot, type RaftNode } from "../support/raftDrivers.js";

let cluster: RaftDrivers;

async function allHave(commands: readonly string[]): Promise<void> {
  for (const node of cluster.running())
    await eventually(
      `node ${node.raft.id} to apply all commands`,
      async () => node.applied.length >= commands.length,
    );
  for (const node of cluster.running()) expect(node.applied).toEqual(commands);
}

function names(from: number, to: number): string[] {
  return Array.from({ length: to - from }, (_, i) => `c${from + i}`);
}

/** Starts three nodes, stops one, and takes a snapshot that covers `count` commands. */
async function snapshotWithoutOne(count: number): Promise<{ leader: RaftNode; away: number }> {
  cluster = await startDrivers(3, { snapshotChunkBytes: 100 });
  await cluster.commit("c0");
  const leader = await cluster.leaderNode();
  const away = (leader.raft.id + 1) % 3;
  await cluster.stop(away);
  for (const name of names(1, count)) await cluster.commit(name);
  await takeSnapshot(leader);
  return { leader, away };
}

describe("Raft", () => {
  it("elects itself and commits in a single-node cluster", async () => {
    cluster = await startDrivers(1);
    await cluster.commit("a");
    await allHave(["a"]);
  });

  it("reads evicted entries from disk, for a lagging follower and after a restart", async () => {
    cluster = await startDrivers(3, { maxTailBytes: 0 });
    await cluster.commit("c0");
    const away = ((await cluster.leader()) + 1) % 3;
    await cluster.stop(away);
    for (const name of names(1, 20)) await cluster.commit(name);
    expect((await cluster.leaderNode()).raft.consensus.log.tailIndex).toBeGreaterThan(15);
    const { persister } = await cluster.launch(away);
    expect(persister.recovered.entries).toEqual([]);
    await allHave(names(0, 20));
    expect(cluster.chunks).toEqual([]);
  });

  it("tells idle followers of a commit before the next heartbeat", async () => {
    cluster = await startDrivers(2);
    const leader = await cluster.leaderNode();
    const notify = vi.spyOn(leader.raft, "notifyOnCommit");
    await cluster.commit("a");
    const { lastApplied } = leader;
    await eventually("a notice", async () => notify.mock.lastCall?.[1] === lastApplied);
    expect(notify).toHaveBeenLastCalledWith(1 - leader.raft.id, lastApplied);
  });

  it("rejects a command on a non-leader", async () => {
    cluster = closeAfterTest(new RaftDrivers(3));
    await cluster.start(0);
    expect(cluster.node(0).raft.start(Buffer.from("x"))).toMatchObject({
      index: -1,
      isLeader: false,
    });
  });

  it("applies the same commands on all nodes across leader changes", async () => {
    cluster = await startDrivers(3);
    for (const name of names(0, 20)) await cluster.commit(name);
    const first = await cluster.leaderNode();
    cluster.cutOff(first.raft.id);
    for (const name of names(20, 40)) await cluster.commit(name);
    expect(first.applied).not.toContain("c20");
    cluster.reconnect();
    for (const name of names(40, 50)) await cluster.commit(name);
    await allHave(names(0, 50));
  });

  it("recovers all state after a full cluster restart", async () => {
    cluster = await startDrivers(3);
    for (const name of names(0, 10)) await cluster.commit(name);
    const { term } = (await cluster.leaderNode()).raft.getState();
    for (const id of [0, 1, 2]) await cluster.stop(id);
    await cluster.startAll();
    await cluster.commit("c10");
    await allHave(names(0, 11));
    expect((await cluster.leaderNode()).raft.getState().term).toBeGreaterThan(term);
  });

  it("keeps an acknowledged entry when one of the nodes that hold it loses its disk", async () => {
    cluster = await startDrivers(3);
    await cluster.commit("c0");
    const leader = await cluster.leaderNode();
    const [wiped, behind] = [1, 2].map((step) => (leader.raft.id + step) % 3) as [number, number];
    await cluster.stop(behind);
    await cluster.commit("acknowledged");
    await cluster.stop(leader.raft.id);
    await cluster.stop(wiped);
    cluster.disks[wiped]!.wipe();
    await cluster.start(wiped);
    await cluster.start(behind);
    // These two nodes form a majority, but one lost the entry and the other never received it.
    const elected = eventually("a leader", async () => cluster.currentLeader(), 1_000);
    await expect(elected).rejects.toThrow("not within");
    await cluster.start(leader.raft.id);
    await allHave(["c0", "acknowledged"]);
  });

  it("catches a follower up from the log, or from a snapshot if the log is compacted", async () => {
    const { leader, away } = await snapshotWithoutOne(60);
    expect(leader.raft.status().firstLogIndex).toBeGreaterThan(50);
    for (const name of names(60, 65)) await cluster.commit(name);
    await cluster.start(away);
    await allHave(names(0, 65));
    expect(cluster.node(away).raft.status().snapshotIndex).toBe(leader.raft.status().snapshotIndex);
    // The installed snapshot survives a restart.
    await cluster.stop(away);
    const back = await cluster.launch(away);
    await eventually("the restarted node", async () => back.applied.length >= 65);
    expect(back.applied).toEqual(names(0, 65));
  });

  it("retains the entries after a snapshot while it is being sent", async () => {
    const { leader, away } = await snapshotWithoutOne(50);
    const { snapshotIndex } = leader.raft.status();
    const pass = cluster.holdChunks();
    const back = await cluster.launch(away);
    await eventually("a chunk", async () => cluster.chunks.some(({ to }) => to === away));
    for (const name of names(50, 60)) await cluster.commit(name);
    expect(await takeSnapshot(leader)).toBe(true);
    expect(leader.raft.status().snapshotIndex).toBeGreaterThan(snapshotIndex);
    pass();
    await allHave(names(0, 60));
    expect(back.installed).toBe(1);
    expect(back.raft.status().snapshotIndex).toBe(snapshotIndex);
    // The retained entries are no longer needed.
    await cluster.commit("c60");
    await allHave(names(0, 61));
    await takeSnapshot(leader);
    expect(leader.raft.status().firstLogIndex).toBeGreaterThan(snapshotIndex + 1);
  });

  it("keeps a trailing window of the log before a snapshot", async () => {
    cluster = await startDrivers(1);
    for (const name of names(0, 30)) await cluster.commit(name);
    const leader = await cluster.leaderNode();
    expect(await takeSnapshot(leader, 10)).toBe(true);
    const { snapshotIndex, firstLogIndex } = leader.raft.status();
    expect(snapshotIndex - firstLogIndex + 1).toBe(10);
    expect(await takeSnapshot(leader)).toBe(false);
  });

  it("confirms reads only on the leader, and never on a partitioned one", async () => {
    cluster = await startDrivers(3);
    await cluster.commit("a");
    const leader = await cluster.leaderNode();
    const index = await new Promise<number>((resolve) => leader.raft.readIndex(resolve));
    expect(index).toBeGreaterThanOrEqual(leader.lastApplied);
    const follower = cluster.running().find((node) => node !== leader)!;
    expect(await new Promise((resolve) => follower.raft.readIndex(resolve))).toBe(-1);
    cluster.cutOff(leader.raft.id);
    expect(await new Promise((resolve) => leader.raft.readIndex(resolve))).toBe(-1);
  });

  it("transfers leadership on request", async () => {
    cluster = await startDrivers(3);
    await cluster.commit("a");
    const leader = await cluster.leaderNode();
    expect(leader.raft.transferLeadership()).toBe(true);
    const next = await eventually("another leader", async () => {
      const now = cluster.currentLeader();
      return now !== undefined && now !== leader && now;
    });
    expect(next.raft.getState().term).toBe(leader.raft.getState().term);
    await cluster.commit("b");
    await allHave(["a", "b"]);
  });

  it("stops when its disk fails, and acknowledges nothing after it", async () => {
    cluster = await startDrivers(1);
    await cluster.commit("a");
    const node = cluster.node(0);
    node.persister.onFailure(new Error("injected: EIO"));
    expect(node.failure?.message).toContain("EIO");
    expect(node.raft.start(Buffer.from("b"))).toMatchObject({ index: -1, isLeader: false });
  });
});
