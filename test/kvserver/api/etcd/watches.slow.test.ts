import { expect, test } from "vitest";
import {
  KVDescriptor,
  MaintenanceDescriptor,
  WatchDescriptor,
} from "../../../../kvserver/api/etcd/gen/services.js";
import { eventually } from "../../../support/eventually.js";
import { quickElections } from "../../../support/inProcessCluster.js";
import type { Caller, Stream } from "./caller.js";
import { shareEtcdPorts } from "./etcdPorts.js";

const ports = shareEtcdPorts(3, quickElections);

const key = Buffer.from("key");

async function put(caller: Caller, value: string): Promise<number> {
  const outcome = await caller.call(KVDescriptor, "Put", { key, value: Buffer.from(value) });
  return (outcome as { reply: { header: { revision: number } } }).reply.header.revision;
}

/** Collects the values that a watch reports, up to `last`. */
async function valuesUpTo(last: string, watch: Stream): Promise<string[]> {
  const values: string[] = [];
  while (values.at(-1) !== last) {
    const { events = [] } = (await watch.next()) as { events?: { kv: { value: string } }[] };
    values.push(...events.map(({ kv }) => kv.value));
  }
  return values;
}

test("a watch from revision 1 receives the entire history of a new store", async () => {
  const [caller] = ports.callers as [Caller];
  await put(caller, "first");
  await put(caller, "second");
  const watch = caller.stream(WatchDescriptor, "Watch");
  watch.send({ create_request: { key, start_revision: 1n } });
  expect(await watch.next()).toMatchObject({ created: true });
  expect(await valuesUpTo("second", watch)).toEqual(["first", "second"]);
  // After a compaction, the same watch fails.
  await caller.call(KVDescriptor, "Compact", { revision: 3n });
  watch.send({ create_request: { key, start_revision: 1n } });
  expect(await watch.next()).toMatchObject({ created: true });
  expect(await watch.next()).toMatchObject({ canceled: true, compact_revision: 3 });
  watch.end();
});

test("a watch that starts while its node has no leader misses no events", async () => {
  const { cluster } = ports;
  const leader = await cluster.leader();
  const [alone, other] = [ports.callers[(leader + 1) % 3]!, ports.callers[leader]!];
  const revision = await put(alone, "old");
  cluster.cutOff((leader + 1) % 3);
  const status = (): Promise<unknown> => alone.call(MaintenanceDescriptor, "Status", {});
  await eventually("the node to lose its leader", async () => {
    const { reply } = (await status()) as { reply: object };
    return !("leader" in reply);
  });
  await put(other, "new");
  // This is how a client resumes after failing over from another node.
  const watch = alone.stream(WatchDescriptor, "Watch");
  watch.send({ create_request: { key, start_revision: BigInt(revision + 1) } });
  expect(await watch.next()).toMatchObject({ created: true, header: { revision } });
  const fromNow = alone.stream(WatchDescriptor, "Watch");
  fromNow.send({ create_request: { key } });
  expect(await fromNow.next()).toMatchObject({ created: true, header: { revision } });
  cluster.reconnect();
  await put(alone, "last");
  for (const each of [watch, fromNow]) {
    expect(await valuesUpTo("last", each)).toEqual(["new", "last"]);
    each.end();
  }
});

test("the events of a large revision are split across responses only with `fragment`", async () => {
  const [caller] = ports.callers as [Caller];
  const keys = ["large/1", "large/2", "large/3"];
  const range = { key: Buffer.from("large/"), range_end: Buffer.from("large0") };
  const [divided, whole] = [true, false].map((fragment) => {
    const watch = caller.stream(WatchDescriptor, "Watch");
    watch.send({ create_request: { ...range, fragment } });
    watch.end();
    return watch;
  }) as [Stream, Stream];
  for (const watch of [divided, whole]) expect(await watch.next()).toMatchObject({ created: true });
  const value = Buffer.alloc(600_000);
  const success = keys.map((each) => ({ request_put: { key: Buffer.from(each), value } }));
  await caller.call(KVDescriptor, "Txn", { success });
  expect(await nextKeys(whole)).toEqual({ keys, fragment: false });
  expect(await nextKeys(divided)).toEqual({ keys: keys.slice(0, 2), fragment: true });
  expect(await nextKeys(divided)).toEqual({ keys: keys.slice(2), fragment: false });
});

test("a watch with `prev_kv` receives a deletion that is larger than the history", async () => {
  const [caller] = ports.callers as [Caller];
  const keys = Array.from({ length: 30 }, (_, n) => `huge/${10 + n}`);
  const value = Buffer.alloc(1024 * 1024, "v");
  for (const each of keys)
    await caller.call(KVDescriptor, "Put", { key: Buffer.from(each), value });
  const range = { key: Buffer.from("huge/"), range_end: Buffer.from("huge0") };
  const watch = caller.stream(WatchDescriptor, "Watch");
  watch.send({ create_request: { ...range, prev_kv: true, fragment: true } });
  expect(await watch.next()).toMatchObject({ created: true });
  await Promise.all([caller.call(KVDescriptor, "DeleteRange", range), put(caller, "next")]);
  await put(caller, "later");
  for (const each of keys)
    expect(await nextKeys(watch)).toEqual({ keys: [each], fragment: each !== keys.at(-1) });
  watch.end();
});

/** Returns the keys in the next watch response and its `fragment` flag. */
async function nextKeys(watch: Stream): Promise<{ keys: string[]; fragment: boolean }> {
  const { events, fragment = false } = (await watch.next()) as {
    events: { kv: { key: string } }[];
    fragment?: boolean;
  };
  return { keys: events.map(({ kv }) => kv.key), fragment };
}
