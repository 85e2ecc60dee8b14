import { beforeEach, describe, expect, it } from "vitest";
import type { CallOptions, Clerk } from "../../../clerk/index.js";
import { FakeCluster, type Client } from "../fakeCluster.js";
import { getFailure } from "../harness.js";

let cluster: FakeCluster;
let client: Client;
let clerk: Clerk;
beforeEach(() => {
  cluster = new FakeCluster();
  client = cluster.client();
  client.latencyMs = 1;
  clerk = client.clerk;
});

const callers = Array.from({ length: 100 }, (_, caller) => caller);

function countStoredKeys(): number {
  return Object.keys(cluster.model.data).length;
}

/** Lets another Clerk hold the lock "x", with more waiters behind it than a Clerk stores. */
async function formCrowd() {
  const held = await cluster.wait(cluster.client().clerk.lock("x"));
  const crowd = Promise.allSettled(callers.slice(70).map(() => clerk.withLock("x", () => {})));
  await cluster.clock.advance(50);
  return { held, crowd };
}

describe("many callers of one lock", () => {
  it.each([1, 5])("are served in order, from a short queue, with %i permits", async (permits) => {
    const tokens: number[] = [];
    const most = { holders: 0, keys: 0 };
    let holders = 0;
    const work = async (caller: number): Promise<void> => {
      // A new namespace object for each call must still share the Clerk's limit.
      const lock = await clerk.namespace("app/").lock("x", { permits });
      tokens[caller] = lock.token;
      most.holders = Math.max(most.holders, ++holders);
      await new Promise<void>((resolve) => void cluster.clock.setTimer(20, resolve));
      most.keys = Math.max(most.keys, countStoredKeys());
      holders--;
      await lock.release();
    };
    await cluster.wait(Promise.all(callers.map(work)));
    expect(tokens).toEqual(tokens.toSorted((a, b) => a - b));
    expect(most).toEqual({ holders: permits, keys: permits + (permits + 16) });
    expect(countStoredKeys()).toBe(0);
  });

  it("are limited in the same way as candidates of an election", async () => {
    const campaigns = Promise.allSettled(callers.map(() => clerk.election("e").campaign("me")));
    await cluster.clock.advance(50);
    expect(countStoredKeys()).toBe(1 + 17);
    await cluster.wait(Promise.all([clerk.close(), campaigns]));
  });

  it("do not flood the queue after an outage", async () => {
    await cluster.wait(clerk.withLock("x", () => {}));
    client.cut();
    const queueLengths: Promise<number>[] = [];
    for (const _ of callers) {
      queueLengths.push(clerk.withLock("x", countStoredKeys));
      await cluster.clock.advance(200);
    }
    client.reconnect();
    expect(Math.max(...(await cluster.wait(Promise.all(queueLengths))))).toBeLessThanOrEqual(18);
  });

  it("do not hold up another lock, or another Clerk for more than their stored waiters", async () => {
    const { held, crowd } = await formCrowd();
    await cluster.wait(clerk.withLock("y", () => {}));
    const other = cluster.client().clerk.lock("x");
    await cluster.clock.advance(50);
    await cluster.wait(held.release());
    const lock = await cluster.wait(other);
    expect(countStoredKeys()).toBe(1 + 30 - 17);
    await cluster.wait(Promise.all([lock.release(), crowd]));
  });

  it.each([
    ["equal", () => 500],
    ["increasing", (caller: number) => 500 + caller / 20],
    ["decreasing", (caller: number) => 500 - caller],
  ])("all get the same error with %s timeouts", async (_, getTimeoutMs) => {
    await cluster.wait(cluster.client().clerk.lock("x"));
    const errors = await cluster.wait(
      Promise.all(callers.map((i) => getFailure(clerk.lock("x", { timeoutMs: getTimeoutMs(i) })))),
    );
    expect(errors[0]!.message).toContain("was not acquired; another client holds it");
    const { message, key } = errors[0]!;
    for (const error of errors)
      expect(error).toMatchObject({ code: "TIMEOUT", message, key, mayHaveHappened: false });
    await cluster.clock.advance(50);
    expect(countStoredKeys()).toBe(1);
  });

  it("do not blame a holder if the cluster is unreachable", async () => {
    cluster.cutOff(1);
    const isolated = cluster.clerk([1]);
    const crowd = Promise.allSettled(callers.map(() => isolated.lock("x")));
    const { message } = await cluster.wait(getFailure(isolated.lock("x", { timeoutMs: 500 })));
    expect(message).toContain("was not acquired; the Clerk is still waiting for its cluster");
    await cluster.wait(Promise.all([isolated.close(), crowd]));
  });

  it("can fail in memory without a request, and without affecting the others", async () => {
    const { held, crowd } = await formCrowd();
    const requests = client.node.requests.length;
    const canceled = new AbortController();
    const failures = [
      { signal: canceled.signal },
      { signal: AbortSignal.abort() },
      { timeoutMs: 100 },
      { timeoutMs: 0 },
      { ttlMs: 1 },
    ].map((options) => getFailure(clerk.lock("x", options)));
    canceled.abort("no longer needed");
    expect(await cluster.wait(Promise.all(failures))).toMatchObject([
      { code: "CANCELLED", cause: "no longer needed" },
      { code: "CANCELLED" },
      { code: "TIMEOUT" },
      { code: "TIMEOUT" },
      { code: "INVALID_ARGUMENT" },
    ]);
    await cluster.clock.advance(50);
    expect(client.node.requests).toHaveLength(requests);
    await cluster.wait(held.release());
    for (const { status } of await cluster.wait(crowd)) expect(status).toBe("fulfilled");
  });

  it("get errors whose stacks are not used up by the Clerk's own frames", async () => {
    await cluster.wait(cluster.client().clerk.lock("x"));
    const failures = callers.map(() => getFailure(clerk.lock("x", { timeoutMs: 50 })));
    for (const { stack } of await cluster.wait(Promise.all(failures)))
      expect(stack!.match(/ at .*(?<!test)\/clerk\//g)!.length).toBeLessThanOrEqual(4);
  });

  it("all fail when their Clerk is closed", async () => {
    const { crowd } = await formCrowd();
    await cluster.wait(clerk.close());
    for (const result of await crowd) expect(result).toMatchObject({ reason: { code: "CLOSED" } });
    expect(countStoredKeys()).toBe(1);
  });
});

describe("many updates of one key", () => {
  const { signal } = new AbortController();

  it.each<[string, (caller: number) => CallOptions, number]>([
    ["no options", () => ({}), 1],
    ["equal timeouts", () => ({ timeoutMs: 4_000 }), 1],
    ["two timeouts", (caller) => ({ timeoutMs: 4_000 + (caller % 2) }), 2],
    ["different timeouts", (caller) => ({ timeoutMs: 4_000 + caller }), 100],
    ["a signal", () => ({ signal }), 1],
    ["and without a signal", (caller) => (caller % 2 ? { signal } : {}), 1],
  ])("take one attempt each with %s", async (_, getOptions, transactions) => {
    let attempts = 0;
    const increment = (count = 0): number => {
      attempts++;
      return count + 1;
    };
    const counts = clerk.json<number>("");
    await cluster.wait(
      Promise.all(callers.map((i) => counts.update("n", increment, getOptions(i)))),
    );
    expect(attempts).toBe(100);
    expect(await cluster.wait(counts.getEntry("n"))).toMatchObject({
      value: 100,
      version: transactions,
    });
  });

  it("keep their own deadlines and signals while they wait, and are not sent afterwards", async () => {
    await cluster.wait(clerk.put("k", ""));
    client.cut();
    const append = (tail: string, options: CallOptions) =>
      clerk.update("k", (value) => `${value!}${tail}`, options);
    const first = append("a", { timeoutMs: Infinity });
    await cluster.clock.advance(10);
    const canceled = new AbortController();
    const failures = [
      append("b", { signal: canceled.signal }),
      append("c", { timeoutMs: 5_000 }),
    ].map(getFailure);
    await cluster.clock.advance(4_000);
    const last = append("d", { timeoutMs: 5_000 });
    canceled.abort();
    expect(await cluster.wait(Promise.all(failures))).toMatchObject([
      { code: "CANCELLED", mayHaveHappened: false },
      { code: "TIMEOUT", mayHaveHappened: false },
    ]);
    client.reconnect();
    await cluster.wait(Promise.all([first, last]));
    expect(cluster.model.data).toEqual({ k: "ad" });
  });
});
