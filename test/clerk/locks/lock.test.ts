import { beforeEach, describe, expect, it, vi } from "vitest";
import type { Lock } from "../../../clerk/index.js";
import { createClusterId } from "../../../lib/clusterId.js";
import { threeForOneLock, FakeCluster, type Client } from "../fakeCluster.js";
import { getFailure } from "../harness.js";

let cluster: FakeCluster;
beforeEach(() => void (cluster = new FakeCluster()));

/** Tracks whether `promise` has settled. */
function tracked(promise: Promise<unknown>): { settled: boolean } {
  const state = { settled: false };
  const settle = (): void => void (state.settled = true);
  promise.then(settle, settle);
  return state;
}

/** Returns the keys of all lock holders and waiters. */
function lockKeys(): string[] {
  return Object.keys(cluster.model.data).filter((key) => key.startsWith(".mprpc/locks/"));
}

/** Lets `count` clients request the lock "x", one after the other. */
async function queueUp(count: number) {
  const clients = Array.from({ length: count }, () => cluster.client());
  const locks: Promise<Lock>[] = [];
  const keys: string[] = [];
  for (const { clerk } of clients) {
    locks.push(clerk.lock("x"));
    await cluster.clock.advance(5);
    keys.push(lockKeys().find((key) => !keys.includes(key))!);
  }
  return { clients, locks, keys };
}

describe("a lock", () => {
  it("has one holder at a time, in FIFO order", async () => {
    const order: number[] = [];
    let held = 0;
    const work = async (client: Client, number: number): Promise<void> => {
      const lock = await client.clerk.lock("x");
      expect(++held).toBe(1);
      order.push(number);
      await cluster.clock.advance(20);
      held--;
      await lock.release();
    };
    const done: Promise<void>[] = [];
    for (let number = 0; number < 8; number++) {
      done.push(work(cluster.client(), number));
      await cluster.clock.advance(2);
    }
    await cluster.wait(Promise.all(done));
    expect(order).toEqual([0, 1, 2, 3, 4, 5, 6, 7]);
    expect(lockKeys()).toEqual([]);
  });

  it("has one holder after a forced release, and all clients make progress", async () => {
    const { second, third } = await threeForOneLock(cluster);
    await cluster.wait(cluster.client().clerk.deleteRange({ prefix: ".mprpc/locks/x/" }));
    const next = await cluster.wait(Promise.race([second, third]));
    expect(lockKeys()).toContain(Buffer.from(next.key).toString());
    const states = [tracked(second), tracked(third)];
    await cluster.clock.advance(1_000);
    expect(states.filter(({ settled }) => settled)).toHaveLength(1);
    await cluster.wait(next.release());
    await cluster.wait(Promise.all([second, third]));
  });

  it("is lost on restore, like every lease, although the restored data contains it", async () => {
    const id = createClusterId();
    cluster.identity = { cluster_id: id };
    const clerk = cluster.clerk([1]);
    const held = await cluster.wait(
      Promise.all([
        clerk.lock("x"),
        clerk.lock("y", { permits: 2 }),
        clerk.election("e").campaign("me"),
        clerk.lease(),
      ]),
    );
    const waiter = clerk.lock("x");
    await cluster.clock.advance(20_000);
    expect(held.filter(({ signal }) => signal.aborted)).toEqual([]);
    cluster.identity = { cluster_id: createClusterId(id), generation: 1 };
    await cluster.wait(clerk.members.list());
    for (const { signal } of held)
      expect(String(signal.reason)).toContain("restored from a backup");
    expect((await cluster.wait(waiter)).signal.aborted).toBe(false);
  });

  it("wakes only the next client when it is released, and no client sends a request", async () => {
    const { clients, locks } = await queueUp(6);
    const countRequests = (): number => clients.flatMap(({ node }) => node.requests).length;
    const streams = cluster.streams.map((stream) => ({
      next: vi.spyOn(stream, "next"),
      cancel: vi.spyOn(stream, "cancel"),
    }));
    for (const [at, lock] of locks.entries()) {
      const before = countRequests();
      await cluster.wait((await lock).release());
      await cluster.clock.advance(5);
      expect(countRequests() - before).toBe(1);
      for (const { next, cancel } of streams.slice(at + 1)) {
        expect(next).not.toHaveBeenCalled();
        expect(cancel).not.toHaveBeenCalled();
      }
    }
    expect(cluster.streams).toHaveLength(5);
  });

  it("passes to a waiter that learns of several releases at once", async () => {
    const { clients, locks } = await queueUp(4);
    const last = tracked(locks[3]!);
    clients[3]!.cut();
    for (const lock of locks.slice(0, 3)) await cluster.wait((await cluster.wait(lock)).release());
    clients[3]!.reconnect();
    await cluster.clock.advance(1_000);
    expect(last.settled).toBe(true);
  });

  it.each(["key is deleted", "lease is revoked"])(
    "skips a waiter whose %s, even if it learns of that together with the release",
    async (fault) => {
      const { clients, locks, keys } = await queueUp(3);
      const skipped = tracked(locks[1]!);
      const first = await locks[0]!;
      clients[1]!.cut();
      await cluster.wait(first.release());
      if (fault === "key is deleted") await cluster.wait(clients[0]!.clerk.delete(keys[1]!));
      else cluster.model.endLease(Buffer.from(keys[1]!.slice(-16), "hex"));
      clients[1]!.reconnect();
      const second = await cluster.wait(locks[2]!);
      await cluster.clock.advance(1_000);
      expect(skipped.settled).toBe(false);
      await cluster.wait(second.release());
      expect(second.token).toBeGreaterThan(first.token);
      expect((await cluster.wait(locks[1]!)).token).toBeGreaterThan(second.token);
    },
  );

  it("keeps its order when waiters leave and watch replies lack their results", async () => {
    const { clients, locks, keys } = await queueUp(5);
    for (const stream of cluster.streams) stream.omitsResults = true;
    const order: number[] = [];
    for (const at of [3, 2]) {
      await cluster.wait(clients[0]!.clerk.delete(keys[at]!));
      await cluster.clock.advance(50);
    }
    const work = async (acquired: Promise<Lock>, at: number): Promise<void> => {
      const lock = await acquired;
      order.push(at);
      await lock.release();
    };
    await cluster.wait(Promise.all(locks.map(work)));
    expect(order).toEqual([0, 1, 4, 3, 2]);
  });

  it("passes to the next waiter without another request from that waiter", async () => {
    const { clients, first, second, third } = await threeForOneLock(cluster);
    const [, , c] = clients;
    await cluster.wait(first.release());
    await cluster.clock.advance(5);
    const before = c.node.requests.length;
    await cluster.wait((await second).release());
    await cluster.wait(third);
    expect(c.node.requests.length).toBe(before);
  });

  it("needs one request to acquire and one to release when uncontended", async () => {
    const { clerk, node } = cluster.client();
    await cluster.wait(clerk.put("warm", "up"));
    const before = node.requests.length;
    const lock = await cluster.wait(clerk.lock("x"));
    await cluster.wait(lock.release());
    expect(node.requests.length - before).toBe(2);
  });

  it("stays with the holder when a client leaves the middle of the queue (etcd3 issue 176)", async () => {
    const [a, b, c] = [cluster.client(), cluster.client(), cluster.client()];
    const first = await cluster.wait(a.clerk.lock("x"));
    const leaving = new AbortController();
    const second = b.clerk.lock("x", { signal: leaving.signal });
    await cluster.clock.advance(5);
    const third = c.clerk.lock("x");
    const state = tracked(third);
    await cluster.clock.advance(5);
    leaving.abort(new Error("enough"));
    expect(await getFailure(second)).toMatchObject({
      code: "CANCELLED",
      cause: { message: "enough" },
    });
    await cluster.clock.advance(1_000);
    expect(state.settled).toBe(false);
    expect(lockKeys()).toHaveLength(2);
    await cluster.wait(first.release());
    await cluster.wait(third);
  });

  it.each([0, 10, 30])("is not leaked by a client that aborts after %i ms", async (ms) => {
    const client = cluster.client();
    await cluster.wait(client.clerk.put("warm", "up"));
    client.latencyMs = 20;
    const giveUp = new AbortController();
    const locked = client.clerk.lock("x", { signal: giveUp.signal });
    await cluster.clock.advance(ms);
    giveUp.abort();
    expect((await getFailure(locked)).code).toBe("CANCELLED");
    await cluster.clock.advance(100);
    expect(lockKeys()).toEqual([]);
  });

  it("is not leaked when the request arrives after the client has aborted", async () => {
    const client = cluster.client();
    await cluster.wait(client.clerk.put("warm", "up"));
    client.latencyMs = 500;
    const giveUp = new AbortController();
    const locked = client.clerk.lock("x", { signal: giveUp.signal });
    await cluster.clock.advance(100);
    client.latencyMs = 10;
    giveUp.abort();
    expect((await getFailure(locked)).code).toBe("CANCELLED");
    await cluster.clock.advance(1_000);
    expect(lockKeys()).toEqual([]);
  });

  it("is not requested if the signal is already aborted", async () => {
    const { clerk, node } = cluster.client();
    const failure = await getFailure(clerk.lock("x", { signal: AbortSignal.abort() }));
    expect(failure.code).toBe("CANCELLED");
    expect(node.requests).toEqual([]);
  });

  it("passes to a waiter that was disconnected for minutes", async () => {
    const { clients, first, second, third } = await threeForOneLock(cluster);
    const [, b] = clients;
    b.cut();
    await cluster.clock.advance(200_000);
    expect(tracked(second).settled).toBe(false);
    b.reconnect();
    await cluster.wait(first.release());
    await cluster.wait((await cluster.wait(third)).release());
    expect((await cluster.wait(second)).signal.aborted).toBe(false);
  });

  it("passes to the next waiter immediately when the holder's Clerk is closed", async () => {
    const { clients, first, second, third } = await threeForOneLock(cluster);
    const [a, b] = clients;
    const closed = Promise.all([a.clerk.close(), b.clerk.close()]);
    expect(first.signal).toMatchObject({ aborted: true, reason: { code: "CLOSED" } });
    expect((await getFailure(second)).code).toBe("CLOSED");
    await cluster.wait(third);
    await closed;
    expect((await getFailure(a.clerk.lock("x"))).code).toBe("CLOSED");
    expect((await getFailure(a.clerk.get("x"))).code).toBe("CLOSED");
  });

  it("does not block `close` when the cluster is unreachable", async () => {
    const client = cluster.client();
    await cluster.wait(client.clerk.lock("x"));
    client.cut();
    const closed = client.clerk.close();
    await cluster.clock.advance(1_000);
    await closed;
    expect(client.node.closed).toBe(true);
  });

  it("is released when the TTL of a crashed holder expires", async () => {
    const [a, b] = [cluster.client(), cluster.client()];
    await cluster.wait(a.clerk.lock("x", { ttlMs: 3_000 }));
    a.cut();
    const since = cluster.clock.now();
    await cluster.wait(b.clerk.lock("x"));
    expect(cluster.clock.now() - since).toBeLessThanOrEqual(3_000);
  });

  it("chooses another lease ID if its first is taken, and leaves that lease alone", async () => {
    const [a, b] = [cluster.client(), cluster.client()];
    const taken = await cluster.wait(a.clerk.lease());
    await cluster.wait(a.clerk.put("online", "yes", { lease: taken }));
    await cluster.wait(b.clerk.put("warm", "up"));
    const random = vi.spyOn(b.process, "randomBytes");
    random.mockImplementationOnce(() => Buffer.from(taken.id));
    await cluster.wait(b.clerk.lock("x"));
    await cluster.clock.advance(100);
    expect(random).toHaveBeenCalledTimes(2);
    expect(lockKeys()).toEqual([expect.stringMatching(/^\.mprpc\/locks\/x\/[4-7][0-9a-f]{15}$/)]);
    expect(cluster.model.data).toHaveProperty("online");
  });

  it("may have slashes in its name", async () => {
    const { clerk } = cluster.client();
    const names = ["a", "a/b", "a%2Fb", ""];
    for (const name of names) expect(await cluster.wait(clerk.tryLock(name))).toBeDefined();
    for (const name of names) expect(await cluster.wait(clerk.tryLock(name))).toBeUndefined();
    expect(await cluster.wait(clerk.namespace("app/").tryLock("a"))).toBeDefined();
  });

  it.each([{ ttlMs: 999 }, { ttlMs: 1_000.5 }, { permits: 0 }, { permits: 1.5 }])(
    "rejects %o",
    async (options) => {
      const { clerk, node } = cluster.client();
      expect((await getFailure(clerk.lock("x", options))).code).toBe("INVALID_ARGUMENT");
      expect((await getFailure(clerk.tryLock("x", options))).code).toBe("INVALID_ARGUMENT");
      expect(node.requests).toEqual([]);
    },
  );
});

describe("tryLock", () => {
  it("returns undefined and leaves no key behind if the lock is held", async () => {
    const [a, b] = [cluster.client(), cluster.client()];
    const lock = await cluster.wait(a.clerk.tryLock("x"));
    expect(await cluster.wait(b.clerk.tryLock("x"))).toBeUndefined();
    expect(lockKeys()).toHaveLength(1);
    await cluster.wait(lock!.release());
    expect(await cluster.wait(b.clerk.tryLock("x"))).toBeDefined();
  });
});

describe("a semaphore", () => {
  const permits = 3;

  it("has as many holders as there are permits", async () => {
    const held: number[] = [];
    let now = 0;
    const work = async (client: Client, ms: number): Promise<void> => {
      const lock = await client.clerk.lock("x", { permits });
      held.push(++now);
      await cluster.clock.advance(ms);
      now--;
      await lock.release();
    };
    const clients = Array.from({ length: 12 }, () => cluster.client());
    await cluster.wait(Promise.all(clients.map((client, i) => work(client, 10 + ((i * 7) % 30)))));
    expect(held).toHaveLength(12);
    expect(Math.max(...held)).toBe(permits);
  });

  it("grants a permit to tryLock only if one is available", async () => {
    const clients = Array.from({ length: 5 }, () => cluster.client());
    const attempts = clients.map(({ clerk }) => clerk.tryLock("x", { permits }));
    const locks = await cluster.wait(Promise.all(attempts));
    expect(locks.filter((lock) => lock !== undefined)).toHaveLength(permits);
    await cluster.wait(locks.find((lock) => lock !== undefined)!.release());
    expect(await cluster.wait(clients[0]!.clerk.tryLock("x", { permits }))).toBeDefined();
  });

  it("may have more permits than the key limit of a request", async () => {
    const [a, b] = [cluster.client().clerk, cluster.client().clerk];
    const others = a.transaction();
    for (let i = 0; i < 1_024; i++) others.put(`.mprpc/locks/x/${i}`, "");
    await cluster.wait(others.commit());
    let isHeld = false;
    const next = a.lock("x", { permits: 1_024 }).then(() => (isHeld = true));
    await cluster.clock.advance(10);
    const givesUp = new AbortController();
    const last = getFailure(b.lock("x", { permits: 1_024, signal: givesUp.signal }));
    await cluster.clock.advance(10);
    givesUp.abort();
    expect(await cluster.wait(last)).toMatchObject({ code: "CANCELLED" });
    await cluster.clock.advance(10);
    expect(isHeld).toBe(false);
    await cluster.wait(a.delete(".mprpc/locks/x/7"));
    await cluster.wait(next);
  });
});
