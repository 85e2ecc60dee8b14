import { PassThrough } from "node:stream";
import { expect, test } from "vitest";
import type { etcdserverpb } from "../../../../kvserver/api/etcd/gen/messages.js";
import {
  WatchMethods,
  WatchRequestCodec,
  WatchResponseCodec,
} from "../../../../kvserver/api/etcd/gen/services.js";
import { WatchStream, type WatchBackend } from "../../../../kvserver/api/etcd/watchService.js";
import { wrapMethod } from "../../../../kvserver/api/etcd/wrapService.js";
import { MprpcController } from "../../../../rpc/mprpcController.js";
import { encode } from "../../../support/encoding.js";
import { expectCollected } from "../../../support/memory.js";
import { WatchedNode } from "../../watch/watchedNode.js";
import { comparable } from "./caller.js";

const codec = wrapMethod(WatchMethods.Watch).response;

/** An etcd watch stream on a node without Raft. */
class Client {
  readonly node: WatchedNode;
  ready = true;
  readonly #requests = new PassThrough({ objectMode: true });
  readonly #received: unknown[] = [];
  readonly #stream: WatchStream;

  constructor(node = new WatchedNode()) {
    this.node = node;
    const backend: WatchBackend = {
      header: (at?: number) => ({ revision: BigInt(at ?? node.data.revision) }),
      writeHeader: (writer, at) =>
        WatchResponseCodec.encode({ header: { revision: BigInt(at) } }, writer),
      store: {
        watch: (request, controller, options) => node.open(request, controller, options),
        requestWatchProgress: (watches, report) => node.hub.requestProgress(watches, report),
      },
    };
    const controller = new MprpcController();
    this.#stream = new WatchStream(backend, controller, this.#requests);
    this.#stream.start(this);
  }

  async request(request: etcdserverpb.WatchRequest.$Properties): Promise<void> {
    this.#requests.write(WatchRequestCodec.decode(encode(WatchRequestCodec, request)));
    await new Promise((resolve) => setImmediate(resolve));
  }

  /** Ends any backpressure, and returns the responses that arrive within `ms`. */
  read(ms = 0): unknown[] {
    this.ready = true;
    this.#stream.onReady();
    this.node.run(ms);
    return this.#received.splice(0);
  }

  send(response: unknown): void {
    if (!this.ready) throw new Error("response sent under backpressure");
    this.node.spend(0.01);
    this.#received.push(comparable(codec.decode(encode(codec, response))));
  }

  end(): void {}

  close(): void {
    this.#requests.end();
    this.#stream.onStopped();
  }
}

const key = Buffer.from("key");
const created = (revision: number) => ({ header: { revision }, created: true });
const progress = (revision: number) => ({ header: { revision }, watch_id: -1 });

test("a slow client gets its progress notification as soon as it resumes reading", async () => {
  const client = new Client();
  client.ready = false;
  await client.request({ create_request: { key } });
  await client.request({ progress_request: {} });
  client.node.run();
  expect(client.read()).toEqual([created(1), progress(1)]);
});

test("a node that is loading does not retain the closed streams that have asked for progress", async () => {
  const node = new WatchedNode();
  const finish = node.beginSnapshot();
  const clients: WeakRef<Client>[] = [];
  for (let i = 0; i < 20; i++) {
    const client = new Client(node);
    await client.request({ progress_request: {} });
    client.close();
    clients.push(new WeakRef(client));
  }
  await expectCollected(clients, 4);
  finish(() => {});
});

test("a progress response follows the events that it covers", async () => {
  const client = new Client();
  await client.request({ create_request: { key } });
  client.ready = false;
  client.node.write({ key: "v".repeat(10_000) });
  await client.request({ progress_request: {} });
  client.node.run(3_000);
  expect(client.read()).toMatchObject([created(1), { events: [{}] }, progress(2)]);
});

test("the events of a few watches are not held back, so that lock handoffs stay fast", async () => {
  const few = new Client();
  for (let i = 0; i < 31; i++) await few.request({ create_request: { key } });
  few.read();
  for (const value of ["2", "3", "4"]) {
    few.node.write({ key: value });
    expect(few.read()).toHaveLength(31);
  }
});

test("the events of many watches are held back for batching", async () => {
  const many = new Client();
  for (let i = 0; i < 200; i++) await many.request({ create_request: { key } });
  many.node.write({ key: "2" });
  expect(many.read()).toHaveLength(400);
  for (const value of ["3", "4"]) {
    many.node.write({ key: value });
    expect(many.read()).toEqual([]);
  }
  await many.request({ progress_request: {} });
  const batches = Array.from({ length: 200 }, () => ({ events: [{}, {}] }));
  expect(many.read(100)).toMatchObject([...batches, progress(4)]);
});

test("a slow client is notified that its start revision is compacted", async () => {
  const client = new Client();
  for (const value of ["2", "3", "4"]) client.node.write({ key: value });
  client.node.data.compact(4);
  client.ready = false;
  await client.request({ create_request: { key, start_revision: 2n } });
  await client.request({ progress_request: {} });
  const canceled = { header: {}, canceled: true, compact_revision: 4 };
  expect(client.read()).toEqual([created(4), canceled, progress(4)]);
});

test("a watch from a negative revision is rejected as compacted", async () => {
  const client = new Client();
  await client.request({ create_request: { key, start_revision: -1n } });
  const cancel_reason = "etcdserver: mvcc: required revision has been compacted";
  expect(client.read()).toEqual([{ ...created(1), watch_id: -1, canceled: true, cancel_reason }]);
});

test.each([
  { progress_notify: true, notices: [{ header: { revision: 2 }, watch_id: 7 }] },
  { progress_notify: false, notices: [] },
])(
  "an idle watch gets progress notifications only on request: progress_notify $progress_notify",
  async ({ progress_notify, notices }) => {
    const client = new Client();
    await client.request({ create_request: { key, watch_id: 7n, progress_notify } });
    client.node.write({ other: "x" });
    expect(client.read(6_000)).toEqual([{ ...created(1), watch_id: 7 }, ...notices]);
  },
);

test("a watch from a future revision gets no progress from which it would resume too early", async () => {
  const client = new Client();
  await client.request({ create_request: { key, start_revision: 4n, progress_notify: true } });
  await client.request({ progress_request: {} });
  client.node.write({ key: "2" });
  expect(client.read(12_000)).toEqual([created(1)]);
  client.node.write({ key: "3" });
  expect(client.read()).toEqual([progress(3)]);
});

test("a watch that is created without a leader, while a snapshot is loading, misses no events", async () => {
  const client = new Client();
  const { node } = client;
  node.hasLeader = false;
  const finish = node.beginSnapshot();
  await client.request({ create_request: { key, start_revision: 3n } });
  expect(client.read(5_000)).toEqual([]);
  finish(() => node.write({ key: "2" }));
  expect(client.read(5_000)).toEqual([created(2)]);
  node.write({ key: "3" });
  expect(client.read()).toMatchObject([{ events: [{ kv: { value: "3" } }] }]);
});

test("the fragments of a revision are not interleaved with other responses", async () => {
  const client = new Client();
  const create_request = { key, range_end: Buffer.from("kez"), fragment: true };
  for (let i = 0; i < 2; i++) await client.request({ create_request });
  client.read();
  const value = "v".repeat(1_000_000);
  client.node.write({ key1: value, key2: value });
  const responses = client.read() as { watch_id?: number; fragment?: boolean }[];
  expect(responses.map(({ watch_id = 0, fragment = false }) => [watch_id, fragment])).toEqual([
    [0, true],
    [0, false],
    [1, true],
    [1, false],
  ]);
});
