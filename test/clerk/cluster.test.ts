import { afterAll, beforeAll, describe, expect, it, onTestFinished } from "vitest";
import type { Attempt, ServerNode } from "../../clerk/connection/serverNode.js";
import { type Clerk, type Namespace } from "../../clerk/index.js";
import { RaftServerRpcUtil } from "../../clerk/raftServerRpcUtil.js";
import { startTestCluster, type TestCluster } from "../../embed/testing/index.js";
import { Outcome } from "../../proto/keyValue.js";
import { MprpcChannel } from "../../rpc/index.js";
import { RpcStatus } from "../../rpc/status.js";
import { eventually } from "../support/eventually.js";
import { getFailure } from "./harness.js";

/** Tests the Clerk against real nodes. */

let cluster: TestCluster;
let clerk: Clerk;
beforeAll(async () => {
  cluster = await startTestCluster();
  clerk = cluster.clerk();
});
afterAll(() => cluster.close());

const keysOf = async (store: Namespace): Promise<string[]> =>
  (await store.list().toArray()).map(({ key }) => key);

it("writes, reads and deletes keys with their revisions", async () => {
  const store = clerk.namespace("basics/");
  const { revision } = await store.put("a", "1");
  await store.append("a", "2");
  expect(await store.add("n", 40)).toBe(40);
  expect(await store.add("n", 2)).toBe(42);
  expect(await store.getEntry("a")).toMatchObject({
    value: "12",
    createRevision: revision,
    revision: revision + 1,
    version: 2,
  });
  expect(await store.get("a", { revision })).toBe("1");
  expect(await store.count()).toBe(2);
  expect(await store.deleteRange({ from: "b" })).toEqual({ revision: revision + 4, count: 1 });
  expect(await keysOf(store)).toEqual(["a"]);
});

it("reports the deleted count when the deletion fills the history during concurrent writes", async () => {
  await using single = await startTestCluster({ nodes: 1 });
  const own = single.clerk();
  const store = own.namespace("large/");
  const value = Buffer.alloc(6_000);
  for (let begin = 0; begin < 5_000; begin += 500) {
    const steps = store.transaction();
    for (let i = begin; i < begin + 500; i++) steps.put(`${i}`, value);
    await steps.commit();
  }
  const deletion = store.deleteRange({ prefix: "" });
  await Promise.all(Array.from({ length: 10 }, (_, i) => own.put(`other/${i}`, "")));
  expect((await deletion).count).toBe(5_000);
});

it("reads more keys and bytes with getMany than fit in one request or reply", async () => {
  const store = clerk.namespace("many/");
  const sizes: Record<string, number> = { a: 600_000, b: 300_000, c: 1, d: 0 };
  for (const [key, size] of Object.entries(sizes))
    expect(await store.putIfAbsent(key, Buffer.alloc(size))).toBe(true);
  const keys = ["x", "a", "b", "c", "b", "x", "a", "d", ...Array<string>(1_100).fill("c")];
  const values = await store.getMany(keys);
  expect(values.map((value) => value?.length)).toEqual(keys.map((key) => sizes[key]));
});

it("executes transactions", async () => {
  const store = clerk.json<{ seats: number }>("transactions/");
  await store.put("flight", { seats: 1 });
  const entry = await store.getEntry("flight");
  const peerDirectory = (name: string) =>
    store
      .transaction()
      .check("flight", entry!.revision)
      .put("flight", { seats: 0 })
      .put(name, { seats: 1 })
      .readRange({ prefix: "" })
      .otherwise((steps) => steps.read("flight"))
      .commit();
  const results = await Promise.all([peerDirectory("ada"), peerDirectory("grace")]);
  const [winner, ...others] = results.filter(({ ok }) => ok);
  expect(others).toEqual([]);
  expect(winner!.reads[0]).toMatchObject([{ value: { seats: 1 } }, { value: { seats: 0 } }]);
  const loser = results.find(({ ok }) => !ok);
  expect(loser!.reads[0]).toMatchObject({ key: "flight", value: { seats: 0 } });
});

describe("reads that span multiple replies", () => {
  const value = Buffer.alloc(400_000, "v");
  const keys = ["a", "b", "c", "d", "e", "f"];
  const filled = async (name: string): Promise<Namespace> => {
    const store = clerk.namespace(`${name}/`);
    for (const key of keys) await store.put(key, value);
    return store;
  };

  it("see a single revision", async () => {
    const store = await filled("pages/");
    const seen: string[] = [];
    for await (const entry of store.list({ prefix: "" }, { reverse: true })) {
      seen.push(entry.key);
      expect(entry.value === value.toString()).toBe(true);
      await store.deleteRange({ prefix: "" });
    }
    expect(seen).toEqual(keys.toReversed());
  });

  it("are also complete inside a transaction", async () => {
    const store = await filled("results/");
    const result = await store
      .transaction()
      .readRange({ to: "f" })
      .read("f")
      .put("f", "new")
      .read("f")
      .readRange({ from: "b" }, { limit: 1 })
      .commit();
    const [all, before, after, second] = result.reads;
    expect(all!.map(({ key }) => key)).toEqual(keys.slice(0, -1));
    expect(before!.value === value.toString()).toBe(true);
    expect(after!.value).toBe("new");
    expect(second!.map(({ key }) => key)).toEqual(["b"]);
  });
});

it("deletes keys when their TTL or lease expires", async () => {
  const store = clerk.namespace("ttl/");
  const lease = await store.lease({ ttlMs: 60_000 });
  await store.put("short", "1", { ttlMs: 200 });
  await store.put("kept", "1", { ttlMs: 60_000 });
  await store.put("leased", "1", { lease });
  expect((await store.getEntry("kept"))!.ttlMs).toBeGreaterThan(1_000);
  expect((await store.getEntry("leased"))!.lease).toEqual(Buffer.from(lease.id));
  await eventually("the key to expire", async () => (await store.get("short")) === undefined);
  await lease.revoke();
  expect(await keysOf(store)).toEqual(["kept"]);
  await store.put("kept", "2", { keepTtl: true });
  expect((await store.getEntry("kept"))!.ttlMs).toBeGreaterThan(1_000);
  await store.put("kept", "3");
  expect((await store.getEntry("kept"))!.ttlMs).toBeUndefined();
  expect(await store.touch("kept", 60_000)).toBe(true);
  expect((await store.getEntry("kept"))!.ttlMs).toBeGreaterThan(1_000);
  expect(await store.touch("missing", 60_000)).toBe(false);
  expect(await store.get("missing")).toBeUndefined();
});

it("applies each write once when the leader fails between the commit and the response", async () => {
  const count = 200;
  let isDropping = true;
  /** IDs of successful writes, split by whether the response was dropped or delivered. */
  const [dropped, delivered] = [new Set<unknown>(), new Set<unknown>()];
  class LossyNode extends RaftServerRpcUtil {
    override writeBatch(
      ...[request, timeoutMs, done]: Parameters<ServerNode["writeBatch"]>
    ): Attempt {
      return super.writeBatch(request, timeoutMs, (reply, failure) => {
        if (reply?.outcome !== Outcome.ok) return done(reply, failure);
        for (const { requestId } of request.writes!)
          (isDropping ? dropped : delivered).add(requestId);
        if (!isDropping) return done(reply, failure);
        // Like a real attempt whose response is lost, this one times out.
        const timeout = { status: RpcStatus.DEADLINE_EXCEEDED, text: "no response", sent: true };
        return void setTimeout(() => done(null, timeout), timeoutMs);
      });
    }
  }
  const store = cluster
    .clerk({
      connect: (node) => new LossyNode(`${node.host}:${node.port}`, new MprpcChannel(node)),
    })
    .namespace("faults/");
  const adds = Array.from({ length: count }, () => store.add("n", 1));
  await eventually("all writes to be committed", async () => dropped.size === count);
  const oldLeader = await cluster.leader();
  cluster.cutOff(oldLeader);
  onTestFinished(() => cluster.reconnect());
  isDropping = false;
  adds.push(...Array.from({ length: count }, () => store.add("n", 1)));
  const sums = await Promise.all(adds);
  expect(await cluster.leader()).not.toBe(oldLeader);
  expect([...dropped].filter((id) => delivered.has(id))).toHaveLength(count);
  expect(sums).toEqual(sums.map((_, index) => index + 1));
});

it.each<[string, string, (store: Namespace) => Promise<unknown>]>([
  ["INVALID_ARGUMENT", "maxKeyBytes", (store) => store.put("k".repeat(70_000), "1")],
  ["NOT_A_NUMBER", "add", (store) => store.add("text", 1)],
  ["LEASE_NOT_FOUND", "put", (store) => store.put("a", "1", { lease: Uint8Array.of(1) })],
  ["FUTURE_REVISION", "get", (store) => store.get("a", { revision: 1_000_000 })],
])("fails with %s and a reason: %s", async (code, why, call) => {
  const store = clerk.namespace("errors/");
  await store.put("text", "x");
  const failure = await getFailure(call(store));
  expect(failure).toMatchObject({ code, mayHaveHappened: false });
  expect(failure.message).toContain(why);
  expect(await keysOf(store)).toEqual(["text"]);
});

describe("a watch", () => {
  it("delivers every event exactly once across node failures", async () => {
    const store = clerk.namespace("watched/");
    const events = store.watchRange({ prefix: "" }, { previous: true });
    const seen = (async (): Promise<string[]> => {
      const values: string[] = [];
      for await (const event of events) {
        if (event.type !== "put") break;
        values.push(`${event.previous?.value.toString() ?? ""}>${event.value}`);
      }
      return values;
    })();
    const expected: string[] = [];
    for (let value = 1; value <= 60; value++) {
      if (value % 20 === 1) await cluster.stop(value % 3);
      if (value % 20 === 11) await cluster.start((value - 10) % 3);
      expected.push(`${value === 1 ? "" : value - 1}>${await store.add("n", 1)}`);
    }
    await store.delete("n");
    expect(await seen).toEqual(expected);
  });

  it("can start with the existing keys", async () => {
    const store = clerk.namespace("state/");
    const { revision } = await store.put("a", "1");
    for await (const event of store.watch("a", { initial: true })) {
      expect(event).toMatchObject({ type: "reset", entries: [{ key: "a", revision }] });
      break;
    }
  });

  it("starts regardless of how many other watches and lock waiters the Clerk has", async () => {
    const store = cluster.clerk({ rpc: { maxStreams: 1 } }).namespace("many/");
    const holder = await clerk.namespace("many/").lock("held");
    const waiting = Array.from({ length: 4 }, () => store.lock("held"));
    const watches = Array.from({ length: 4 }, () => store.watch("a", { initial: true }));
    for (const watch of watches)
      expect(await watch.next()).toMatchObject({ value: { type: "reset" } });
    await store.put("a", "1");
    for (const watch of watches) {
      expect(await watch.next()).toMatchObject({ value: { type: "put", key: "a" } });
    }
    await holder.release();
    for (const lock of waiting) await (await lock).release();
  });
});
