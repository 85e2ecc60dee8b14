import { describe, expect, it } from "vitest";
import type { Lock } from "../../../clerk/index.js";
import type { ClerkEnvironment } from "../../../lib/environment.js";
import { threeForOneLock, World } from "./world.js";

/** Records when the lock is reported lost and when its key is deleted. */
function watchLoss(world: World, lock: Lock): { lostAt: number; goneAt: number } {
  const seen = { lostAt: Infinity, goneAt: Infinity };
  lock.signal.addEventListener("abort", () => (seen.lostAt = world.clock.now()));
  const follow = (): void => {
    if (world.model.store.newest(lock.key) === undefined) seen.goneAt = world.clock.now();
    else world.clock.setTimer(1, follow);
  };
  follow();
  return seen;
}

describe("a lock's abort signal", () => {
  it.each([0, 300, 900])(
    "is aborted before another client can acquire the lock, with a reply latency of %i ms",
    async (latencyMs) => {
      for (let cutAfterMs = 0; cutAfterMs < 6_000; cutAfterMs += 977) {
        const world = new World();
        const client = world.client();
        client.latencyMs = latencyMs;
        const lock = await world.wait(client.clerk.lock("x"));
        const seen = watchLoss(world, lock);
        await world.clock.advance(cutAfterMs);
        expect(lock.signal.aborted).toBe(false);
        client.cut();
        await world.until(() => seen.goneAt < Infinity);
        expect(seen.lostAt).toBeLessThan(seen.goneAt);
        expect(lock.signal.reason).toMatchObject({ code: "LEASE_EXPIRED" });
      }
    },
  );

  // The npm package redlock measures every renewal from the time of the first.
  it("is never aborted while renewals succeed (redlock issues 299 and 310)", async () => {
    const world = new World();
    const client = world.client();
    client.latencyMs = 300;
    const lock = await world.wait(client.clerk.lock("x", { ttlMs: 3_000 }));
    await world.clock.advance(60_000);
    expect(lock.signal.aborted).toBe(false);
    expect(await world.wait(world.client().clerk.tryLock("x"))).toBeUndefined();
  });

  it("is not aborted by a short cluster outage", async () => {
    const world = new World();
    const client = world.client();
    const lock = await world.wait(client.clerk.lock("x"));
    for (let times = 0; times < 20; times++) {
      client.cut();
      await world.clock.advance(3_000);
      client.reconnect();
      await world.clock.advance(2_500);
      expect(lock.signal.aborted).toBe(false);
    }
  });

  it("is not aborted when the Clerk is overloaded", async () => {
    const world = new World();
    const client = world.client({ maxCallsInFlight: 1, maxQueuedCalls: 10, timeoutMs: Infinity });
    const lock = await world.wait(client.clerk.lock("x"));
    client.latencyMs = 900;
    const gets = Array.from({ length: 10 }, () => client.clerk.get("x"));
    await world.clock.advance(15_000);
    expect(lock.signal.aborted).toBe(false);
    await world.wait(Promise.all(gets));
  });

  it.each(["the lease", "only the key"])(
    "is aborted when another client deletes %s",
    async (what) => {
      const world = new World();
      const { clerk } = world.client();
      const lock = await world.wait(clerk.lock("x"));
      if (what === "the lease") world.model.endLease(leaseOf(lock.key));
      else await world.wait(world.client().clerk.delete(lock.key));
      const put = clerk.transaction().holding(lock).put("data", "1");
      expect(await world.wait(put.commit())).toMatchObject({ ok: false });
      await world.clock.advance(2_500);
      expect(lock.signal).toMatchObject({ aborted: true, reason: { code: "LEASE_EXPIRED" } });
      expect(await world.wait(clerk.tryLock("x"))).toBeDefined();
    },
  );

  it("is not aborted when the keys of all locks do not fit into one reply", async () => {
    const world = new World();
    world.model.maxPage = 2;
    const { clerk } = world.client();
    const names = ["a", "b", "c", "d", "e"];
    const locks = await world.wait(Promise.all(names.map((name) => clerk.lock(name))));
    await world.clock.advance(20_000);
    expect(locks.map(({ signal }) => signal.aborted)).toEqual(names.map(() => false));
    await world.wait(clerk.delete(locks.at(-1)!.key));
    await world.clock.advance(5_000);
    expect(locks.map(({ signal }) => signal.aborted)).toEqual([false, false, false, false, true]);
  });

  it("is not affected by a renewal that is in flight during the release", async () => {
    const world = new World();
    const client = world.client();
    const lock = await world.wait(client.clerk.lock("x"));
    client.latencyMs = 200;
    const isRenewing = (): boolean => client.node.open.some(({ method }) => method === "KeepAlive");
    await world.until(isRenewing);
    await world.wait(Promise.all([lock.release(), lock.release()]));
    await world.clock.advance(5_000);
    expect(isRenewing()).toBe(false);
    const next = await world.wait(client.clerk.lock("x"));
    await world.clock.advance(20_000);
    expect(next.signal.aborted).toBe(false);
  });
});

/** Extracts the lease id, which is the hex suffix of the key. */
function leaseOf(key: Uint8Array): Buffer {
  return Buffer.from(Buffer.from(key).toString().split("/").at(-1)!, "hex");
}

describe("a process that was paused", () => {
  it("can no longer write, and immediately detects that it has lost the lock", async () => {
    const world = new World();
    const [a, b] = [world.client(), world.client()];
    const lost = await world.wait(a.clerk.lock("x"));
    const write = (value: string, lock: Lock, { clerk }: typeof a) =>
      clerk.transaction().holding(lock).put("data", value).commit();
    expect(await world.wait(write("a", lost, a))).toMatchObject({ ok: true });
    a.process.pause();
    const lock = await world.wait(b.clerk.lock("x"));
    expect(lock.token).toBeGreaterThan(lost.token);
    expect(await world.wait(write("b", lock, b))).toMatchObject({ ok: true });
    const late = write("late", lost, a);
    a.process.resume();
    expect(lost.signal.aborted).toBe(true);
    expect(await world.wait(late)).toMatchObject({ ok: false });
    expect(world.model.data).toMatchObject({ data: "b" });
  });

  it("does not trust a renewal reply from before the pause", async () => {
    const world = new World();
    const client = world.client();
    client.latencyMs = 100;
    const lock = await world.wait(client.clerk.lock("x"));
    await world.until(() => client.node.open.some(({ method }) => method === "KeepAlive"));
    client.process.pause();
    await world.clock.advance(30_000);
    client.process.resume();
    expect(lock.signal.aborted).toBe(true);
  });

  it("moves to the back of the queue if it was waiting", async () => {
    const { world, clients, first, second, third } = await threeForOneLock();
    const [, b] = clients;
    b.process.pause();
    await world.clock.advance(20_000);
    b.process.resume();
    await world.wait(first.release());
    await world.wait((await world.wait(third)).release());
    expect((await world.wait(second)).signal.aborted).toBe(false);
  });
});

describe("a lease", () => {
  it("deletes its keys when it is released", async () => {
    const world = new World();
    const { clerk } = world.client();
    const lease = await world.wait(clerk.lease({ ttlMs: 2_000 }));
    await world.wait(clerk.put("online/ada", "", { lease: lease.id }));
    await world.clock.advance(10_000);
    expect(world.model.data).toEqual({ "online/ada": "" });
    await world.wait(lease.end());
    expect(lease.signal.aborted).toBe(true);
    expect(world.model.data).toEqual({});
  });

  it("is renewed in a batch with other leases", async () => {
    const world = new World();
    const { clerk, node } = world.client();
    for (let i = 0; i < 50; i++) {
      await world.wait(clerk.lease());
      await world.clock.advance(20);
    }
    const before = node.requests.length;
    await world.clock.advance(60_000);
    expect(node.requests.length - before).toBeLessThan(30 * 12);
  });

  it("of one year does not overflow setTimeout, which would fire immediately", async () => {
    const world = new World();
    const { clock } = world;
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
    const { clerk } = world.client({ environment });
    const lease = await world.wait(clerk.lease({ ttlMs: 365 * 24 * 3_600_000 }));
    expect(Math.max(...timers)).toBeLessThan(2 ** 31);
    await world.wait(lease.end());
  });
});
