import fc from "fast-check";
import { afterAll, beforeAll, beforeEach, expect, test } from "vitest";
import { z } from "zod";
import {
  bytes,
  type Clerk,
  type Namespace,
  type TransactionAttempt,
} from "../../../clerk/index.js";
import { closeAfterTest } from "../../support/fixtures.js";
import { InProcessCluster } from "../../support/inProcessCluster.js";
import { getSampleSize } from "../../support/thorough.js";
import { getFailure } from "../harness.js";

let cluster: InProcessCluster;
let clerk: Clerk;
let app: Namespace;
let tests = 0;
beforeAll(async () => {
  cluster = await InProcessCluster.start(1);
  clerk = cluster.clerk();
});
afterAll(() => cluster.close());
beforeEach(() => void (app = clerk.namespace(`${++tests}/`)));

type Read = (tx: TransactionAttempt) => Promise<unknown>;
const range = { prefix: "r/" };
const changes = {
  "insert first": () => app.put("r/a", ""),
  "insert last": () => app.put("r/z", ""),
  "update first": () => app.put("r/b", "new"),
  "update last": () => app.put("r/d", "new"),
  "delete first": () => app.delete("r/b"),
  "delete last": () => app.delete("r/d"),
  "write outside": () => app.put("s", ""),
};
const ofNames = ["insert first", "insert last", "delete first", "delete last"];
const all = Object.keys(changes).slice(0, -1);
const at = (end: string) => all.filter((name) => name.endsWith(end));

async function take(entries: AsyncIterable<unknown>, count: number): Promise<void> {
  for await (const _ of entries) if (--count === 0) break;
}

test.each<[string, Read, string[]]>([
  ["list", (tx) => tx.list(range).toArray(), all],
  ["a loop that ends early", (tx) => take(tx.list(range), 1), at("first")],
  [
    "a reverse loop that ends early",
    (tx) => take(tx.list(range, { reverse: true }), 2),
    at("last"),
  ],
  ["a loop that ends at the last entry", (tx) => take(tx.list(range), 3), all.toSpliced(1, 1)],
  ["a loop that sees the end", (tx) => take(tx.list(range), 4), all],
  [
    "two ranges",
    (tx) => Promise.all([tx.count({ to: "r/c" }), tx.count({ from: "r/c", to: "s" })]),
    ofNames,
  ],
  ["a list that is never read", async (tx) => void tx.list(range), []],
  [
    "a loop within a count",
    async (tx) => [await tx.count(range), await take(tx.list(range), 1)],
    all.toSpliced(3, 1),
  ],
  [
    "a list after the deletion of the first entry",
    (tx) => tx.deleteRange({ from: "r/", to: "r/c" }).list(range, { after: "r/b" }).toArray(),
    at("last"),
  ],
  ["a limit that is not reached", (tx) => tx.list(range, { limit: 4 }).toArray(), all],
  ["a limit", (tx) => tx.list(range, { limit: 2 }).toArray(), at("first")],
  ["a reverse limit", (tx) => tx.list(range, { limit: 2, reverse: true }).toArray(), at("last")],
  ["a cursor", (tx) => tx.list(range, { after: "r/b" }).toArray(), at("last")],
  ["keysOnly", (tx) => tx.list(range, { keysOnly: true }).toArray(), ofNames],
  ["count", (tx) => tx.count(range), ofNames],
  [
    "an empty range",
    (tx) => tx.list({ from: "r/e", to: "s" }, { limit: 1 }).toArray(),
    ["insert last"],
  ],
  ["has", (tx) => Promise.all([tx.has("r/a"), tx.has("r/b")]), ["insert first", "delete first"]],
  ["getMany", (tx) => tx.getMany(["r/a", "r/b"]), at("first")],
  [
    "get, then count",
    async (tx) => [await tx.get("r/b"), await tx.count(range)],
    all.toSpliced(3, 1),
  ],
])("%s conflicts only with the changes that affect it", async (_name, read, expected) => {
  const conflicts = [];
  for (const [name, change] of Object.entries(changes)) {
    await app
      .transaction()
      .deleteRange(range)
      .put("r/b", "")
      .put("r/c", "")
      .put("r/d", "")
      .commit();
    let runs = 0;
    await app.transact(async (tx) => {
      await read(tx);
      if (++runs === 1) await change();
      // With a condition of its own, the call must find out which check has failed.
      tx.check("never", null).put("result", "");
    });
    if (runs > 1) conflicts.push(name);
  }
  expect(conflicts).toEqual(expected);
});

test("reads a range at the revision of the first read", async () => {
  const count = await app.transact(async (tx) => {
    await tx.has("a");
    await app.put("b", "");
    return tx.count();
  });
  expect(count).toBe(0);
});

test("a limit on a count admits no more than that", async () => {
  const callers = [clerk, cluster.clerk()].map((it) => it.namespace(`${tests}/`));
  const admit = (_: unknown, id: number) =>
    callers[id % 2]!.transact(async (tx) => {
      if ((await tx.count(range)) < 5) tx.put(`r/${id}`, "");
    });
  await Promise.all(Array.from({ length: 20 }, admit));
  expect(await app.count(range)).toBe(5);
});

test("reads match the result of committing the writes before them", async () => {
  // These keys lie on both sides of the reserved ones, and include the two that are special as the end of a range.
  const key = fc.constantFrom("", "\0", "\0\0", "!", "a", "a\0", "ab", "b", "c");
  const end = key.filter((it) => it !== "" && it !== "\0");
  const bounds = fc.record({ from: key, to: end }).filter(({ from, to }) => from <= to);
  const keyRange = fc.oneof(fc.record({ prefix: key }), bounds);
  const settings = fc.record(
    {
      limit: fc.integer({ min: 1, max: 4 }),
      reverse: fc.boolean(),
      keysOnly: fc.boolean(),
      after: key,
    },
    { requiredKeys: [] },
  );
  const write = fc.oneof(
    fc.tuple(
      fc.constant("put"),
      key,
      fc.constantFrom("1", "20"),
      fc.record({ keepTtl: fc.boolean() }),
    ),
    fc.tuple(fc.constant("add"), key, fc.integer({ min: -3, max: 3 })),
    fc.tuple(fc.constant("delete"), key),
    fc.tuple(fc.constant("deleteRange"), keyRange),
  );
  const store = closeAfterTest(await InProcessCluster.start(1)).clerk();
  const property = fc.asyncProperty(
    fc.array(key),
    fc.array(write, { maxLength: 6 }),
    fc.tuple(key, keyRange, settings),
    async (keys, writes, [one, part, options]) => {
      const setup = store.transaction().deleteRange({ prefix: "" });
      for (const it of keys) setup.put(it, "300", it < "b" ? { ttlMs: 3_600_000 } : {});
      await setup.commit();
      const read = async (from: Namespace | TransactionAttempt) => {
        const source = from as Namespace;
        const list = source.list(part, options).toArray();
        const listed = list.then((it) => it.map((entry) => [entry.key, entry.value, !entry.ttlMs]));
        return Promise.all([source.get(one), source.has(one), source.count(part), listed]);
      };
      const seen = await store.transact((tx) => {
        for (const [method, ...args] of writes) Reflect.apply(tx[method], tx, args);
        return read(tx);
      });
      expect(seen).toEqual(await read(store));
    },
  );
  await fc.assert(property, { numRuns: getSampleSize(400) });
});

test("a read doesn't see the writes that follow its call", async () => {
  await app.transaction().put("a", "1").commit();
  const seen = await app.transact(async (tx) => {
    tx.put("b", "1");
    const [list, reads] = [tx.list(), [tx.get("a"), tx.has("c"), tx.count(), tx.getMany(["b"])]];
    tx.deleteRange({ prefix: "" }).put("c", "2");
    return [...(await Promise.all(reads)), (await list.toArray()).map(({ key }) => key)];
  });
  expect(seen).toEqual(["1", false, 2, ["1"], ["a", "b"]]);
});

test("merges its writes into a list of several pages", async () => {
  const names = Array.from({ length: 300 }, (_, index) => `${100 + index}`);
  await Promise.all(names.map((name) => app.put(name, "x".repeat(20_000))));
  const keys = await app.transact(async (tx) => {
    for (const name of names) tx.delete(name).put(`${name}+`, "");
    return (await tx.list(undefined, { limit: 299 }).toArray()).map(({ key }) => key);
  });
  expect(keys).toEqual(names.slice(0, 299).map((name) => `${name}+`));
});

test("a written entry has a value of its own, and no revisions", async () => {
  const raw = app.withCodec(bytes);
  await raw.transact(async (tx) => {
    const [entry] = await tx.put("a", Buffer.alloc(100_000)).list().toArray();
    entry!.value.fill(1);
    expect({ ...entry }).toMatchObject({ key: "a" });
    for (const field of ["revision", "createRevision", "version"] as const)
      expect(() => entry![field]).toThrow("has no revision until the commit");
  });
  expect((await raw.get("a"))!.includes(1)).toBe(false);
});

test("a read after an add fails as the commit would", async () => {
  await app.put("a", "text");
  const error = await getFailure(app.transact((tx) => tx.add("a", 1).get("a")));
  expect(error.code).toBe("NOT_A_NUMBER");
});

test("a listed value keeps its unknown fields, also when it is written twice", async () => {
  const items = app.json("", z.object({ n: z.number() }));
  await app.put("a", '{"n":1,"note":"x"}');
  await items.transact(async (tx) => {
    for await (const { key, value } of tx.list()) tx.put(key, { ...value, n: value.n + 1 });
    const again = (await tx.get("a"))!;
    tx.put("a", { ...again, n: again.n + 1 });
  });
  expect(await app.get("a")).toBe('{"n":3,"note":"x"}');
});

test("a range of any size can be read, but a commit names the limit of its checks", async () => {
  for (const part of ["a", "b"]) {
    const steps = app.transaction();
    for (let index = 0; index < 4_500; index++) steps.put(`${part}${index}`, "");
    await steps.commit();
  }
  expect(await app.transact((tx) => tx.count())).toBe(9_000);
  const error = await getFailure(app.transact(async (tx) => tx.put("n", `${await tx.count()}`)));
  expect(error).toMatchObject({ code: "TOO_LARGE", mayHaveHappened: false });
  expect(error.message).toMatch(/8192.*limit to list.*counter/);
  await app.transact(async (tx) => {
    for await (const { key } of tx.list(undefined, { limit: 4_000 })) tx.delete(key);
  });
  expect(await app.count()).toBe(5_000);
});

test("a list can't be started after the function has returned", async () => {
  const list = await app.transact((tx) => tx.list());
  await expect(list.toArray()).rejects.toThrow("the transaction has ended");
});

test("a loop can't go on after the function has returned, although its entries have arrived", async () => {
  await app.transaction().put("a", "").put("b", "").commit();
  const { entries } = await app.transact(async (tx) => {
    const started = tx.list();
    await started.next();
    return { entries: started };
  });
  await expect(entries.next()).rejects.toThrow("the transaction has ended");
});

test("a loop that has been left yields no further entry", async () => {
  await app.transaction().put("a", "").put("b", "").commit();
  await app.transact(async (tx) => {
    const entries = tx.list();
    await take(entries, 1);
    expect(await entries.next()).toEqual({ value: undefined, done: true });
  });
});

test.each([
  [{}, ["a", "b", "bb", "c", "e"]],
  [{ limit: 2 }, ["a", "b"]],
  [{ reverse: true, limit: 4 }, ["e", "c", "bb", "b"]],
])("a loop with %o merges the writes, also if its steps overlap", async (settings, expected) => {
  for (const key of ["a", "b", "c", "d", "e"]) await app.put(key, "");
  await app.transact(async (tx) => {
    tx.put("bb", "").delete("d");
    const keys: string[] = [];
    for await (const { key } of tx.list(undefined, settings)) keys.push(key);
    expect(keys).toEqual(expected);
    const entries = tx.list(undefined, settings);
    await entries.next();
    const steps = await Promise.all(expected.map(() => entries.next()));
    expect(steps.map(({ value }) => value?.key)).toEqual([...expected.slice(1), undefined]);
  });
});

test("a stray read is noticed after a loop's step, while another read is in progress", async () => {
  await app.transaction().put("a", "").put("b", "").commit();
  const result = app.transact(async (tx) => {
    const entries = tx.list();
    await entries.next();
    const other = tx.get("other");
    await new Promise((resolve) => setImmediate(resolve));
    await entries.next();
    tx.put("stray", `${await app.get("stray")}`);
    await other;
  });
  await expect(result).rejects.toThrow("after reading it through the Clerk");
});
