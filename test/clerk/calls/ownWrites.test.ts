/** What waits for a Clerk's earlier writes: reads of their keys, and `close`. */

import { describe, expect, it } from "vitest";
import type { Clerk } from "../../../clerk/index.js";
import { settled } from "../../support/virtualClock.js";
import { FakeCluster } from "../fakeCluster.js";
import { getFailure, openedHarness } from "../harness.js";

type Calls = Record<string, (clerk: Clerk) => unknown>;

const put = (clerk: Clerk) => clerk.put("k", "1");
const get = (clerk: Clerk, options = {}) => clerk.get("k", options);
const count = (clerk: Clerk, options = {}) => clerk.count({ prefix: "k" }, options);
const clear = (clerk: Clerk) => clerk.deleteRange({ from: "c", to: "e" });

async function start() {
  const { clerk, nodes, clock } = await openedHarness(1, { silenceMs: Infinity });
  const hasRead = async (): Promise<boolean> => {
    await settled();
    return nodes[0]!.requests.some(({ method }) => method === "Read");
  };
  return { clerk, clock, node: nodes[0]!, hasRead };
}

async function waits(write: Calls[string], read: Calls[string]): Promise<boolean> {
  const { clerk, node, hasRead } = await start();
  void Promise.allSettled([write(clerk), read(clerk)]);
  const hasWaited = !(await hasRead());
  node.open[0]!.reply("OK");
  expect(await hasRead()).toBe(true);
  return hasWaited;
}

describe("a read", () => {
  it.each(
    Object.entries({
      get,
      has: (clerk) => clerk.has("k"),
      getEntry: (clerk) => clerk.namespace(Buffer.from("k")).getEntry(""),
      getMany: (clerk) => clerk.getMany([...Array<string>(2_000).fill("other"), "k", "k"]),
      transaction: (clerk) => clerk.transaction().read("k").commit(),
      count,
      list: (clerk) => clerk.list({ from: "a", to: "l" }).next(),
      "the second part of a list": (clerk) => clerk.list().next(),
      "a transaction's range": (clerk) => clerk.transaction().readRange({ from: "k" }).commit(),
      nearest: (clerk) => clerk.get("k", { consistency: "nearest" }),
    } satisfies Calls),
  )("waits for a put of its key: %s", async (_, read) => {
    expect(await waits(put, read)).toBe(true);
  });

  it.each(
    Object.entries({
      delete: (clerk) => clerk.delete("k"),
      deleteRange: (clerk) => clerk.deleteRange({ from: "a" }),
      add: (clerk) => clerk.add("k", 1),
      touch: (clerk) => clerk.touch("k", 1),
      otherwise: (clerk) =>
        clerk
          .transaction()
          .check("a", 1)
          .otherwise((steps) => steps.put("k", ""))
          .commit(),
      ifAbsent: (clerk) =>
        clerk
          .transaction()
          .ifAbsent("a", (steps) => steps.put("a", "").put("k", ""))
          .commit(),
    } satisfies Calls),
  )("waits for any write of its key: %s", async (_, write) => {
    expect(await waits(write, get)).toBe(true);
  });

  it.each(
    Object.entries({
      "another key": (clerk) => clerk.get("other"),
      "a range before it": (clerk) => clerk.count({ from: "a", to: "k" }),
      "a range after it": (clerk) => clerk.count({ prefix: "k\0" }),
      "local data": (clerk) => clerk.get("k", { consistency: "local" }),
      "stale data": (clerk) => clerk.get("k", { consistency: { maxAgeMs: 1 } }),
      "a past revision": (clerk) => clerk.get("k", { revision: 1 }),
    } satisfies Calls),
  )("of %s does not wait", async (_, read) => {
    expect(await waits(put, read)).toBe(false);
  });

  it.each([
    [{ from: "a", to: "c" }, false],
    [{ from: "a", to: "d" }, true],
    [{ prefix: "d" }, true],
    [{ from: "e" }, false],
  ])("of %j waits for a range delete only if they overlap", async (range, isOverlapping) => {
    expect(await waits(clear, (clerk) => clerk.count(range))).toBe(isOverlapping);
  });

  it.each(
    Object.entries({
      get,
      count,
    }),
  )(
    "waits for all earlier writes, within its own deadline, and for no later one: %s",
    async (_, read) => {
      const { clerk, clock, node, hasRead } = await start();
      void put(clerk);
      const canceled = getFailure(clerk.put("k", "2", { timeoutMs: 10 }));
      const hasty = getFailure(read(clerk, { timeoutMs: 20 }));
      void read(clerk);
      void put(clerk);
      await clock.advance(20);
      for (const call of [canceled, hasty]) expect(await call).toMatchObject({ code: "TIMEOUT" });
      expect(await hasRead()).toBe(false);
      node.only.reply("OK");
      expect(await hasRead()).toBe(true);
    },
  );
});

describe("close", () => {
  it("finishes the earlier writes and updates before it releases a lock", async () => {
    const cluster = new FakeCluster();
    const { clerk } = cluster.client();
    const lock = await cluster.wait(clerk.lock("x"));
    const calls = Promise.all([
      clerk.update("a", () => (lock.signal.aborted ? "unlocked" : "1")),
      clerk.update("b", () => "2", { timeoutMs: 10_000 }),
      clerk.put("c", "3"),
    ]);
    const closing = clerk.close();
    expect(clerk.closed.aborted).toBe(true);
    await cluster.wait(Promise.all([closing, calls]));
    expect(await cluster.wait(cluster.client().clerk.getMany(["a", "b", "c"]))).toEqual([
      "1",
      "2",
      "3",
    ]);
  });

  it("does not wait for later writes", async () => {
    const { clerk, node } = await start();
    const [earlier, closing, later] = [put(clerk), clerk.close(), getFailure(put(clerk))];
    node.only.reply("OK");
    await Promise.all([earlier, closing]);
    expect(await later).toMatchObject({ code: "CLOSED" });
  });

  it("gives up after 5 s", async () => {
    const { clerk, clock } = await start();
    const [failure, closing] = [getFailure(put(clerk)), clerk.close()];
    await clock.advance(5_000);
    await closing;
    expect(await failure).toMatchObject({ code: "CLOSED", mayHaveHappened: true });
  });
});
