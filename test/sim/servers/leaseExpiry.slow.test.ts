import { afterEach, expect, test, vi } from "vitest";
import { leaseKind } from "../../../kvserver/state/log/entries.js";
import {
  OperationKind,
  Outcome,
  type KeepAliveReply,
  type KvOperation,
  type ReadRequest,
} from "../../../proto/keyValue.js";
import { keepAliveMethod, readMethod, writeMethod } from "../../../proto/keyValueCodecs.js";
import { replicated } from "../../../proto/limits.js";
import { nativeVersion } from "../../../raft/core/clusterVersions.js";
import { Raft } from "../../../raft/raft.js";
import { bytes } from "../../support/bytes.js";
import { encode } from "../../support/encoding.js";
import { drainCursor } from "../../support/modelStore.js";
import type { Prng } from "../../support/prng.js";
import { getSampleSize } from "../../support/thorough.js";
import { settled } from "../../support/virtualClock.js";
import { createServers } from "../labs/kv/helpers.js";
import { reliableNetwork } from "../network.js";
import type { ServerCluster } from "./servers.js";
import { healthyDisk } from "./serverTuning.js";
import type { SimServer } from "./simServer.js";

let cluster: ServerCluster;
const leader = (): SimServer => cluster.leader!;
const advance = (ms: number) => cluster.runForAsync(ms);
const has = (node: SimServer, key: string): boolean => node.data.has(bytes(key));
const ended = (key: string) => () => cluster.nodes.every((node) => !has(node, key));

afterEach(async () => {
  vi.restoreAllMocks();
  await cluster.kind.tearDown();
});

/** Starts a cluster led by node 0. Its election timeouts are so long that only `elect` changes the leader. */
async function start(nodes = 1, seed = 1): Promise<void> {
  const raft = { heartbeatMs: 100, minElectionTimeoutMs: 100_000, maxElectionTimeoutMs: 200_000 };
  const options = {
    nodes,
    clients: 0,
    raft,
    maxClockDrift: 0,
    newNodesVote: true,
  };
  cluster = createServers(seed, options);
  cluster.start();
  await settled();
  await advance(100);
  if (nodes > 1) await elect(0);
  await expectWithin(1000, () => leader().clusterVersion >= nativeVersion);
}

async function elect(id: number): Promise<void> {
  const node = cluster.node(id)!;
  if (node === cluster.leader) await elect((id + 1) % cluster.nodes.length);
  // A running leader may log a tick at any moment, which would defeat a campaign.
  if (cluster.leader?.isPaused === false) {
    cluster.leader.transfer(id);
    return cluster.runUntilOrFail("the transfer failed", 10_000, () => cluster.leader === node);
  }
  const isAhead = ({ core }: SimServer) => core!.log.lastIndex > node.core!.log.lastIndex;
  await cluster.runUntilOrFail(
    "the candidate is behind",
    5000,
    () => !cluster.reachable.some(isAhead),
  );
  node.campaign();
  await cluster.runUntilOrFail("the election failed", 5000, () => cluster.leader === node);
}

/** Returns when the leader has applied the write. */
async function write(...operations: Partial<KvOperation>[]): Promise<void> {
  let outcome: Outcome | string | undefined;
  leader().serve(writeMethod, encode(writeMethod.request, { operations }), (reply, _, error) => {
    outcome = reply === null ? error : writeMethod.response.decode(reply).outcome;
  });
  await cluster.runForAsync(1000, () => outcome !== undefined);
  expect(outcome).toBe(Outcome.ok);
}

function grant(id: string, ttlMs: number, ...keys: string[]): Partial<KvOperation>[] {
  const puts = keys.map((key) => ({ kind: OperationKind.put, key: bytes(key), lease: bytes(id) }));
  return [{ kind: OperationKind.grant, lease: bytes(id), ttlMs }, ...puts];
}

function putFor(key: string, ttlMs: number): Partial<KvOperation> {
  return { kind: OperationKind.put, key: bytes(key), ttlMs };
}

function sendKeepAlive(node: SimServer, id: string, done: (reply: KeepAliveReply) => void): void {
  const request = encode(keepAliveMethod.request, { leases: [bytes(id)] });
  node.serve(
    keepAliveMethod,
    request,
    (reply) => reply && done(keepAliveMethod.response.decode(reply)),
  );
}

/** Sends a KeepAlive and returns the reply, or undefined if none arrives within `waitMs`. */
async function keepAlive(id: string, waitMs = 100, node = leader()) {
  let response: KeepAliveReply | undefined;
  sendKeepAlive(node, id, (reply) => (response = reply));
  await advance(waitMs);
  return response;
}

function expectWithin(ms: number, holds: () => boolean): Promise<void> {
  return cluster.runUntilOrFail(`the condition does not hold after ${ms} ms`, ms, holds);
}

/** Returns a function that lists the proposer of each Lease entry from now on. */
function recordProposals(): () => unknown[] {
  const { mock } = vi.spyOn(Raft.prototype, "start");
  return () =>
    (mock.contexts as Raft[])
      .filter((_, i) => mock.calls[i]![0][0] === leaseKind)
      .map((raft) => raft.consensus);
}

function pauseFollowers(): void {
  for (const node of cluster.nodes) if (node !== leader()) node.pause();
}

function resumeAll(): void {
  for (const node of cluster.nodes) if (node.isPaused) node.resume();
}

function setRoundTrip(ms: number): void {
  cluster.network.tuning = { ...reliableNetwork, minDelayMs: ms / 2, maxDelayMs: ms / 2 };
}

function setSyncTime(ms: number): void {
  for (const { diskFaults } of cluster.nodes)
    diskFaults.tuning = { ...healthyDisk, minSyncMs: ms, maxSyncMs: ms, waitChance: 0 };
}

test("a key expires after its TTL, at the same revision on all nodes", async () => {
  await start(3);
  await write(putFor("a", 5000));
  await write(putFor("b", 5000));
  await advance(4980);
  expect(cluster.nodes.map((node) => has(node, "a"))).toEqual([true, true, true]);
  await expectWithin(1000, ended("a"));
  const histories = cluster.nodes.map(({ data }) =>
    drainCursor(data.changes(1), ({ now }) => `${now.modRevision} ${now.key[0]} ${now.version}`),
  );
  for (const history of histories) expect(history).toEqual(histories[0]);
});

const hourMs = 3_600_000;

/** Sets the wall clocks ahead, which is all that a node notices of a sleep. */
function setWallError(ms: number, nodes: readonly SimServer[] = cluster.nodes): void {
  for (const { clock } of nodes) clock.wallErrorMs = ms;
}

async function isServed(
  node: SimServer,
  key: string,
  consistency: Partial<ReadRequest>,
): Promise<boolean> {
  let count: number | undefined;
  const request = encode(readMethod.request, { ...consistency, reads: [{ key: bytes(key) }] });
  node.serve(readMethod, request, (reply) => {
    count = readMethod.response.decode(reply!).results[0]!.entries.length;
  });
  await expectWithin(2000, () => count !== undefined);
  return count === 1;
}

/** Leaves more overdue keys than one revision deletes. The key "last" is the last of them. */
async function sleepPastDeadlines(): Promise<void> {
  await start(3);
  for (const prefix of ["a", "b", "c"])
    await write(...Array.from({ length: 600 }, (_, i) => putFor(prefix + i, 15_000)));
  await write(putFor("last", 16_000));
  await advance(5000);
  setWallError(hourMs);
  expect(cluster.nodes.every((node) => has(node, "last"))).toBe(true);
}

test.each([
  ["linearizable", { anyNode: true }],
  ["bounded-staleness", { maxAgeMs: hourMs }],
  ["stale", { stale: true }],
])("after a sleep, a %s read finds no overdue key", async (_, consistency) => {
  for (const id of [0, 1]) {
    await sleepPastDeadlines();
    expect(await isServed(cluster.node(id)!, "last", consistency)).toBe(false);
  }
});

test("after a sleep, a write finds no overdue key", async () => {
  await sleepPastDeadlines();
  await write({ kind: OperationKind.add, key: bytes("last"), number: 1 });
  expect(leader().data.size).toBe(1);
});

test("a stale read needs no quorum even if keys are overdue", async () => {
  await sleepPastDeadlines();
  pauseFollowers();
  expect(await isServed(leader(), "last", { stale: true })).toBe(true);
});

test("a read is served if the disk is too full to log the deletion of overdue keys", async () => {
  await sleepPastDeadlines();
  const rejected = { index: -1, term: 0, isLeader: false, rejection: "diskIsLow" } as const;
  vi.spyOn(Raft.prototype, "start").mockReturnValue(rejected);
  for (const node of cluster.nodes)
    expect(await isServed(node, "last", { anyNode: true })).toBe(true);
});

test("a read finds no overdue key after the clock was set back", async () => {
  await sleepPastDeadlines();
  expect(await isServed(leader(), "last", { stale: true })).toBe(false);
  setWallError(0);
  await write(putFor("a", 15_000));
  setWallError(hourMs / 2);
  expect(await isServed(leader(), "a", { stale: true })).toBe(false);
});

test("a follower whose wall clock is ahead serves reads, and expires nothing", async () => {
  await start(3);
  await write(putFor("a", 15_000));
  const follower = cluster.node(1)!;
  setWallError(hourMs, [follower]);
  const getProposers = recordProposals();
  for (let i = 0; i < 10; i++) expect(await isServed(follower, "a", { anyNode: true })).toBe(true);
  expect(getProposers()).toHaveLength(1);
});

test("a wrong wall clock affects neither leases nor later keys", async () => {
  await start();
  await write(putFor("early", 15_000), ...grant("L", 15_000, "leased"));
  setWallError(hourMs);
  await expectWithin(1000, ended("early"));
  setWallError(0);
  await write(putFor("a", 3000));
  await advance(2980);
  expect(has(leader(), "a")).toBe(true);
  await expectWithin(1000, ended("a"));
  expect(has(leader(), "leased")).toBe(true);
});

test("nothing is proposed for a key until it is due", async () => {
  await start(3);
  await write(putFor("a", 60_000));
  const getProposers = recordProposals();
  await advance(59_900);
  expect(getProposers()).toHaveLength(0);
  await expectWithin(1000, ended("a"));
});

test("a lease that is not renewed expires with its keys after its TTL", async () => {
  await start();
  await write(...grant("L", 5000, "a", "b"));
  await advance(4995);
  expect(has(leader(), "a")).toBe(true);
  await expectWithin(1000, ended("a"));
  expect(has(leader(), "b")).toBe(false);
  expect(await keepAlive("L")).toMatchObject({ outcome: Outcome.ok, ttlMs: [0] });
});

test("an expired lease can be granted again", async () => {
  await start();
  await write(...grant("L", 1000, "a"));
  await expectWithin(2000, ended("a"));
  await write(...grant("L", 3000, "b"));
  await advance(2000);
  expect(await keepAlive("L")).toMatchObject({ ttlMs: [3000] });
  await advance(2895);
  expect(has(leader(), "b")).toBe(true);
  await expectWithin(1000, ended("b"));
});

test("a pause does not extend a lease that is renewed right after it", async () => {
  await start(3);
  await write(...grant("L", 5000, "a"));
  await advance(210);
  // The renewal commits during the pause.
  let remainingMs = 0;
  sendKeepAlive(leader(), "L", ({ ttlMs }) => (remainingMs = ttlMs[0]!));
  await advance(0.9);
  leader().pause();
  await advance(60_000);
  leader().resume();
  await expectWithin(7000, ended("a"));
  expect(remainingMs).toBeGreaterThan(0);
});

test("many keys with the same deadline expire within a second", async () => {
  vi.spyOn(replicated, "maxExpiredKeysPerRevision", "get").mockReturnValue(10 as never);
  await start();
  await write(...Array.from({ length: 1000 }, (_, i) => putFor(`${i}`, 2000 + (i % 10))));
  await advance(2010);
  await expectWithin(1000, () => leader().data.size === 0);
});

test("many leases with the same deadline expire within a second", async () => {
  await start();
  const operations = Array.from({ length: 10_000 }, (_, i) => grant(`${i}`, 2000, `key ${i}`));
  while (operations.length > 0) await write(...operations.splice(0, 500).flat());
  await advance(1950);
  expect(leader().data.size).toBe(10_000);
  await expectWithin(1000, () => leader().data.size === 0);
});

test("nothing is proposed without leases, or by non-leaders", async () => {
  const getProposers = recordProposals();
  await start(3);
  await advance(10_000);
  expect(getProposers()).toHaveLength(0);
  await write(putFor("a", 1000), ...grant("L", 1000));
  await advance(10_000);
  const before = getProposers();
  expect(cluster.nodes.map(({ core }) => before.includes(core))).toEqual([true, false, false]);
  await advance(10_000);
  expect(getProposers()).toHaveLength(before.length);
});

test.each([30, 200, 1900])(
  "leases that nobody renews expire although the leader changes every %i ms",
  async (termMs) => {
    await start(3);
    await write(putFor("a", 6000), ...grant("L", 6000, "b"));
    const grantedMs = cluster.clock.now;
    for (let term = 1; cluster.nodes.some(({ data }) => data.size > 0); term++) {
      expect(cluster.clock.now - grantedMs).toBeLessThan(12_000);
      await advance(termMs);
      await elect(term % 3);
    }
  },
);

test("the TTL in a reply is honored in full across leader changes", async () => {
  for (let seed = 1; seed <= 5; seed++) {
    await start(3, seed);
    const { clock, operatorPrng: random } = cluster;
    await write(...grant("L", 6000, "a"));
    await advance(random.int(0, 5000));
    // Log time is truncated to whole milliseconds.
    const aliveUntilMs = clock.now + 6000 - 1;
    expect(await keepAlive("L", 20)).toMatchObject({ ttlMs: [6000] });
    // The leader keeps stamping entries that commit only much later.
    for (let changes = random.int(1, 4); changes > 0; changes--) {
      pauseFollowers();
      await advance(random.int(0, 800));
      resumeAll();
      await elect(random.int(0, 2));
    }
    await expectWithin(8000, () => !cluster.nodes.every((node) => has(node, "a")));
    expect(clock.now, `seed ${seed}`).toBeGreaterThan(aliveUntilMs);
  }
});

test("concurrent renewals share a log entry", async () => {
  await start(3);
  await write(...grant("L", 3000), ...grant("M", 5000));
  const getProposers = recordProposals();
  const replies: number[] = [];
  for (const id of ["L", "M", "unknown", "L"])
    sendKeepAlive(leader(), id, (reply) => replies.push(...reply.ttlMs));
  await expectWithin(100, () => replies.length === 4);
  expect(replies).toEqual([3000, 5000, 0, 3000]);
  expect(getProposers().length).toBeLessThan(3);
});

test.each<[string, () => void, () => void]>([
  ["has no quorum", pauseFollowers, resumeAll],
  ["is paused", () => leader().pause(), resumeAll],
  ["sees its clock leap", () => leader().clock.leap(7_200_000), () => {}],
])("leases keep their remaining time while the leader %s", async (name, fail, heal) => {
  await start(3);
  await write(...grant("L", 5000, "a"));
  fail();
  if (!name.includes("leap")) await advance(20_000);
  heal();
  await advance(3500);
  expect(cluster.nodes.every((node) => has(node, "a"))).toBe(true);
  await expectWithin(3000, ended("a"));
});

test("the log clock ages the sessions of an idle cluster, but a clock leap does not", async () => {
  await start();
  await advance(60_000);
  leader().clock.leap(2 * replicated.maxSessionIdleMs);
  await write(putFor("a", 1000));
  expect(Math.round(leader().logTimeMs / 1000)).toBe(60);
});

test("a last-moment renewal counts even if it commits slowly", async () => {
  await start(3);
  await write(...grant("L", 3000, "a"));
  await advance(2980);
  setRoundTrip(700);
  expect(await keepAlive("L", 2000)).toMatchObject({ ttlMs: [3000] });
  expect(has(leader(), "a")).toBe(true);
});

test("a lease whose expiry has been proposed can't be renewed", async () => {
  const getProposers = recordProposals();
  await start();
  await write(...grant("L", 3000, "a"));
  await advance(2950);
  setSyncTime(1000);
  const ticks = getProposers().length;
  await advance(700);
  expect(getProposers().length).toBeGreaterThan(ticks);
  expect(has(leader(), "a")).toBe(true);
  expect(await keepAlive("L", 3000)).toMatchObject({ ttlMs: [0] });
});

function rejectProposals(rejection: "diskIsLow" | "overloaded") {
  const rejected = { index: -1, term: leader().core!.term, isLeader: true, rejection };
  return vi.spyOn(Raft.prototype, "start").mockReturnValue(rejected);
}

test("while the disk is nearly full, nothing expires and renewals report the remaining time", async () => {
  await start();
  await write(...grant("L", 3000, "a"));
  const rejecting = rejectProposals("diskIsLow");
  await advance(10_000);
  const [leftMs] = (await keepAlive("L"))!.ttlMs;
  expect(leftMs).toBeGreaterThan(1900);
  expect(await keepAlive("L")).toMatchObject({ ttlMs: [leftMs] });
  rejecting.mockRestore();
  await advance(leftMs! - 1);
  expect(has(leader(), "a")).toBe(true);
  await expectWithin(1000, ended("a"));
});

test("an overloaded leader delays a renewal instead of rejecting it", async () => {
  await start();
  await write(...grant("L", 3000, "a"));
  const rejecting = rejectProposals("overloaded");
  let reply: KeepAliveReply | undefined;
  sendKeepAlive(leader(), "L", (received) => (reply = received));
  await advance(500);
  rejecting.mockRestore();
  await advance(100);
  expect(reply).toMatchObject({ ttlMs: [3000] });
});

test("a partitioned leader can't renew a lease", async () => {
  await start(3);
  await write(...grant("L", 1000, "a"));
  await advance(500);
  const old = leader();
  cluster.disconnect(old);
  await elect(1);
  expect(await keepAlive("L", 100, old)).toBeUndefined();
  await expectWithin(1500, () => !has(leader(), "a"));
});

test("a partitioned leader doesn't serve a key whose lease its successor has revoked", async () => {
  await start(3);
  await write(...grant("L", 100_000, "a"));
  await advance(500);
  const old = leader();
  cluster.disconnect(old);
  await elect(1);
  await write({ kind: OperationKind.revoke, lease: bytes("L") });
  const respond = vi.fn<() => void>();
  old.serve(readMethod, encode(readMethod.request, { reads: [{ key: bytes("a") }] }), respond);
  await advance(100);
  expect([old.core!.role, has(old, "a")]).toEqual(["leader", true]);
  expect(respond).not.toHaveBeenCalled();
});

test("a leader that is still applying earlier entries honors their renewals", async () => {
  await start(3);
  await write(...grant("L", 3000, "a"), putFor("b", 100_000));
  for (let i = 0; i < 10; i++) {
    await advance(1000);
    expect(await keepAlive("L")).toMatchObject({ ttlMs: [3000] });
  }
  // After a restart, node 1 has the log but has not applied it.
  const [old, behind] = [leader(), cluster.node(1)!];
  cluster.disconnect(old);
  cluster.crash(behind);
  cluster.restart(behind);
  await expectWithin(100, () => behind.core !== null);
  await elect(1);
  expect(behind.lastApplied).toBeLessThan(old.lastApplied);
  await advance(2700);
  expect(has(behind, "a")).toBe(true);
  await elect(2);
  expect(await keepAlive("L")).toMatchObject({ outcome: Outcome.ok, ttlMs: [3000] });
});

const ttlMs = 3000;

/** Simulates a client that renews lease L every third of its TTL. The lease must stay alive until `aliveUntilMs`. */
function startOwner(): { aliveUntilMs: number } {
  const { clock, nodes } = cluster;
  const owner = { aliveUntilMs: clock.now + ttlMs - 100 };
  const renew = (): void => {
    const sentMs = clock.now;
    let hasResponse = false;
    for (const node of nodes)
      sendKeepAlive(node, "L", (reply) => {
        if (reply.outcome !== Outcome.ok) return;
        hasResponse = true;
        owner.aliveUntilMs = Math.max(owner.aliveUntilMs, sentMs + reply.ttlMs[0]!);
      });
    clock.after(100, () => clock.after(hasResponse ? ttlMs / 3 - 100 : 0, renew));
  };
  clock.after(ttlMs / 3, renew);
  return owner;
}

/**
 * Faults that a lease must survive. Each leaves the cluster with a responsive leader before the next renewal is due.
 */
const faults: Readonly<Record<string, (random: Prng) => Promise<void> | void>> = {
  "an election": (random) => elect(random.int(0, 2)),
  "a paused leader": async (random) => {
    leader().pause();
    await advance(random.int(0, 20_000));
    leader().resume();
  },
  "a leader that is replaced while paused": async (random) => {
    const old = leader();
    old.pause();
    await advance(random.int(0, 500));
    await elect((old.id + 1) % 3);
    await advance(random.int(0, 5000));
    old.resume();
  },
  "a slow disk": (random) => setSyncTime(random.int(0, 1000)),
  "slow replies": (random) => setRoundTrip(random.int(0, 300)),
};

const isAlive = (node: SimServer) => has(node, "a");

test.each(Object.keys(faults))("a lease that is kept alive survives %s", async (name) => {
  for (let seed = 1; seed <= getSampleSize(10); seed++) {
    await start(3, seed);
    await write(...grant("L", ttlMs, "a"), putFor("b", 1_000_000));
    const random = cluster.operatorPrng;
    const owner = startOwner();
    for (let round = 0; round < 10; round++) {
      await advance(random.int(0, 4000));
      await faults[name]!(random);
      await advance(1500);
      expect(cluster.nodes.every(isAlive), `seed ${seed}, round ${round}`).toBe(true);
      expect(owner.aliveUntilMs).toBeGreaterThan(cluster.clock.now);
    }
  }
});
