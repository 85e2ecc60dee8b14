import { once } from "node:events";
import { connect } from "node:http2";
import { buffer } from "node:stream/consumers";
import { beforeAll, expect, onTestFinished, test } from "vitest";
import {
  KVDescriptor,
  KVMethods,
  RangeStreamResponseCodec,
} from "../../../../kvserver/api/etcd/gen/services.js";
import { MiB } from "../../../../lib/bytes.js";
import { RpcStatus } from "../../../../rpc/status.js";
import { framed, postTo } from "../../../rpc/grpc/support.js";
import { comparable, createEncoder, type Outcome, type Stream } from "./caller.js";
import { shareEtcdPorts } from "./etcdPorts.js";

interface Chunk {
  readonly header?: { readonly revision: number };
  readonly kvs?: { readonly key: string; readonly value: string }[];
}

/** Less than the large range, which can therefore only be streamed. */
const ports = shareEtcdPorts(1, { maxResultBytes: 4 * MiB });

const call = (name: string, request: object): Promise<Outcome> =>
  ports.callers[0]!.call(KVDescriptor, name, request);
const toPrefix = (name: string) => ({
  key: Buffer.from(`${name}/`),
  range_end: Buffer.from(`${name}0`),
});
const toKey = (name: string, n: number): Buffer => Buffer.from(`${name}/${100 + n}`);
const largeCount = 40;

function open(request: object): Stream {
  const stream = ports.callers[0]!.stream(KVDescriptor, "RangeStream");
  stream.send(request);
  stream.end();
  return stream;
}

async function readChunks(stream: Stream): Promise<Chunk[]> {
  const chunks: Chunk[] = [];
  for (let next = await stream.next(); next !== "the end"; next = await stream.next())
    chunks.push((next as { range_response: Chunk }).range_response);
  return chunks;
}

async function put(key: Buffer, value: Buffer): Promise<number> {
  return ((await call("Put", { key, value })) as { reply: Chunk }).reply.header!.revision;
}

beforeAll(async () => {
  for (let n = 0; n < 25; n++) await put(toKey("small", n), Buffer.from(`${99 - n}`));
  for (let n = 0; n < largeCount; n++) await put(toKey("large", n), Buffer.alloc(300_000, "v"));
});

test.each([
  ["all keys", {}],
  ["a limit within the first chunk", { limit: 5n }],
  ["a limit at the end of the first chunk", { limit: 10n }],
  ["a limit within a later chunk", { limit: 17n }],
  ["a limit that equals the count", { limit: 25n }],
  ["a limit above the count", { limit: 100n }],
  ["a past revision", { revision: 20n, limit: 12n }],
  ["keys only", { keys_only: true, serializable: true }],
  ["the count only", { count_only: true, limit: 3n }],
  ["a sort target", { sort_target: 4, limit: 12n }],
  ["one key", { key: toKey("small", 3), range_end: Buffer.of() }],
  ["no keys", toPrefix("none")],
])("the chunks of a stream merge into the response to Range: %s", async (_, options) => {
  const request = { ...toPrefix("small"), ...options };
  const chunks = await readChunks(open(request));
  for (const chunk of chunks.slice(0, -1)) expect(Object.keys(chunk)).toEqual(["kvs"]);
  const kvs = chunks.flatMap((chunk) => chunk.kvs ?? []);
  // Kubernetes takes the revision and the count from the chunk that completes its page.
  expect("kvs" in chunks.at(-1)!).toBe(kvs.length > 0);
  const reply = { ...chunks.at(-1), ...(kvs.length > 0 && { kvs }) };
  expect({ reply }).toEqual(await call("Range", request));
});

test.each([
  [{ sort_order: 2 }, RpcStatus.UNIMPLEMENTED, "custom sort orders"],
  [{ min_mod_revision: 2n }, RpcStatus.UNIMPLEMENTED, "revision filters"],
  [{ key: Buffer.of() }, RpcStatus.INVALID_ARGUMENT, "key is not provided"],
  [{ revision: 1_000_000n }, RpcStatus.OUT_OF_RANGE, "future revision"],
])("a stream with %o is rejected", async (options, code, text) => {
  await expect(open({ ...toPrefix("small"), ...options }).next()).rejects.toMatchObject({
    code,
    details: expect.stringContaining(text) as string,
  });
});

/** Starts to stream the large range. The client reads nothing until the returned function is called. */
async function openPaused(): Promise<() => Promise<{ status: unknown; chunks: Chunk[] }>> {
  const session = connect(`http://${ports.cluster.etcdAddresses[0]}`);
  onTestFinished(() => session.destroy());
  const stream = session.request(postTo("/etcdserverpb.KV/RangeStream"));
  stream.end(framed(createEncoder(KVMethods.RangeStream)(toPrefix("large"))));
  const trailers = once(stream, "trailers");
  await once(stream, "readable");
  return async () => {
    const body = await buffer(stream);
    const chunks: Chunk[] = [];
    for (let at = 0; at < body.length;) {
      const message = body.subarray(at + 5, (at += 5 + body.readUInt32BE(at + 1)));
      expect(message.length).toBeLessThanOrEqual(MiB);
      chunks.push(comparable(RangeStreamResponseCodec.decode(message).range_response) as Chunk);
    }
    return { status: Number((await trailers)[0]["grpc-status"]), chunks };
  };
}

test("a range larger than maxResultBytes is streamed at the revision of its first chunk", async () => {
  const readRest = await openPaused();
  const revision = (await put(toKey("large", largeCount), Buffer.from("new"))) - 1;
  await call("DeleteRange", { key: toKey("large", largeCount - 1) });
  const { status, chunks } = await readRest();
  expect(status).toBe(RpcStatus.OK);
  expect(chunks.at(-1)).toMatchObject({ header: { revision }, count: largeCount });
  expect(chunks.flatMap(({ kvs = [] }) => kvs.map(({ key }) => key))).toEqual(
    Array.from({ length: largeCount }, (_, n) => toKey("large", n).toString()),
  );
});

test("a stream does not read ahead of its client, and fails if its revision is compacted", async () => {
  const readRest = await openPaused();
  await call("Compact", { revision: BigInt(await put(Buffer.from("other"), Buffer.of())) });
  const { status, chunks } = await readRest();
  expect(status).toBe(RpcStatus.OUT_OF_RANGE);
  expect(chunks.length).toBeLessThan(4);
});
