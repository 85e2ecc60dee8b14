import { beforeEach, describe, expect, it } from "vitest";
import type { Lock } from "../../../clerk/index.js";
import type { ClerkEnvironment } from "../../../lib/environment.js";
import { threeForOneLock, FakeCluster } from "../fakeCluster.js";
import { advanceUntil } from "../harness.js";

let cluster: FakeCluster;
beforeEach(() => void (cluster = new FakeCluster()));

/** Records when the lock is reported lost and when its key is deleted. */
function watchLoss(lock: Lock): { lostAt: number; deletedAt: number } {
  const seen = { lostAt: Infinity, deletedAt: Infinity };
  lock.signal.addEventListener("abort", () => (seen.lostAt = cluster.clock.now()));
  const follow = (): void => {
    if (cluster.model.store.newest(lock.key) === undefined) seen.deletedAt = cluster.clock.now();
    else cluster.clock.setTimer(1, follow);
  };
  follow();
  return seen;
}

describe("a lock's abort signal", () => {
  it.each([0, 300, 900])(
    "is aborted before another client can acquire the lock, with a reply latency of %i ms",
    async (latencyMs) => {
      for (let cutAfterMs = 0; cutAfterMs < 6_000; cutAfterMs += 977) {
        cluster = new FakeCluster();
        const client = cluster.client();
        client.latencyMs = latencyMs;
        const lock = await cluster.wait(client.clerk.lock("x"));
        const seen = watchLoss(lock);
        await cluster.clock.advance(cutAfterMs);
        expect(lock.signal.aborted).toBe(false);
        client.cut();
        await advanceUntil(cluster.clock, () => seen.deletedAt < Infinity);
        expect(seen.lostAt).toBeLessThan(seen.deletedAt);
        expect(lock.signal.reason).toMatchObject({ code: "LEASE_EXPIRED" });
      }
    },
  );

  // Guards against a bug in the redlock npm package, which times every renewal from the first one.
  it("is never aborted while renewals succeed (redlock issues 299 and 310)", async () => {
    const client = cluster.client();
    client.latencyMs = 300;
    const lock = await cluster.wait(client.clerk.lock("x", { ttlMs: 3_000 }));
    await cluster.clock.advance(60_000);
    expect(lock.signal.aborted).toBe(false);
    expect(await cluster.wait(cluster.client().clerk.tryLock("x"))).toBeUndefined();
  });

  it("is not aborted when each renewal takes more than half of the TTL", async () => {
    const client = cluster.client({ attemptTimeoutMs: 30_000 });
    const lock = await cluster.wait(client.clerk.lock("x"));
    client.latencyMs = 3_000;
    await cluster.clock.advance(60_000);
    expect(lock.signal.aborted).toBe(false);
  });

  it("is not aborted by a short cluster outage", async () => {
    const client = cluster.client();
    const lock = await cluster.wait(client.clerk.lock("x"));
    for (let times = 0; times < 20; times++) {
      client.cut();
      await cluster.clock.advance(3_000);
      client.reconnect();
      await cluster.clock.advance(2_500);
      expect(lock.signal.aborted).toBe(false);
    }
  });

  it("is not aborted when the Clerk is overloaded", async () => {
    const client = cluster.client({
      maxCallsInFlight: 1,
      timeoutMs: Infinity,
    });
    const lock = await cluster.wait(client.clerk.lock("x"));
    client.latencyMs = 900;
    const gets = Array.from({ length: 10 }, () => client.clerk.get("x"));
    await cluster.clock.advance(15_000);
    expect(lock.signal.aborted).toBe(false);
    await cluster.wait(Promise.all(gets));
  });

  it("is not aborted when the queue of writes is long", async () => {
    const client = cluster.client({ maxCallsInFlight: 1, timeoutMs: Infinity });
    const lock = await cluster.wait(client.clerk.lock("x"));
    client.latencyMs = 900;
    const puts = Array.from({ length: 21 }, () => client.clerk.put("x", "1"));
    await cluster.clock.advance(40_000);
    expect(lock.signal.aborted).toBe(false);
    await cluster.wait(Promise.all(puts));
  });

  it.each(["the lease", "only the key"])(
    "is aborted when another client deletes %s",
    async (what) => {
      const { clerk } = cluster.client();
      const lock = await cluster.wait(clerk.lock("x"));
      if (what === "the lease") cluster.model.endLease(leaseOf(lock.key));
      else await cluster.wait(cluster.client().clerk.delete(lock.key));
      const put = clerk.transaction().holding(lock).put("data", "1");
      expect(await cluster.wait(put.commit())).toMatchObject({ ok: false });
      await cluster.clock.advance(3_500);
      expect(lock.signal).toMatchObject({ aborted: true, reason: { code: "LEASE_EXPIRED" } });
      expect(await cluster.wait(clerk.tryLock("x"))).toBeDefined();
    },
  );

  it("is not aborted when the keys of all locks do not fit into one reply", async () => {
    cluster.model.maxPage = 2;
    const { clerk } = cluster.client();
    const names = ["a", "b", "c", "d", "e"];
    const locks = await cluster.wait(Promise.all(names.map((name) => clerk.lock(name))));
    await cluster.clock.advance(20_000);
    expect(locks.map(({ signal }) => signal.aborted)).toEqual(names.map(() => false));
    await cluster.wait(clerk.delete(locks.at(-1)!.key));
    await cluster.clock.advance(5_000);
    expect(locks.map(({ signal }) => signal.aborted)).toEqual([false, false, false, false, true]);
  });

  it("is not affected by a renewal that is in flight during the release", async () => {
    const client = cluster.client();
    const lock = await cluster.wait(client.clerk.lock("x"));
    client.latencyMs = 200;
    const isRenewing = (): boolean => client.node.open.some(({ method }) => method === "KeepAlive");
    await advanceUntil(cluster.clock, isRenewing);
    await cluster.wait(Promise.all([lock.release(), lock.release()]));
    await cluster.clock.advance(5_000);
    expect(isRenewing()).toBe(false);
    const next = await cluster.wait(client.clerk.lock("x"));
    await cluster.clock.advance(20_000);
    expect(next.signal.aborted).toBe(false);
  });
});

/** Extracts the lease ID, which is the hex suffix of the key. */
function leaseOf(key: Uint8Array): Buffer {
  return Buffer.from(Buffer.from(key).toString().split("/").at(-1)!, "hex");
}

describe("a process that was paused", () => {
  it("can no longer write, and immediately detects that it has lost the lock", async () => {
    const [a, b] = [cluster.client(), cluster.client()];
    const lost = await cluster.wait(a.clerk.lock("x"));
    const write = (value: string, lock: Lock, { clerk }: typeof a) =>
      clerk.transaction().holding(lock).put("data", value).commit();
    expect(await cluster.wait(write("a", lost, a))).toMatchObject({ ok: true });
    a.process.pause();
    const lock = await cluster.wait(b.clerk.lock("x"));
    expect(lock.token).toBeGreaterThan(lost.token);
    expect(await cluster.wait(write("b", lock, b))).toMatchObject({ ok: true });
    const late = write("late", lost, a);
    a.process.resume();
    expect(lost.signal.aborted).toBe(true);
    expect(await cluster.wait(late)).toMatchObject({ ok: false });
    expect(cluster.model.data).toMatchObject({ data: "b" });
  });

  it("does not trust a renewal reply from before the pause", async () => {
    const client = cluster.client();
    client.latencyMs = 100;
    const lock = await cluster.wait(client.clerk.lock("x"));
    await advanceUntil(cluster.clock, () =>
      client.node.open.some(({ method }) => method === "KeepAlive"),
    );
    client.process.pause();
    await cluster.clock.advance(30_000);
    client.process.resume();
    expect(lock.signal.aborted).toBe(true);
  });

  it("moves to the back of the queue if it was waiting", async () => {
    const { clients, first, second, third } = await threeForOneLock(cluster);
    const [, b] = clients;
    b.process.pause();
    await cluster.clock.advance(20_000);
    b.process.resume();
    await cluster.wait(first.release());
    await cluster.wait((await cluster.wait(third)).release());
    expect((await cluster.wait(second)).signal.aborted).toBe(false);
  });
});

describe("a lease", () => {
  it("deletes its keys when it is released", async () => {
    const { clerk } = cluster.client();
    const lease = await cluster.wait(clerk.lease({ ttlMs: 2_000 }));
    await cluster.wait(clerk.put("online/ada", "", { lease: lease.id }));
    await cluster.clock.advance(10_000);
    expect(cluster.model.data).toEqual({ "online/ada": "" });
    await cluster.wait(lease.revoke());
    expect(lease.signal.aborted).toBe(true);
    expect(cluster.model.data).toEqual({});
  });

  it("is renewed in a batch with other leases", async () => {
    const { clerk, node } = cluster.client();
    for (let i = 0; i < 50; i++) {
      await cluster.wait(clerk.lease());
      await cluster.clock.advance(20);
    }
    const before = node.requests.length;
    await cluster.clock.advance(60_000);
    expect(node.requests.length - before).toBeLessThan(30 * 12);
  });

  it("of one year does not overflow setTimeout, which would fire immediately", async () => {
    const { clock } = cluster;
    const timers: number[] = [];
    const environment: ClerkEnvironment = {
      now: () => clock.now(),
      random: () => clock.random(),
      randomBytes: (count) => clock.randomBytes(count),
      setTimer(ms, task) {
        timers.push(ms);
        return clock.setTimer(ms, task);
      },
    };
    const { clerk } = cluster.client({ environment });
    const lease = await cluster.wait(clerk.lease({ ttlMs: 365 * 24 * 3_600_000 }));
    expect(Math.max(...timers)).toBeLessThan(2 ** 31);
    await cluster.wait(lease.revoke());
  });
});
