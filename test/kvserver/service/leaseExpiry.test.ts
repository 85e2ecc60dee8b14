import { expect, test } from "vitest";
import { Outcome, type KeepAliveReply } from "../../../proto/keyValue.js";
import { Prng } from "../../support/prng.js";
import { LeaseCluster, type LeaseNode } from "./leaseCluster.js";

/** Sends a KeepAlive and returns the reply, or undefined if none arrives within `waitMs`. */
function keepAlive(
  cluster: LeaseCluster,
  id: string,
  waitMs = 100,
  node = cluster.leader,
): KeepAliveReply | undefined {
  let response: KeepAliveReply | undefined;
  node.keepAlive(id, (reply) => (response = reply));
  cluster.advance(waitMs);
  return response;
}

const ended = (cluster: LeaseCluster, key: string) => () =>
  cluster.nodes.every((node) => !node.has(key));

test("a key expires after its TTL, at the same revision on all nodes", () => {
  const cluster = new LeaseCluster(3);
  cluster.putFor("a", 5000);
  cluster.putFor("b", 5000);
  cluster.advance(5000);
  expect(cluster.nodes.map((node) => node.has("a"))).toEqual([true, true, true]);
  expect(cluster.timeUntil(ended(cluster, "a"))).toBeLessThan(1000);
  for (const node of cluster.nodes) expect(node.history).toEqual(cluster.leader.history);
});

test("a lease that is not renewed expires with its keys after its TTL", () => {
  const cluster = new LeaseCluster();
  cluster.grant("L", 5000, "a", "b");
  cluster.advance(5000);
  expect(cluster.leader.has("a")).toBe(true);
  expect(cluster.timeUntil(ended(cluster, "a"))).toBeLessThan(1000);
  expect(cluster.leader.has("b")).toBe(false);
  expect(keepAlive(cluster, "L")).toMatchObject({ outcome: Outcome.ok, ttlMs: [0] });
});

test("an expired lease can be granted again", () => {
  const cluster = new LeaseCluster();
  cluster.grant("L", 1000, "a");
  cluster.timeUntil(ended(cluster, "a"));
  cluster.grant("L", 3000, "b");
  cluster.advance(2000);
  expect(keepAlive(cluster, "L")).toMatchObject({ ttlMs: [2000] });
  cluster.advance(2900);
  expect(cluster.leader.has("b")).toBe(true);
  expect(cluster.timeUntil(ended(cluster, "b"))).toBeLessThan(1000);
});

test("a pause does not extend a lease that is renewed right after it", () => {
  const cluster = new LeaseCluster();
  const { leader } = cluster;
  cluster.grant("L", 5000, "a");
  cluster.advance(210);
  leader.process.pause();
  // The node handles this renewal after the pause, but before it checks for expired leases.
  leader.process.run(() => expect(leader.renewNow("L")).toBeGreaterThan(0));
  cluster.advance(60_000);
  leader.process.resume();
  expect(cluster.timeUntil(ended(cluster, "a"))).toBeLessThan(7000);
});

test("many keys with the same deadline expire within a second", () => {
  const cluster = new LeaseCluster(1, 10);
  cluster.write(({ leases, data }, timeMs) => {
    for (let i = 0; i < 1000; i++)
      data.put(Buffer.from(`${i}`), Buffer.from("v"), leases.createPrivate(2000 + i / 100, timeMs));
  });
  cluster.advance(2010);
  expect(cluster.timeUntil(() => cluster.leader.data.size === 0)).toBeLessThan(1000);
});

test("many leases with the same deadline expire within a second", () => {
  const cluster = new LeaseCluster();
  for (let i = 0; i < 10_000; i++) cluster.grant(`${i}`, 2000, `key ${i}`);
  cluster.advance(2000);
  expect(cluster.leader.data.size).toBe(10_000);
  expect(cluster.timeUntil(() => cluster.leader.data.size === 0)).toBeLessThan(1000);
});

test("nothing is proposed without leases, or by non-leaders", () => {
  const cluster = new LeaseCluster(3);
  cluster.advance(10_000);
  expect(cluster.leader.proposals).toBe(0);
  cluster.putFor("a", 1000);
  cluster.grant("L", 1000);
  cluster.advance(10_000);
  expect(cluster.nodes.map((node) => node.proposals > 0)).toEqual([true, false, false]);
  const before = cluster.leader.proposals;
  cluster.advance(10_000);
  expect(cluster.leader.proposals).toBe(before);
});

test("the log clock advances across leader changes while a TTL is pending", () => {
  const cluster = new LeaseCluster(2);
  cluster.putFor("a", 20_000);
  for (let i = 0; i < 10; i++) {
    cluster.advance(1900);
    cluster.elect(i % 2);
  }
  // Each election loses at most one second of log time: the interval since the last tick.
  expect(cluster.timeUntil(ended(cluster, "a"))).toBeLessThan(12_000);
});

test("a last-moment renewal counts even if its confirmation is slow", () => {
  const cluster = new LeaseCluster();
  cluster.grant("L", 3000, "a");
  cluster.roundMs = 700;
  cluster.advance(2999);
  expect(keepAlive(cluster, "L", 2000)).toMatchObject({ ttlMs: [2000] });
  expect(cluster.leader.has("a")).toBe(true);
});

test("a lease whose expiry has been proposed can't be renewed", () => {
  const cluster = new LeaseCluster();
  cluster.grant("L", 3000, "a");
  cluster.advance(10);
  cluster.commitMs = 1000;
  cluster.timeUntil(() => cluster.leader.proposals > 2);
  cluster.advance(500);
  expect(cluster.leader.has("a")).toBe(true);
  expect(keepAlive(cluster, "L")).toMatchObject({ ttlMs: [0] });
});

test("while the leader rejects writes, nothing expires and leases can be renewed", () => {
  const cluster = new LeaseCluster();
  cluster.grant("L", 1000, "a");
  cluster.grant("M", 1000, "b");
  cluster.advance(10);
  cluster.leader.isFull = true;
  cluster.advance(5000);
  expect(keepAlive(cluster, "L")).toMatchObject({ ttlMs: [667] });
  cluster.leader.isFull = false;
  expect(cluster.timeUntil(ended(cluster, "b"))).toBeLessThan(500);
  expect(cluster.leader.has("a")).toBe(true);
  expect(cluster.timeUntil(ended(cluster, "a"))).toBeLessThan(2000);
});

test("a partitioned leader can't renew a lease", () => {
  const cluster = new LeaseCluster(2);
  cluster.grant("L", 1000, "a");
  cluster.advance(500);
  const old = cluster.leader;
  old.isIsolated = true;
  cluster.elect(1);
  expect(keepAlive(cluster, "L", 100, old)).toBeUndefined();
  expect(cluster.timeUntil(() => !cluster.leader.has("a"))).toBeLessThan(1500);
});

test("a leader that is still applying earlier entries gives leases a grace period and renews them", () => {
  const cluster = new LeaseCluster(2);
  cluster.advance(10);
  const behind = cluster.nodes[1]!;
  behind.isIsolated = true;
  cluster.grant("L", 3000, "a");
  cluster.putFor("b", 100_000);
  for (let i = 0; i < 10; i++) {
    cluster.advance(1000);
    expect(keepAlive(cluster, "L")).toMatchObject({ ttlMs: [2000] });
  }
  behind.isIsolated = false;
  cluster.elect(1);
  cluster.advance(1900);
  expect(behind.has("a")).toBe(true);
  cluster.elect(0);
  expect(keepAlive(cluster, "L")).toMatchObject({ outcome: Outcome.ok, ttlMs: [2000] });
});

/** Renews a lease every third of its TTL, on whichever node responds. */
class Owner {
  /** The lease must not expire before this time. */
  aliveUntilMs: number;
  readonly #cluster: LeaseCluster;
  readonly #id: string;
  readonly #ttlMs: number;

  constructor(cluster: LeaseCluster, id: string, ttlMs: number) {
    this.#cluster = cluster;
    this.#id = id;
    this.#ttlMs = ttlMs;
    this.aliveUntilMs = cluster.clock.now + (ttlMs * 2) / 3;
    this.#renewIn(ttlMs / 3);
  }

  #renewIn(ms: number): void {
    this.#cluster.clock.after(ms, () => {
      const sentMs = this.#cluster.clock.now;
      let hasResponse = false;
      for (const node of this.#cluster.nodes)
        node.keepAlive(this.#id, ({ outcome, ttlMs }) => {
          if (outcome !== Outcome.ok) return;
          hasResponse = true;
          this.aliveUntilMs = Math.max(this.aliveUntilMs, sentMs + ttlMs[0]!);
        });
      this.#cluster.clock.after(100, () => this.#renewIn(hasResponse ? this.#ttlMs / 3 - 100 : 0));
    });
  }
}

const ttlMs = 3000;

/** After each fault, the cluster has a leader that responds before the renewal deadline. */
const faults: Readonly<Record<string, (cluster: LeaseCluster, random: Prng) => void>> = {
  "an election": (cluster, random) => cluster.elect(random.int(0, 2)),
  "a paused leader": (cluster, random) => {
    const { leader } = cluster;
    leader.process.pause();
    cluster.advance(random.int(0, 20_000));
    leader.process.resume();
  },
  "a leader that is replaced while paused": (cluster, random) => {
    const { leader } = cluster;
    leader.process.pause();
    cluster.advance(random.int(0, 500));
    cluster.elect((cluster.nodes.indexOf(leader) + 1) % 3);
    cluster.advance(random.int(0, 5000));
    leader.process.resume();
  },
  "a slow disk": (cluster, random) => {
    cluster.commitMs = random.int(0, 1000);
  },
  "slow replies": (cluster, random) => {
    cluster.roundMs = random.int(0, 300);
  },
};

const isAlive = (node: LeaseNode) => node.has("a");

test.each(Object.keys(faults))("a lease that is kept alive survives %s", (name) => {
  for (let seed = 1; seed <= 10; seed++) {
    const random = new Prng(seed);
    const cluster = new LeaseCluster(3);
    cluster.grant("L", ttlMs, "a");
    cluster.putFor("b", 1_000_000);
    cluster.advance(10);
    const owner = new Owner(cluster, "L", ttlMs);
    for (let round = 0; round < 10; round++) {
      cluster.advance(random.int(0, 4000));
      faults[name]!(cluster, random);
      cluster.advance(1500);
      expect(cluster.nodes.every(isAlive), `seed ${seed}, round ${round}`).toBe(true);
      expect(owner.aliveUntilMs).toBeGreaterThan(cluster.clock.now);
    }
  }
});
