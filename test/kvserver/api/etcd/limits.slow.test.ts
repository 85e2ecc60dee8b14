/** These tests check that an etcd client cannot make a node's memory grow without bound. */

import { once } from "node:events";
import { connect } from "node:http2";
import { beforeAll, describe, expect, onTestFinished, test } from "vitest";
import {
  KVDescriptor,
  KVMethods,
  WatchDescriptor,
} from "../../../../kvserver/api/etcd/gen/services.js";
import { createEncoder, type Outcome } from "./caller.js";
import { shareEtcdPorts } from "./etcdPorts.js";

const maxWatches = 40;
const ports = shareEtcdPorts(1, {
  maxResultBytes: 64 * 1024 * 1024,
  maxWatchBytes: maxWatches * 520,
});

function call(name: string, request: object): Promise<Outcome> {
  return ports.callers[0]!.call(KVDescriptor, name, request);
}

test("the total number of watches across all streams is limited", async () => {
  const streams = [0, 1].map(() => ports.callers[0]!.stream(WatchDescriptor, "Watch"));
  const create = (n: number): Promise<unknown> => {
    streams[n % 2]!.send({ create_request: { key: Buffer.from("watched") } });
    return streams[n % 2]!.next();
  };
  for (let n = 0; n < maxWatches; n++) expect(await create(n)).not.toHaveProperty("canceled");
  expect(await create(0)).toMatchObject({
    cancel_reason: expect.stringContaining("maxWatchBytes") as string,
  });
  streams[1]!.send({ cancel_request: { watch_id: 0n } });
  await streams[1]!.next();
  expect(await create(0)).not.toHaveProperty("canceled");
  for (const stream of streams) stream.end();
});

describe("a range that exceeds maxResultBytes", () => {
  const keys = Array.from({ length: 72 }, (_, n) => `large/${String(n).padStart(2, "0")}`);
  const range = { key: Buffer.from("large/"), range_end: Buffer.from("large0") };
  const tooLarge = {
    status: 8,
    text: expect.stringContaining("paginate with a limit, or raise maxResultBytes") as string,
  };

  beforeAll(async () => {
    const value = Buffer.alloc(1024 * 1024, "v");
    for (const key of keys) await call("Put", { key: Buffer.from(key), value });
  });

  test("is rejected before it is fully read, even with many concurrent requests", async () => {
    const outcomes = await Promise.all(Array.from({ length: 5 }, () => call("Range", range)));
    expect(outcomes).toEqual(outcomes.map(() => tooLarge));
  });

  test("is also rejected as the sum of the ranges in a transaction", async () => {
    const part = { request_range: { ...range, range_end: Buffer.from(keys[10]!) } };
    expect(await call("Txn", { success: Array.from({ length: 8 }, () => part) })).toEqual(tooLarge);
  });

  test("can be split into replies that stay unread without blocking other calls", async () => {
    const part = { ...range, range_end: Buffer.from(keys[10]!) };
    const body = createEncoder(KVMethods.Range)(part);
    const session = connect(`http://127.0.0.1:${ports.cluster.nodes[0]!.port + 2000}`);
    onTestFinished(() => session.destroy());
    const headers = {
      ":method": "POST",
      ":path": "/etcdserverpb.KV/Range",
      "content-type": "application/grpc",
    };
    const request = Buffer.concat([Buffer.of(0, 0, 0, 0, body.length), body]);
    const open = () => session.request(headers).end(request);
    const streams = Array.from({ length: 4 }, open);
    await Promise.all(streams.map((stream) => once(stream, "response")));
    expect(await call("Range", part)).toHaveProperty("reply");
    expect((await once(open().resume(), "trailers"))[0]).toHaveProperty("grpc-status", "0");
    const ends = await Promise.all(streams.map((stream) => once(stream.resume(), "trailers")));
    for (const [trailers] of ends) expect(trailers).toHaveProperty("grpc-status", "0");
  });

  test("can be paginated with a limit", async () => {
    const found: string[] = [];
    for (let more = true; more;) {
      const key = Buffer.from(found.length === 0 ? "large/" : `${found.at(-1)}\0`);
      const outcome = await call("Range", { ...range, key, limit: 10_000n });
      const { reply } = outcome as {
        reply: { kvs: { key: string }[]; more?: true; count: number };
      };
      expect(reply.count).toBe(keys.length - found.length);
      found.push(...reply.kvs.map((kv) => kv.key));
      more = reply.more === true;
    }
    expect(found).toEqual(keys);
  });
});
