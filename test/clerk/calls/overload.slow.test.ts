/* A Clerk that gets more calls than its round trips allow. All times are virtual. */

import { describe, expect, onTestFinished, test, vi } from "vitest";
import type { Clerk, ClerkError, ClerkSettings } from "../../../clerk/index.js";
import { Queue } from "../../../clerk/recipes/queue/queue.js";
import { FakeCluster } from "../fakeCluster.js";

/** By default, the Clerk can make 100 writes a second: 10 in each round trip of 100 ms. */
async function start(settings: ClerkSettings = { maxCallsInFlight: 10 }) {
  const cluster = new FakeCluster();
  const client = cluster.client(settings);
  const { clock } = cluster;
  onTestFinished(() => cluster.wait(client.clerk.close()));
  await cluster.wait(client.clerk.put("first", ""));
  client.latencyMs = 50;
  const sleep = (ms: number) => new Promise<void>((resolve) => clock.setTimer(ms, resolve));
  /** Starts calls at a steady rate. Resolves to the error of each, or to undefined if it has succeeded. */
  const arrive = (perSecond: number, seconds: number, call: (at: number) => Promise<unknown>) =>
    cluster.wait(
      Promise.all(
        Array.from({ length: perSecond * seconds }, async (_, at) => {
          await sleep((1_000 * at) / perSecond);
          return getError(call(at));
        }),
      ),
    );
  /** Holds back the requests of this period until its end. */
  const stall = async (afterMs: number, forMs: number): Promise<void> => {
    await sleep(afterMs);
    const [{ onRequest }, over] = [client.node, sleep(forMs)];
    client.node.onRequest = (request) => void over.then(() => onRequest!(request));
  };
  return { cluster, client, clerk: client.clerk, sleep, arrive, stall };
}

function getError(call: Promise<unknown>): Promise<ClerkError | undefined> {
  return call.then(
    () => undefined,
    (error: ClerkError) => error,
  );
}

const countServed = (errors: readonly unknown[]): number => errors.filter((it) => !it).length;
const limits = { timeoutMs: 1_000 };
const increment = (count = 0): number => count + 1;

describe("writes", () => {
  test.each([2, 5])(
    "are served at %i times the capacity, in order and with exact outcomes",
    async (factor) => {
      const { cluster, clerk, arrive } = await start();
      const errors = await arrive(100 * factor, 8, (at) => clerk.append("log", `${at} `, limits));
      const last = errors.slice(-300 * factor);
      expect(countServed(last)).toBeGreaterThan(0.9 * 300);
      for (const error of last.filter(Boolean))
        expect(error).toMatchObject({ code: "TIMEOUT", mayHaveHappened: false });
      expect(last.find(Boolean)!.message).toMatch(
        /was not applied; the Clerk has a backlog of \d+ writes$/,
      );
      const stored = cluster.model.data["log"]!.trim().split(" ").map(Number);
      expect(stored).toEqual(
        [...errors.keys()].filter((at) => errors[at]?.mayHaveHappened ?? true),
      );
    },
  );

  test.each<[string, (clerk: Clerk) => Promise<unknown>]>([
    ["bytes", (clerk) => clerk.put("key", "v".repeat(200_000), limits)],
    [
      "steps",
      (clerk) => {
        const transaction = clerk.transaction();
        for (let step = 0; step < 3_000; step++) transaction.check("k", null);
        return transaction.commit(limits);
      },
    ],
  ])("are served if their %s limit a batch to two", async (_, write) => {
    const { clerk, arrive } = await start({});
    const errors = await arrive(40, 5, () => write(clerk));
    expect(countServed(errors.slice(-80))).toBeGreaterThan(0.9 * 40);
  });

  test("of an import all succeed beside a call with a short timeout", async () => {
    const { cluster, clerk } = await start();
    const puts = Array.from({ length: 300 }, (_, at) =>
      getError(clerk.put(`${at}`, "", { timeoutMs: at === 5 ? 150 : 3_200 })),
    );
    const errors = await cluster.wait(Promise.all(puts));
    expect(errors[5]).toMatchObject({ code: "TIMEOUT", mayHaveHappened: true });
    expect(countServed(errors)).toBe(299);
  });

  test("mostly outlast a pause that is just longer than their timeout", async () => {
    const { clerk, arrive, stall } = await start();
    void stall(1_000, 4_100);
    const errors = await arrive(50, 10, () => clerk.put("key", "", { timeoutMs: 4_000 }));
    // A margin of 2 s would fail over 100.
    expect(errors.length - countServed(errors)).toBeGreaterThan(0);
    expect(errors.length - countServed(errors)).toBeLessThan(30);
  });

  test("still fail with UNREACHABLE during an outage", async () => {
    const { cluster, arrive } = await start();
    const clerk = cluster.clerk([1], { maxCallsInFlight: 10 });
    await cluster.wait(clerk.put("key", ""));
    cluster.cutOff(1);
    const errors = await arrive(100, 3, () => clerk.put("key", "", limits));
    expect(new Set(errors.map((it) => it?.code))).toEqual(new Set(["UNREACHABLE"]));
    expect(errors.some((it) => it!.message.includes("backlog"))).toBe(true);
    await clerk.close();
  });

  test("of a rush don't keep a lock from being released", async () => {
    const { cluster, clerk, arrive, sleep } = await start({ maxCallsInFlight: 10, ...limits });
    const other = cluster.client().clerk;
    const locking = Array.from({ length: 10 }, async (_, at) => {
      const lock = await clerk.lock(`${at}`);
      await sleep(3_000 + 37 * at);
      await lock.release();
      return other.tryLock(`${at}`);
    });
    await arrive(500, 8, () => clerk.put("key", ""));
    expect(await cluster.wait(Promise.all(locking))).not.toContain(undefined);
    await cluster.wait(other.close());
  });

  test("are served in a rush of locks, whose unsent grants need no revocation", async () => {
    const { clerk, arrive } = await start();
    const errors = await arrive(200, 8, async (at) =>
      (await clerk.tryLock(`${at}`, limits))!.release(),
    );
    // A lock takes two writes, so the capacity is 50 a second.
    expect(countServed(errors.slice(-800))).toBeGreaterThan(0.7 * 200);
  });

  test("are served in a rush of locks that are aborted before their grants are sent", async () => {
    const { cluster, clerk, arrive, sleep } = await start();
    const errors = await arrive(200, 8, async (at) => {
      if (at % 10 === 0) return clerk.put("key", "", { timeoutMs: 3_000 });
      const controller = new AbortController();
      const lock = clerk.lock(`${at}`, { signal: controller.signal });
      void sleep(1).then(() => controller.abort());
      return lock;
    });
    expect(countServed(errors)).toBe(160);
    await cluster.clock.advance(1_000);
    expect(Object.keys(cluster.model.data)).toEqual(["first", "key"]);
  });

  test("of a rush don't keep a queue from running each job once", async () => {
    const { cluster, clerk, arrive } = await start();
    const queue = new Queue<number>(clerk, "jobs");
    for (const job of [1, 2, 3, 4]) await cluster.wait(queue.enqueue(job));
    const rush = arrive(200, 15, () => clerk.put("key", "", limits));
    const worker = queue.work((job) => job.commit(clerk.transaction().add("sum", job.message)));
    expect((await rush).some((it) => it?.message.includes("backlog"))).toBe(true);
    expect(cluster.model.data["sum"]).toBe("10");
    await cluster.wait(worker.stop());
  });
});

describe("updates of one key", () => {
  test("recover from a stall that is longer than their timeout", async () => {
    const { cluster, clerk, arrive, stall } = await start();
    void stall(1_000, 1_500);
    const errors = await arrive(200, 6, () =>
      clerk.json<number>("").update("n", increment, limits),
    );
    expect(countServed(errors.slice(-500))).toBe(500);
    const unknown = errors.filter((it) => it?.mayHaveHappened).length;
    expect(Number(cluster.model.data["n"])).toBeLessThanOrEqual(countServed(errors) + unknown);
  });

  test("with signals are all served at ten calls per round trip", async () => {
    const { cluster, clerk, arrive } = await start();
    const errors = await arrive(100, 5, () =>
      clerk
        .json<number>("")
        .update("n", increment, { ...limits, signal: new AbortController().signal }),
    );
    expect([countServed(errors), cluster.model.data["n"]]).toEqual([500, "500"]);
  });

  test("in several batches share one read, and skip an update that has ended while waiting", async () => {
    const { cluster, client, clerk, sleep } = await start();
    const [live, aborted, change] = [
      new AbortController(),
      new AbortController(),
      vi.fn<typeof increment>(increment),
    ];
    const update = ({ signal }: AbortController, timeoutMs: number) =>
      getError(clerk.json<number>("").update("n", change, { signal, timeoutMs }));
    const before = client.node.requests.length;
    const updates = [5_001, 5_002, 5_003].map((timeoutMs) => update(live, timeoutMs));
    updates.push(update(aborted, 5_004), update(live, 250));
    void sleep(250).then(() => aborted.abort());
    const errors = await cluster.wait(Promise.all(updates));
    expect(errors.flatMap((it) => it?.code ?? [])).toEqual(["CANCELLED", "TIMEOUT"]);
    expect(change).toHaveBeenCalledTimes(3);
    expect(client.node.requests.length - before).toBe(4);
  });

  test.each([
    ["small", undefined],
    ["x".repeat(5e6), "TOO_LARGE"],
  ])(
    "read the key once more if a value from the last known state is rejected (%#)",
    async (second, code) => {
      const { cluster, clerk } = await start();
      const change = vi
        .fn<(value?: string) => string>()
        .mockReturnValueOnce("x".repeat(5e6))
        .mockReturnValue(second);
      const first = clerk.update("key", () => "stale", { timeoutMs: 5_000 });
      void first.then(() => {
        cluster.model.store.put(Buffer.from("key"), Buffer.from("current"));
        return cluster.model.store.commit();
      });
      const error = await cluster.wait(getError(clerk.update("key", change)));
      expect(error?.code).toBe(code);
      expect(change.mock.calls).toEqual([["stale"], ["current"]]);
    },
  );
});
