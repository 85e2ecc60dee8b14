import { describe, expect, it } from "vitest";
import { memberRefreshMs, minMemberRefreshMs } from "../../clerk/connection/router.js";
import { Clerk } from "../../clerk/index.js";
import { RpcStatus } from "../../rpc/status.js";
import { FakeCluster } from "./fakeCluster.js";
import { getFailure, knownHarness, whileTimePasses } from "./harness.js";

/** Reads a key, and returns the member that served the read. */
async function servedBy(cluster: FakeCluster, clerk: Clerk): Promise<number> {
  await cluster.wait(clerk.get("x", { timeoutMs: 5_000 }));
  return cluster.lastServedBy;
}

describe("a Clerk", () => {
  it("discovers a leader that is not in its configured addresses", async () => {
    const cluster = new FakeCluster({ 0: 1, 5: 7 }, 5);
    const clerk = cluster.clerk([1]);
    expect(await servedBy(cluster, clerk)).toBe(5);
    expect(cluster.clock.now()).toBeLessThan(10);
  });

  it("reports the status of its only seed under the seed's member ID", async () => {
    const cluster = new FakeCluster({ 0: 1, 1: 2, 2: 3 }, 0);
    const nodes = await cluster.wait(cluster.clerk([3]).status());
    expect(nodes.map(({ id, address }) => `${id} ${address}`)).toEqual([
      "0 node:1",
      "1 node:2",
      "2 node:3",
    ]);
  });

  it("keeps working when all configured nodes are replaced while it is idle", async () => {
    const cluster = new FakeCluster({ 0: 1, 1: 2, 2: 3 }, 0);
    const clerk = cluster.clerk([1, 2, 3]);
    expect(await servedBy(cluster, clerk)).toBe(0);
    cluster.change({ 2: 3, 3: 4, 4: 5 }, 2);
    await cluster.clock.advance(memberRefreshMs);
    cluster.change({ 4: 5, 5: 6, 6: 7 }, 6);
    await cluster.clock.advance(memberRefreshMs);
    cluster.change({ 6: 7 }, 6);
    expect(await servedBy(cluster, clerk)).toBe(6);
    expect(Array.from(cluster.nodes.values(), ({ closed }) => closed)).toContain(true);
  });

  it.each([10, minMemberRefreshMs + 1])(
    "polls the members even if its only call had to wait %i ms for the cluster to start",
    async (ms) => {
      const cluster = new FakeCluster({}, 0);
      const clerk = cluster.clerk([1]);
      const first = clerk.get("x");
      await cluster.clock.advance(ms);
      cluster.change({ 0: 1 }, 0);
      await cluster.wait(first);
      expect(cluster.lastServedBy).toBe(0);
      cluster.change({ 0: 1, 1: 2 }, 1);
      await cluster.clock.advance(memberRefreshMs);
      cluster.change({ 1: 2 }, 1);
      expect(await servedBy(cluster, clerk)).toBe(1);
    },
  );

  it("follows hints immediately when its addresses are not in id order", async () => {
    const cluster = new FakeCluster({ 0: 3, 1: 2, 2: 1 }, 2);
    const clerk = cluster.clerk([1, 2, 3]);
    expect(await servedBy(cluster, clerk)).toBe(2);
    cluster.change({ 0: 3, 1: 2, 2: 1 }, 0);
    expect(await servedBy(cluster, clerk)).toBe(0);
    expect(cluster.node(2).requests).toHaveLength(0);
  });

  it("finds each leader when only the configured addresses are reachable", async () => {
    const cluster = new FakeCluster({ 0: 1, 1: 2, 2: 3 }, 0);
    // Simulate NAT: these addresses are reachable only within the cluster.
    const inside = [0, 1, 2].map((id) => [id, { addresses: [`node:${id + 100}`] }]);
    cluster.details = Object.fromEntries(inside) as typeof cluster.details;
    for (const order of [
      [2, 3, 1],
      [3, 2, 1],
      [1, 2, 3],
    ]) {
      const clerk = cluster.clerk(order);
      for (const leader of [0, 1, 2, 0, 2, 1]) {
        cluster.change({ 0: 1, 1: 2, 2: 3 }, leader);
        expect(await servedBy(cluster, clerk)).toBe(leader);
      }
      await clerk.close();
    }
  });

  it("falls back to the configured addresses when no member responds", async () => {
    const cluster = new FakeCluster({ 3: 4 }, 3);
    const clerk = cluster.clerk([9, 4]);
    expect(await servedBy(cluster, clerk)).toBe(3);
    cluster.change({ 4: 9 }, 4);
    expect(await servedBy(cluster, clerk)).toBe(4);
  });

  it("polls two nodes at most once per second while the membership is unchanged", async () => {
    const cluster = new FakeCluster({ 0: 1, 1: 2 }, 8);
    const clerk = cluster.clerk([1, 2]);
    await servedBy(cluster, clerk).catch(() => {});
    expect(cluster.takeListRequestCount()).toBeLessThanOrEqual(2 * 7);
    await cluster.clock.advance(10 * memberRefreshMs);
    expect(cluster.takeListRequestCount()).toBeLessThanOrEqual(2 * 11);
  });

  it("never sends a password to another machine without encryption", async () => {
    const cluster = new FakeCluster({ 0: 1, 1: 2 }, 1);
    const clerk = new Clerk([{ host: "localhost", port: 1 }], {
      connect: ({ port }) => cluster.node(port),
      environment: cluster.clock,
      login: { user: "a", password: "b" },
    });
    await expect(servedBy(cluster, clerk)).rejects.toMatchObject({ code: "TIMEOUT" });
    expect([...cluster.nodes.keys()]).toEqual([1]);
  });
});

describe("when a member leaves", () => {
  it("the Clerk notices within one poll, even if that node conceals it", async () => {
    const cluster = new FakeCluster({ 0: 1, 1: 2, 2: 3 }, 0);
    const clerk = cluster.clerk([1]);
    expect(await servedBy(cluster, clerk)).toBe(0);
    await cluster.clock.advance(1);
    const liar = new FakeCluster({ 0: 1, 1: 2, 2: 3 }, 0);
    cluster.node(1).call = liar.node(1).call;
    cluster.change({ 1: 2, 2: 3 }, 1);
    for (const { clock } of [cluster, liar]) await clock.advance(memberRefreshMs);
    expect(cluster.node(1).closed).toBe(true);
  });

  it("the Clerk ignores an older member list, even from a leader", async () => {
    const cluster = new FakeCluster({ 0: 1, 1: 2 }, 0);
    cluster.change({ 0: 1, 1: 2 }, 0);
    const clerk = cluster.clerk([1]);
    await cluster.wait(clerk.members.list());
    const stale = new FakeCluster({ 0: 1 }, 0);
    cluster.node(1).call = stale.node(1).call;
    await stale.wait(clerk.members.list());
    expect(cluster.node(2).closed).toBe(false);
  });

  it("its in-flight calls are retried on another node, and writes keep their request ids", async () => {
    const cluster = new FakeCluster({ 0: 1, 1: 2 }, 0);
    const clerk = cluster.clerk([1, 2], { silenceMs: Infinity, attemptTimeoutMs: 1e6 });
    expect(await servedBy(cluster, clerk)).toBe(0);
    const [old, next] = [cluster.node(1), cluster.node(2)];
    await cluster.wait(clerk.put("x", "1"));
    // The old leader stops responding, as if partitioned.
    old.onRequest = null;
    const put = clerk.append("x", "2", { timeoutMs: 1e6 });
    cluster.change({ 1: 2 }, 1);
    await cluster.clock.advance(memberRefreshMs);
    await cluster.wait(put);
    expect(old.closed).toBe(true);
    const [provided, taken] = [old, next].map(({ requests }) => requests.at(-1)!.write);
    expect(taken).toEqual(provided);
  });
});

describe("clerk.members", () => {
  it("returns the leader's view of the members, regardless of the configured nodes", async () => {
    const cluster = new FakeCluster({ 1: 2, 5: 7 }, 5);
    const { members } = cluster.clerk([2]);
    const list = await cluster.wait(members.list());
    expect(list).toMatchObject({ reportedBy: 5, leader: 5, oldVoters: [] });
    expect(list.members).toMatchObject([
      { id: 1, role: "voter", addresses: ["node:2"], becomesVoter: false, replaces: undefined },
      { id: 5, role: "voter", addresses: ["node:7"] },
    ]);
  });

  it("lists the members without a leader, and reports which are reachable", async () => {
    const cluster = new FakeCluster({ 0: 1, 1: 2 }, -1);
    cluster.cutOff(2);
    const { members } = cluster.clerk([1, 2]);
    const list = await cluster.wait(members.list());
    expect(list.leader).toBeUndefined();
    expect(list.members.map(({ reachable }) => reachable)).toEqual([true, false]);
  });

  it("sends each change to the leader", async () => {
    const cluster = new FakeCluster({ 0: 1, 1: 2 }, 1);
    cluster.nextId = 1;
    const { members } = cluster.clerk([1]);
    await whileTimePasses(cluster.clock, async () => {
      expect(await members.add("node:3", { learner: true })).toMatchObject({ id: 1 });
      await members.promote(4);
      await members.remove(0, { force: true });
      await members.replace(0, ["node:4", "[::1]:4"]);
      await members.replace(0, 1);
    });
    expect(cluster.changes).toEqual([
      'AddMember {"stays_learner":true,"addresses":["node:3"]}',
      'PromoteMember {"id":4}',
      'RemoveMember {"id":0,"force":true}',
      'AddMember {"replaces":0,"addresses":["node:4","[::1]:4"]}',
      'AddMember {"replaces":0,"addresses":["node:2"]}',
    ]);
  });

  it("fails with the leader's error when a change is rejected", async () => {
    const cluster = new FakeCluster({ 0: 1, 1: 2 }, 1);
    const { members } = cluster.clerk([1, 2]);
    const text = "node 1 is the last voter: add another one first";
    cluster.rejection = { status: RpcStatus.FAILED_PRECONDITION, text, sent: true };
    const failure = await cluster.wait(getFailure(members.remove(1)));
    expect(failure.code).toBe("REJECTED");
    expect(failure.message).toBe(
      `request rejected: the RemoveMember was not applied; node:2: ${text}`,
    );
  });

  it("reports an unknown outcome when the response to a change is lost", async () => {
    const { clerk, clock, nodes } = knownHarness(1);
    const running = { sent: true, startCancel: () => {} };
    nodes[0]!.call = () => running;
    const removed = getFailure(clerk.members.remove(1));
    await clock.advance(30_000);
    expect(await removed).toMatchObject({ code: "TIMEOUT", mayHaveHappened: true });
    const unsent = await getFailure(clerk.members.remove(1, { timeoutMs: 0 }));
    expect(unsent).toMatchObject({ code: "TIMEOUT", mayHaveHappened: false });
  });

  it("validates addresses before sending them", async () => {
    const { members } = new FakeCluster({ 0: 1 }, 0).clerk([1]);
    expect((await getFailure(members.add("node"))).code).toBe("INVALID_ARGUMENT");
  });

  it("fails with NOT_SUPPORTED on C++ nodes", async () => {
    const { clerk } = knownHarness(1);
    expect((await getFailure(clerk.members.list())).code).toBe("NOT_SUPPORTED");
    expect((await getFailure(clerk.members.remove(0))).code).toBe("NOT_SUPPORTED");
  });
});
