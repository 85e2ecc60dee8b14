import { afterAll, beforeAll, beforeEach, describe, expect, it } from "vitest";
import { z } from "zod";
import type { Clerk, Namespace, TransactionAttempt } from "../../../clerk/index.js";
import { start } from "../../embed/instances.js";
import { addUser, startSecured } from "../../support/access.js";
import { eventually } from "../../support/eventually.js";
import { closeAfterTest } from "../../support/fixtures.js";
import { InProcessCluster } from "../../support/inProcessCluster.js";
import { tempDir } from "../../support/tempDir.js";
import { FakeCluster } from "../fakeCluster.js";
import { getFailure } from "../harness.js";
import { Transfers } from "./transfers.js";

describe("on a real node", () => {
  let cluster: InProcessCluster;
  let clerk: Clerk;
  let app: Namespace;
  let numbers: Namespace<number>;
  let tests = 0;
  beforeAll(async () => {
    cluster = await InProcessCluster.start(1);
    clerk = cluster.clerk();
  });
  afterAll(() => cluster.close());
  beforeEach(() => {
    app = clerk.namespace(`${++tests}/`);
    numbers = app.json<number>("n/");
  });
  const stored = async () =>
    Object.fromEntries((await app.list().toArray()).map(({ key, value }) => [key, value]));

  it("changes several namespaces in one revision, and returns the function's result", async () => {
    const [flags, byTag] = [app.json<{ tag: string }>("flag/"), app.namespace("tag/")];
    const save = (flag: { tag: string }) =>
      flags.transact(async (tx) => {
        const old = await tx.get("x");
        if (old) tx.in(byTag).delete(`${old.tag}/x`);
        tx.put("x", flag).in(byTag).put(`${flag.tag}/x`, "");
        return old?.tag;
      });
    expect([await save({ tag: "a" }), await save({ tag: "b" })]).toEqual([undefined, "a"]);
    expect(await stored()).toEqual({ "flag/x": '{"tag":"b"}', "tag/b/x": "" });
    expect(new Set((await app.list().toArray()).map(({ revision }) => revision)).size).toBe(1);
  });

  it("reads one revision, and runs again if a key has changed", async () => {
    await numbers.transaction().put("a", 1).put("b", 1).commit();
    const seen: unknown[] = [];
    await numbers.transact(async (tx) => {
      const a = await tx.get("a");
      if (seen.length === 0) await numbers.transaction().put("a", 2).put("b", 2).commit();
      seen.push([a, await tx.get("b")]);
      tx.add("runs", 1);
    });
    expect(seen).toEqual([
      [1, 1],
      [2, 2],
    ]);
    expect(await numbers.get("runs")).toBe(1);
  });

  it.each([
    ["returns", "stale"],
    ["throws", "not found"],
    ["writes", 7],
    ["has a condition", 7],
    ["has a condition and throws", 7],
  ])("if a missing key appears, and the function %s, the result is %s", async (end, expected) => {
    const call = numbers.transact(async (tx) => {
      const value = await tx.get("a");
      if (value !== undefined) return value;
      await numbers.put("a", 7);
      if (end.startsWith("has a condition")) tx.check("c", null);
      if (end.endsWith("throws")) throw new Error("not found");
      if (end === "writes") tx.put("b", 1);
      return "stale";
    });
    expect(await call.catch(({ message }) => message)).toBe(expected);
    expect(await stored()).toEqual({ "n/a": "7" });
  });

  it("sees an earlier write of its Clerk that is still pending, even in a later read", async () => {
    // The first write is sent alone, so the second is at least a round trip behind the first read.
    const writes = [app.put("filler", "x".repeat(1_000_000)), numbers.put("b", 1)];
    expect(await numbers.transact(async (tx) => (await tx.get("a"), tx.get("b")))).toBe(1);
    await Promise.all(writes);
  });

  it("sees an earlier write that settles between its reads, and runs once beside a later one", async () => {
    const writes = [app.put("filler", "x".repeat(1_000_000)), numbers.put("b", 1)];
    const readB = (between: () => unknown) =>
      numbers.transact(async (tx) => {
        await tx.get("a");
        await between();
        return tx.get("b");
      });
    expect(await readB(() => Promise.all(writes))).toBe(1);
    expect(await readB(() => numbers.put("b", 2))).toBe(1);
  });

  it("writes nothing if the function throws, and rejects with its error", async () => {
    const error = new Error("no");
    const call = numbers.transact(async (tx) => {
      tx.put("a", (await tx.get("a")) ?? 1);
      throw error;
    });
    await expect(call).rejects.toBe(error);
    expect(await stored()).toEqual({});
  });

  it.each<[string, (tx: TransactionAttempt<number>) => unknown]>([
    ["put", (tx) => tx.put("a", 1)],
    ["add", (tx) => tx.add("a", 1)],
    ["delete", (tx) => tx.in(app).delete("n/a")],
    ["deleteRange", (tx) => tx.deleteRange({ prefix: "" })],
  ])("rejects getEntry after a %s of its key", async (_name, write) => {
    const call = numbers.transact((tx) => (write(tx), tx.getEntry("a")));
    await expect(call).rejects.toThrow("has no revision until the commit");
    expect(await stored()).toEqual({});
  });

  it("rejects a step after the function has returned", async () => {
    const tx = await numbers.transact((attempt) => attempt.put("a", 1));
    expect(() => tx.put("b", 1)).toThrow("the transaction has ended");
    await expect(tx.get("b")).rejects.toThrow("the transaction has ended");
  });

  it("writes nothing if the function has not awaited a read", async () => {
    let late!: Promise<unknown>;
    const call = numbers.transact((tx) => {
      tx.put("a", 1);
      late = getFailure(tx.get("b").then(() => tx.put("b", 1)));
    });
    await expect(call).rejects.toThrow("await every read");
    await late;
    expect(await stored()).toEqual({});
  });

  it("does not call or blame the function if the signal is already aborted", async () => {
    const call = numbers.transact(() => expect.unreachable(), { signal: AbortSignal.abort() });
    const error = await getFailure(call);
    expect(error).toMatchObject({ code: "CANCELLED", mayHaveHappened: false });
    expect(error.message).not.toContain("function");
  });

  it("rejects a namespace of another Clerk", async () => {
    const call = numbers.transact((tx) => void tx.in(cluster.clerk()));
    await expect(call).rejects.toThrow("the same Clerk");
  });

  it("keeps, removes or replaces the TTL of a key that it has read, as the put says", async () => {
    const keys = ["kept", "cleared", "shortened", "recreated", "unread"];
    for (const key of keys) await numbers.put(key, 1, { ttlMs: 3_600_000 });
    await numbers.transact(async (tx) => {
      await tx.getMany(["kept", "cleared", "shortened", "recreated", "new"]);
      tx.put("kept", 2, { keepTtl: true }).put("unread", 2).put("new", 2);
      tx.put("cleared", 2, { keepTtl: false }).put("cleared", 3);
      tx.put("shortened", 2, { ttlMs: 1_000_000 }).delete("recreated").put("recreated", 2);
    });
    const entries = await Promise.all([...keys, "new"].map((key) => numbers.getEntry(key)));
    const ttls = entries.map((entry) => entry!.ttlMs && entry!.ttlMs > 1_000_000);
    expect(ttls).toEqual([true, undefined, false, undefined, undefined, undefined]);
  });

  it.each<[string, (tx: TransactionAttempt<number>, key: string) => unknown]>([
    ["get", (tx, key) => tx.get(key)],
    ["has", (tx, key) => tx.has(key)],
    ["list", (tx) => tx.list().toArray()],
    ["count", (tx) => tx.count()],
    [
      "a put that keeps it",
      async (tx, key) => tx.put(key, (await tx.get(key))!, { keepTtl: true }),
    ],
    ["its own TTL", (tx, key) => tx.delete(key).put(key, 1, { ttlMs: 9_000 }).get(key)],
  ])("requires a choice of expiry after %s", async (_name, read) => {
    await numbers.put("ttl", 1, { ttlMs: 3_600_000 });
    await numbers.put("leased", 1, { lease: await clerk.lease() });
    for (const key of ["ttl", "leased"]) {
      const call = numbers.transact(async (tx) => (await read(tx, key), tx.put(key, 2)));
      await expect(call).rejects.toThrow("{ keepTtl: false }");
    }
    expect(await stored()).toEqual({ "n/ttl": "1", "n/leased": "1" });
  });

  it("requires a choice of expiry from a put that overtakes the read of its key", async () => {
    await numbers.put("a", 1, { ttlMs: 3_600_000 });
    const call = numbers.transact((tx) => {
      const read = tx.get("a");
      tx.put("a", 2);
      return read;
    });
    await expect(call).rejects.toThrow("{ keepTtl: true }");
  });

  it("keeps a key's unknown fields in that key, and in no other", async () => {
    const schema = z.object({ name: z.string() });
    const [users, profiles] = [app.json("user/", schema), app.json("profile/", schema)];
    await app.put("user/1", '{"name":"Ada","secret":"s"}');
    await app.put("profile/1", '{"name":"Ada"}');
    await users.transact(async (tx) => {
      const user = { ...(await tx.get("1")), name: "Grace" };
      await tx.in(profiles).get("1");
      tx.put("1", user).in(profiles).put("1", user).put("2", user);
    });
    expect(await stored()).toEqual({
      "user/1": '{"name":"Grace","secret":"s"}',
      "profile/1": '{"name":"Grace"}',
      "profile/2": '{"name":"Grace"}',
    });
  });

  it("does not write back a rounded integer", async () => {
    await app.put("n/id", "1234567890123456789");
    const call = numbers.transact(async (tx) => void tx.put("id", (await tx.get("id"))!));
    await expect(call).rejects.toThrow("beyond 2^53");
  });

  it("does not run again if its own condition is false, but does after a conflict", async () => {
    const lock = await app.lock("x");
    let runs = 0;
    const increment = () =>
      numbers.transact(async (tx) => {
        const value = (await tx.holding(lock).get("a")) ?? 0;
        if (++runs === 1) await numbers.put("a", 10);
        tx.put("a", value + 1);
      });
    await increment();
    expect(runs).toBe(2);
    await lock.release();
    const error = await getFailure(increment());
    expect(error).toMatchObject({ code: "CHECK_FAILED", mayHaveHappened: false });
    expect([runs, await numbers.get("a")]).toEqual([3, 11]);
  });

  it("runs again if its revision is compacted, even if the function catches that error", async () => {
    await clerk.setRetention({ maxBytes: 1_000 });
    const { revision } = await numbers.put("b", 5);
    const seen: unknown[] = [];
    await numbers.transact(async (tx) => {
      await tx.get("a");
      await eventually("a compaction", async () => {
        if (seen.length > 0) return true;
        await clerk.put("filler", "x".repeat(100_000));
        return numbers.get("b", { revision }).then(() => false, Boolean);
      });
      seen.push(await tx.get("b").catch(({ code }) => code));
      tx.put("copy", Number(seen.at(-1)) || 0);
    });
    expect(seen).toEqual(["COMPACTED", 5]);
    expect(await numbers.get("copy")).toBe(5);
  });
});

it("reads one revision of an embedded node's empty store", async () => {
  const { clerk } = await start({ dataDir: tempDir() });
  const seen: unknown[] = [];
  await clerk.transact(async (tx) => {
    const a = await tx.get("a");
    if (seen.length === 0) await clerk.transaction().put("a", "1").put("b", "1").commit();
    seen.push(`${a} ${await tx.get("b")}`);
    tx.add("runs", 1);
  });
  expect([...seen, await clerk.get("runs")]).toEqual(["undefined undefined", "1 1", "1"]);
});

it("a read-only user can read its own keys, and nothing else", async () => {
  const cluster = closeAfterTest(await startSecured(1));
  await addUser(cluster, "ada", [{ prefix: Buffer.from("own/"), read: true }]);
  const [root, ada] = [cluster.clerkAs("root"), cluster.clerkAs("ada")];
  const result = await ada.transact(async (tx) => {
    const [a, b] = await Promise.all([tx.get("own/a"), tx.get("own/b")]);
    await root.put("own/a", "1");
    const both = await Promise.allSettled([tx.get("other"), tx.get("own/a")]);
    return [a, b, await tx.count({ prefix: "own/" }), ...both.map(({ status }) => status)];
  });
  expect(result).toEqual([undefined, undefined, 0, "rejected", "fulfilled"]);
  const denied = { code: "PERMISSION_DENIED", mayHaveHappened: false };
  await expect(ada.transact((tx) => tx.get("other"))).rejects.toMatchObject(denied);
  const write = ada.transact(async (tx) => tx.put("own/a", `${await tx.get("own/a")}0`));
  await expect(write).rejects.toMatchObject(denied);
});

describe("in virtual time", () => {
  let cluster: FakeCluster;
  beforeEach(() => void (cluster = new FakeCluster()));

  function connect(): Namespace<number> {
    const client = cluster.client();
    client.latencyMs = 1;
    return client.clerk.json<number>("");
  }

  async function countRuns(callers: readonly (readonly [Namespace<number>, string])[], times = 1) {
    let runs = 0;
    const call = async ([numbers, key]: (typeof callers)[number]) => {
      for (let i = 0; i < times; i++)
        await numbers.transact(async (tx) => {
          runs++;
          tx.put(key, ((await tx.get(key)) ?? 0) + 1);
        });
    };
    await cluster.wait(Promise.all(callers.map(call)));
    return runs;
  }

  it.each([1, 5, 50])("50 callers of one key on %i Clerks all finish", async (count) => {
    const clerks = Array.from({ length: count }, connect);
    await countRuns(
      Array.from({ length: 50 }, (_, at) => [clerks[at % count]!, "n"]),
      2,
    );
    expect(cluster.model.data).toEqual({ n: "100" });
  });

  it("the callers of one Clerk need at most two runs each", async () => {
    const numbers = connect();
    expect(
      await countRuns(
        Array.from({ length: 200 }, () => [numbers, "n"]),
        2,
      ),
    ).toBeLessThanOrEqual(2 * 400);
  });

  it("callers of different keys don't conflict", async () => {
    const numbers = connect();
    expect(await countRuns(Array.from({ length: 50 }, (_, at) => [numbers, `${at}`]))).toBe(50);
  });

  it("fails with CONFLICT if the key changes during every run", async () => {
    const numbers = connect();
    const work = async (tx: TransactionAttempt<number>) => {
      await tx.get("n");
      await numbers.add("n", 1);
      tx.put("result", 1);
    };
    const error = await getFailure(cluster.wait(numbers.transact(work, { timeoutMs: 1_000 })));
    expect(error).toMatchObject({ code: "CONFLICT", mayHaveHappened: false, key: "n" });
    expect(error.message).toContain("writes through the Clerk");
    expect(error.message).toContain("add, a guarded counter, a Feed or withLock");
    expect(cluster.model.data).not.toHaveProperty("result");
  });

  it("an update that times out because its function writes the key names that cause", async () => {
    const numbers = connect();
    const update = numbers.update("n", () => (void numbers.add("n", 1), 0), { timeoutMs: 1_000 });
    const error = await getFailure(cluster.wait(update));
    expect(error.code).toBe("TIMEOUT");
    expect(error.message).toContain("writes it through the Clerk");
    expect(error.message).toContain("add, a guarded counter, a Feed or withLock");
  });

  it("a function that hangs fails at the deadline, and gives up its turn", async () => {
    const numbers = connect();
    let runs = 0;
    const work = async (tx: TransactionAttempt<number>) => {
      tx.put("n", (await tx.get("n")) ?? 0);
      await (++runs === 1 ? numbers.put("n", 1) : new Promise(() => {}));
    };
    const error = await getFailure(cluster.wait(numbers.transact(work, { timeoutMs: 1_000 })));
    expect(error).toMatchObject({ code: "TIMEOUT", mayHaveHappened: false });
    expect(error.message).toContain("writes through the Clerk");
    expect(await countRuns([[numbers, "n"]])).toBe(1);
  });
});

it.each([1, 2, 3, 4])("transfers under faults are strictly serializable, seed %i", async (seed) => {
  const cluster = new FakeCluster({ 0: 1, 1: 2, 2: 3 }, 0, seed);
  const transfers = new Transfers(() => cluster.clock.random());
  const clerks = [1, 2, 3].map(() => cluster.clerk([1, 2, 3], { timeoutMs: 10_000 }));
  cluster.faults = { rate: 0.2, leaderChange: 0.02, expiry: 0.01 };
  const callers = [...clerks, ...clerks].map(async (clerk) => {
    for (let i = 0; i < 15; i++) await transfers.run(clerk);
  });
  await cluster.wait(Promise.all(callers));
  cluster.faults = null;
  await cluster.clock.advance(10_000);
  await cluster.wait(transfers.check(clerks[0]!));
  const outcomes = transfers.calls.map(({ outcome }) => outcome);
  expect(outcomes).toEqual(expect.arrayContaining(["transferred", "wrote nothing"]));
  expect(outcomes.includes("failed") || outcomes.includes("unknown")).toBe(true);
});
