import { expect, test } from "vitest";
import { RpcHeader, RpcHeaderCodec } from "../../proto/index.js";
import { decodeHuffman } from "../../rpc/http2/huffman.js";
import { detail, packAny } from "../../rpc/index.js";

/** A small Buffer keeps its whole slab of Node's pool alive, including any scratch space that was taken from it. */

const count = 5_000;
const message = { call_id: 7, args_size: 300 };
/** The Huffman code of 1,600 zeros. */
const token = Buffer.alloc(1_000);

/** Returns the memory that each result of `create` keeps alive, on average. */
function measureRetainedBytes(create: () => Uint8Array): number {
  const slabs = new Set(Array.from({ length: count }, () => create().buffer));
  return [...slabs].reduce((sum, slab) => sum + slab.byteLength, 0) / count;
}

test.each([
  ["encode", () => RpcHeader.encode(message).finish()],
  ["packAny", () => packAny(RpcHeaderCodec, message).value],
  ["detail", () => detail(RpcHeaderCodec, message).value],
])("a small message from %s retains little more than its size", (_name, encode) => {
  expect(measureRetainedBytes(encode)).toBeLessThan(50);
});

test.each([
  ["encoding a message", () => RpcHeader.encode(message).finish()],
  ["decoding an HTTP/2 header", () => decodeHuffman(token, 0, token.length)],
])("%s does not enlarge the application's own Buffers", (_name, work) => {
  const retainedBytes = measureRetainedBytes(() => {
    work();
    return Buffer.from("own");
  });
  expect(retainedBytes).toBeLessThan(50);
});

test("writers that are in use at the same time don't share memory", () => {
  const messages = Array.from({ length: 200 }, (_, i) => ({ call_id: i + 1 }));
  const writers = messages.map((each) => RpcHeader.encode(each));
  const first = writers.map((writer) => writer.finish());
  for (const writer of writers) RpcHeader.encode({ args_size: 9 }, writer);
  expect(first.map((bytes) => RpcHeader.decode(bytes))).toMatchObject(messages);
  expect(writers.map((writer) => RpcHeader.decode(writer.finish()))).toMatchObject(
    messages.map((each) => ({ ...each, args_size: 9 })),
  );
});
