import { expect, test } from "vitest";
import { recentBytesPerWatcher } from "../../../kvserver/watch/watchGroup.js";
import { stalledAfterMs } from "../../../kvserver/watch/watchHub.js";
import { Outcome, prefixRange } from "../../../proto/keyValue.js";
import { RpcStatus } from "../../../rpc/api/status.js";
import { countCompares } from "../../support/countCompares.js";
import { bytes, historyId, keyRange, WatchClient, WatchedNode } from "./watchedNode.js";

function watching(node: WatchedNode, request: Parameters<WatchedNode["watch"]>[1]): WatchClient {
  const client = new WatchClient();
  node.watch(client, request);
  return client;
}

const everything = [prefixRange(bytes(""))];

test("a watch reports the changes in its ranges in revision order", () => {
  const node = new WatchedNode();
  const key = watching(node, { ranges: [keyRange("a/1")] });
  const prefix = watching(node, { ranges: [prefixRange(bytes("a/"))], previous: true });
  const range = watching(node, { ranges: [{ key: bytes("a/2"), end: bytes("b/2") }] });
  node.write({ "a/1": "x", "a/2": "y" });
  node.write({ "b/1": "z", "a/1": null });
  node.run();
  node.write({ "a/2": "yy" });
  node.run();
  expect(key.events).toEqual(["2 a/1=x", "3 a/1"]);
  expect(prefix.events).toEqual(["2 a/1=x", "2 a/2=y", "3 a/1<x", "4 a/2=yy<y"]);
  expect(range.events).toEqual(["2 a/2=y", "3 b/1=z", "4 a/2=yy"]);
});

test("a duplicate range reports a change once", () => {
  const node = new WatchedNode();
  const client = watching(node, { ranges: [keyRange("a"), keyRange("a"), ...everything] });
  node.write({ a: "x" });
  node.run();
  expect(client.events).toEqual(["2 a=x"]);
});

test("a watch can start from a past revision", () => {
  const node = new WatchedNode();
  for (let i = 2; i < 6; i++) node.write({ key: `${i}` });
  const client = watching(node, { ranges: everything, from: 4 });
  node.run();
  node.write({ key: "6" });
  node.run();
  expect(client.events).toEqual(["4 key=4", "5 key=5", "6 key=6"]);
  expect(client.replies[0]).toMatchObject({ revision: 3, history: historyId });
});

test("a watch on many keys does not compare each key with every past change", () => {
  const node = new WatchedNode();
  for (let i = 0; i < 2000; i++) node.write({ [`key${i}`]: "x" });
  const compares = countCompares();
  const ranges = Array.from({ length: 1000 }, (_, i) => keyRange(`key${2 * i}`));
  const client = watching(node, { ranges, from: 2 });
  node.run();
  expect(client.events).toHaveLength(1000);
  expect(compares()).toBeLessThan(10_000);
});

test("watches that fail over together don't each scan the whole history", () => {
  const node = new WatchedNode();
  for (let i = 0; i < 3000; i++) node.write({ [`key${i % 100}`]: "x" });
  const { data } = node;
  const changes = data.changes.bind(data);
  let changeCount = 0;
  data.changes = (revision) => {
    const cursor = changes(revision);
    return { next: () => (changeCount++, cursor.next()) };
  };
  const clients = Array.from({ length: 50 }, (_, i) =>
    watching(node, { ranges: [keyRange(`key${i}`)], from: 2 }),
  );
  node.run();
  for (const { events } of clients) expect(events).toHaveLength(30);
  expect(changeCount).toBeLessThan(3_100);
  node.write({ key7: "new" });
  node.run();
  expect(clients[7]!.events.at(-1)).toBe("3002 key7=new");
});

test("a watch is notified when its start revision is compacted", () => {
  const node = new WatchedNode({ maxHistoryBytes: 200 });
  for (let i = 2; i < 12; i++) node.write({ key: `${i}` });
  const client = watching(node, { ranges: everything, from: 3 });
  expect(client.replies).toMatchObject([
    { outcome: Outcome.compacted, revision: node.data.floor + 1 },
  ]);
  expect(client.ended).toBe(true);
});

/** Returns the size of the events that the hub buffers for the first watcher's ranges. */
function keptBytes({ hub, data }: WatchedNode): number {
  const group = hub.watchers[0]!.group!;
  for (let reached = 0; reached < data.revision; reached++) {
    const reply = group.recent(reached, data.revision);
    if (reply !== null) return reply.events.reduce((sum, { length }) => sum + length, 0);
  }
  return 0;
}

test("a stalled watcher uses bounded memory and does not block other watchers", () => {
  const node = new WatchedNode({ maxHistoryBytes: 20_000 });
  const slow = watching(node, { ranges: everything });
  const fast = watching(node, { ranges: everything });
  slow.open = false;
  const written: string[] = [];
  for (let revision = 2; revision < 200; revision++) {
    const value = `${revision}`.padEnd(1_000, ".");
    node.write({ key: value });
    node.run();
    written.push(`${revision} key=${value}`);
    expect(fast.replies.at(-1)!.revision).toBe(revision);
    expect(keptBytes(node)).toBeGreaterThan(0);
    expect(keptBytes(node)).toBeLessThanOrEqual(2 * recentBytesPerWatcher);
  }
  expect(fast.events).toEqual(written);
  // The slow watcher did not block history compaction either.
  slow.open = true;
  node.run();
  expect(slow.events).toEqual([]);
  expect(slow.isGone).toBe(true);
});

test("a watch with a different history id is reset", () => {
  const node = new WatchedNode();
  const client = watching(node, { ranges: everything, from: 100, history: bytes("history 0") });
  expect(client.isGone).toBe(true);
});

test("a watch from the current revision ignores entries that a node replays after a restart", () => {
  const node = new WatchedNode({ maxHistoryBytes: 200 });
  node.hasCaughtUp = false;
  const [now, past] = [0, 2].map((from) => watching(node, { ranges: everything, from }));
  node.write({ key: "old" });
  node.run();
  expect(past!.events).toEqual(["2 key=old"]);
  for (let i = 3; i < 12; i++) node.write({ key: `${i}` });
  node.caughtUp();
  node.run();
  node.write({ key: "new" });
  node.run();
  expect(now!.events).toEqual(["12 key=new"]);
});

test("a watch from a future revision waits a bounded time for the node to catch up", () => {
  const node = new WatchedNode();
  const near = watching(node, { ranges: everything, from: 4 });
  const far = watching(node, { ranges: everything, from: 10 });
  for (let i = 2; i < 5; i++) node.write({ key: `${i}` });
  node.run(5_000);
  expect(near.events).toEqual(["4 key=4"]);
  expect(far.replies).toMatchObject([{ outcome: Outcome.futureRevision, revision: 4 }]);
  expect([near.ended, far.ended]).toEqual([false, true]);
});

test("a watch waits a bounded time for the cluster version to be raised", () => {
  const node = new WatchedNode({ version: 1 });
  const responses = (["leader", "follower"] as const).map((role) => {
    node.role = role;
    const client = watching(node, { ranges: everything });
    node.run(3_000);
    return client.controller.status;
  });
  // A follower may merely be lagging behind the version upgrade.
  expect(responses).toEqual([RpcStatus.FAILED_PRECONDITION, RpcStatus.UNAVAILABLE]);
  const client = watching(node, { ranges: everything });
  node.raiseVersion();
  node.run();
  expect(client.replies).toMatchObject([{ outcome: Outcome.ok, revision: 1 }]);
});

test("an idle watch gets a progress notification every few seconds", () => {
  const node = new WatchedNode();
  const client = watching(node, { ranges: [keyRange("a")] });
  node.write({ b: "x" });
  node.run(12_000);
  expect(client.replies.map(({ revision }) => revision)).toEqual([1, 2, 2]);
});

test("a node that has lost its leader closes its watches", () => {
  const node = new WatchedNode();
  const client = watching(node, { ranges: everything });
  node.run(10_000);
  node.hasLeader = false;
  node.run(5_000);
  expect(client.controller.status).toBe(RpcStatus.UNAVAILABLE);
  const next = watching(node, { ranges: everything });
  node.run(5_000);
  expect(next.controller.status).toBe(RpcStatus.UNAVAILABLE);
  expect(node.clock.pending).toBe(0);
});

test("a stopping node closes its watches and rejects new ones", () => {
  const node = new WatchedNode();
  const clients = [0, 20].map((from) => watching(node, { ranges: everything, from }));
  node.hub.stop();
  clients.push(watching(node, { ranges: everything }));
  for (const { controller } of clients) expect(controller.status).toBe(RpcStatus.UNAVAILABLE);
  expect(node.clock.pending).toBe(0);
});

test("a snapshot without history resets the watches", () => {
  const node = new WatchedNode({ maxHistoryBytes: 200 });
  const client = watching(node, { ranges: everything });
  node.installSnapshot(
    () => node.run(100),
    () => {
      for (let i = 2; i < 12; i++) node.write({ key: `${i}` });
    },
  );
  node.run();
  expect(client.isGone).toBe(true);
});

test("a watch resumes from a snapshot's history, with or without undelivered events", () => {
  const node = new WatchedNode();
  const clients = [true, false].map((open) => {
    const client = watching(node, { ranges: everything });
    client.open = open;
    return client;
  });
  node.write({ key: "2" });
  node.run();
  node.installSnapshot(
    () => node.run(100),
    () => node.write({ key: "3" }),
  );
  node.run();
  for (const client of clients) {
    client.open = true;
    node.run();
    expect(client.events).toEqual(["2 key=2", "3 key=3"]);
  }
});

test("a watcher counts as stalled only while events wait for its client", () => {
  const node = new WatchedNode();
  const [stalled, idle] = ["a", "b", "a"].map((key) => watching(node, { ranges: [keyRange(key)] }));
  stalled!.open = idle!.open = false;
  node.write({ a: "1" });
  node.run(stalledAfterMs / 2);
  expect(node.hub.stalledWatchers).toEqual([]);
  node.run(stalledAfterMs);
  expect(node.hub.stalledWatchers).toHaveLength(1);
  expect(node.hub.stalledWatchers[0]!.controller).toBe(stalled!.controller);
  stalled!.open = true;
  node.run();
  expect(node.hub.stalledWatchers).toEqual([]);
});
