/** The snapshot of a loop that outlasts the history. */

import * as fc from "fast-check";
import { expect, onTestFinished, test, vi } from "vitest";
import type { KeyValue, ListOptions, Namespace } from "../../clerk/index.js";
import { MiB } from "../../lib/bytes.js";
import { RpcStatus } from "../../rpc/status.js";
import { eventually } from "../support/eventually.js";
import { expectCollected } from "../support/memory.js";
import { getSampleSize } from "../support/thorough.js";
import { withStore, type StoreHarness } from "./fakeCluster.js";
import { getFailure } from "./harness.js";
import { startCluster } from "./recipes/support.js";

const keys = Array.from("abcdefgh");
const lost = { code: "COMPACTED", message: expect.stringContaining("`snapshot: false`") };

async function fill({ clerk, model }: StoreHarness, prefix = "letter/", value = "old") {
  const letters = clerk.namespace(prefix);
  await Promise.all(keys.map((key) => letters.put(key, value)));
  model.maxPage = 1;
  return letters;
}

/** Also lets the watches report their progress, as a node's do. */
async function compact({ clerk, model, streams }: StoreHarness): Promise<void> {
  const { revision } = await clerk.put("other", "");
  for (const stream of streams) await stream.reportProgress();
  model.store.compact(revision);
}

async function drain<Item>(items: AsyncIterable<Item>): Promise<Item[]> {
  const all = [];
  for await (const item of items) all.push(item);
  return all;
}

/** Starts a loop, which then has read ahead up to "b". */
async function begin(letters: Namespace, options?: ListOptions) {
  const loop = letters.list(undefined, options);
  await loop.next();
  return loop;
}

const format = (entries: readonly KeyValue<unknown>[]) =>
  entries.map(({ key, value }) => `${key}=${String(value)}`);
const rest = keys.slice(1).map((key) => `${key}=old`);

test("a loop yields its snapshot, whatever is written and compacted meanwhile", async () => {
  // These lie on both sides of the reserved keys, which split the range in two.
  const key = fc.constantFrom("!", "#", "-", "a", "b", "c", "é", "ü");
  const step = fc.record({ action: fc.constantFrom("put", "delete", "compact", "next"), key });
  const options = fc.record(
    { reverse: fc.boolean(), keysOnly: fc.boolean(), limit: fc.integer({ min: 1, max: 8 }) },
    { requiredKeys: [] },
  );
  const setup = [fc.array(key, { minLength: 4 }), fc.integer({ min: 1, max: 3 }), options] as const;
  const property = fc.asyncProperty(
    ...setup,
    fc.array(step, { minLength: 15, maxLength: 40 }),
    (initial, maxPage, settings, steps) =>
      withStore(async (store) => {
        const { clerk, model, clock } = store;
        await Promise.all([...initial, "other"].map((it) => clerk.put(it, "old")));
        model.maxPage = maxPage;
        const expected = await clerk.list(undefined, settings).toArray();
        const loop = clerk.list(undefined, settings);
        await new Promise<void>((resolve) => clock.setTimer(1, resolve));
        const seen = [];
        for (const [at, { action, key: name }] of steps.entries()) {
          if (action === "put") await clerk.put(name, `${at}`);
          else if (action === "delete") await clerk.delete(name);
          else if (action === "compact") await compact(store);
          else seen.push((await loop.next()).value ?? []);
        }
        expect([...seen.flat(), ...(await drain(loop))]).toEqual(expected);
      }),
  );
  await fc.assert(property, { numRuns: getSampleSize(60) });
});

test("a list that fits in one page, and toArray, open no watch", () =>
  withStore(async (store) => {
    const letters = await fill(store);
    await letters.list().toArray();
    await drain(letters.list(undefined, { limit: 1 }));
    await drain(letters.list(undefined, { snapshot: false }));
    store.model.maxPage = 100;
    await drain(store.clerk.list());
    expect(store.streams).toHaveLength(0);
  }));

test("a loop waits for a watch that is behind, for at most its timeout", () =>
  withStore(async (store) => {
    const letters = await fill(store);
    const [patient, hasty] = [await begin(letters), await begin(letters, { timeoutMs: 100 })];
    const delayed: (() => void)[] = [];
    for (const stream of store.streams) stream.deliver = (wake) => void delayed.push(wake);
    await letters.put("e", "new");
    const { revision } = await store.clerk.put("other", "");
    // A node keeps compacted changes for an open watch.
    onTestFinished(store.model.store.pin(store.model.store.floor));
    store.model.store.compact(revision);
    const entries = drain(patient);
    expect(await getFailure(drain(hasty))).toMatchObject({ code: "TIMEOUT" });
    for (const wake of delayed) wake();
    expect(format(await entries)).toEqual(rest);
  }));

test.each([RpcStatus.RESOURCE_EXHAUSTED, RpcStatus.FAILED_PRECONDITION, RpcStatus.UNAVAILABLE])(
  "a watch that is rejected with status %i fails the loop at once, but only after a compaction",
  (status) =>
    withStore(async (store) => {
      const letters = await fill(store);
      store.nodes[0]!.onWatch = (request) => {
        const stream = store.cluster.watch(request);
        stream.fail(status);
        return stream;
      };
      expect(format(await drain(await begin(letters)))).toEqual(rest);
      const loop = await begin(letters);
      await compact(store);
      const startMs = store.clock.now();
      expect(await getFailure(drain(loop))).toMatchObject(lost);
      expect(store.clock.now() - startMs).toBeLessThan(100);
    }),
);

test("a loop's watch resumes after an outage", () =>
  withStore(async (store) => {
    const letters = await fill(store);
    const loop = await begin(letters);
    const node = store.nodes[0]!;
    node.onWatch = (request) => {
      const stream = store.cluster.watch(request);
      stream.fail(RpcStatus.UNAVAILABLE);
      return stream;
    };
    store.streams[0]!.fail(RpcStatus.UNAVAILABLE);
    await letters.delete("e");
    const sleep = (ms: number) => new Promise<void>((resolve) => store.clock.setTimer(ms, resolve));
    await sleep(5_000);
    node.onWatch = (request) => store.cluster.watch(request);
    await sleep(1_000);
    await compact(store);
    expect(format(await drain(loop))).toEqual(rest);
  }));

test("a new loop doesn't displace the running ones, and an ended or abandoned one frees its place", () =>
  withStore(async (store) => {
    const letters = await fill(store);
    const loops = await Promise.all(Array.from({ length: 64 }, () => begin(letters)));
    const excess = await begin(letters);
    await letters.delete("e");
    await compact(store);
    expect(await getFailure(drain(excess))).toMatchObject(lost);
    expect(format(await drain(loops[0]!))).toEqual(rest);
    await loops[1]!.return();
    expect(store.streams.filter((it) => it.isOpen)).toHaveLength(62);
    await expectCollected(
      loops.splice(0).map((loop) => new WeakRef(loop)),
      1,
    );
    await eventually(
      "the end of the watches",
      async () => store.streams.filter((it) => it.isOpen).length <= 1,
    );
  }));

test("the newest loop fails when the saved entries exceed the limit", () =>
  withStore(async (store) => {
    const memory = vi.spyOn(process, "constrainedMemory").mockReturnValue(16 * MiB);
    onTestFinished(() => memory.mockRestore());
    const large = await fill(store, "large/", "x".repeat(120_000));
    const small = await fill(store, "small/", "x".repeat(60_000));
    const [older, newer] = [await begin(large), await begin(small)];
    const keysOnly = await begin(large, { keysOnly: true });
    await small.deleteRange({ prefix: "" });
    await large.deleteRange({ prefix: "" });
    await compact(store);
    expect(await getFailure(drain(newer))).toMatchObject(lost);
    for (const loop of [older, keysOnly]) expect(await drain(loop)).toHaveLength(7);
  }));

test("a loop keeps its snapshot and its TTLs through heavy writes and a failover", async () => {
  const cluster = await startCluster({ nodes: 3 });
  const clerk = cluster.clerk();
  const docs = clerk.namespace("doc/");
  // Each of these values fills a page.
  for (const key of "abc") await docs.put(key, "x".repeat(400_000));
  for (const key of "de") await docs.put(key, "old", { ttlMs: 3_600_000 });
  await docs.put("f", "old");
  await clerk.setRetention({ maxBytes: 6 * MiB });
  const loop = await begin(docs);
  const { revision } = await docs
    .transaction()
    .delete("d")
    .put("e", "new", { keepTtl: true })
    .delete("f")
    .put("g", "new")
    .commit()
    .then(() => clerk.put("other", ""));
  await eventually("a compaction", async () => {
    await clerk.put("other", "x".repeat(500_000));
    return clerk.get("other", { revision }).then(() => false, Boolean);
  });
  await cluster.crash(await cluster.leader());
  const entries = (await drain(loop)).filter(({ key }) => key > "c");
  expect(format(entries)).toEqual(["d=old", "e=old", "f=old"]);
  const [d, e, f] = entries.map(({ ttlMs }) => ttlMs);
  expect([d, e! > 1_800_000, f]).toEqual([1, true, undefined]);
});
