/**
 * The seed corpus of the fuzzer: requests of C++ clients, and traffic between channels and a provider. The traffic is
 * stored in `corpus.json`, so that a seed yields the same input everywhere. `npm run soak -- fuzz --record` regenerates
 * the file.
 */

import { readFileSync, writeFileSync } from "node:fs";
import { connect, createServer, type Socket } from "node:net";
import { join } from "node:path";
import { toRequestSource } from "../../../rpc/client/requestSource.js";
import { MprpcChannel, MprpcController, type CallOptions } from "../../../rpc/index.js";
import { callServerStream } from "../../../rpc/messageStream.js";
import { callUnary } from "../../../rpc/stub.js";
import { kvServerRpcMethods, type GetReply } from "../../support/kvServerRpc.js";
import { listenOnLoopback } from "../../support/listen.js";
import { kvFrame } from "../wireFrames.js";
import { collectMethod, mirrorMethod, watchMethod } from "./fuzzService.js";
import { LocalTarget } from "./target.js";

/** Each stream is a list of frames. */
export interface Corpus {
  readonly requests: readonly (readonly Buffer[])[];
  readonly replies: readonly (readonly Buffer[])[];
}

/** Relative to the project root, because the compiled code is in a different directory. */
const file = join("test", "rpc", "fuzz", "corpus.json");

function fromHex(texts: string[][]): Buffer[][] {
  return texts.map((frames) => frames.map((hex) => Buffer.from(hex, "hex")));
}

export function readCorpus(): Corpus {
  const recorded = JSON.parse(readFileSync(file, "utf8")) as Record<keyof Corpus, string[][]>;
  return {
    requests: [...fromHex(recorded.requests), ...v1Streams()],
    replies: fromHex(recorded.replies),
  };
}

interface Vector {
  readonly service: string;
  readonly requestHex?: string;
  readonly hex?: string;
}

/** Encodes the arguments of Get for a key shorter than 128 bytes. */
function argsOfGet(text: string): Buffer {
  return Buffer.concat([Buffer.of(0x0a, text.length), Buffer.from(text)]);
}

/** Recorded requests of C++ clerks, single and pipelined, plus some requests for this service. */
function v1Streams(): Buffer[][] {
  const vectors = ["frames", "wire"].flatMap((name) => {
    const text = readFileSync(join("test", "system/interop", "vectors", `${name}.json`), "utf8");
    return (JSON.parse(text) as { vectors: Vector[] }).vectors;
  });
  const frames = vectors
    .filter(({ service }) => service === "kvServerRpc")
    .map(({ requestHex, hex }) => Buffer.from(requestHex ?? hex ?? "", "hex"));
  const gets = ["k", "late", "k"].map((text) => kvFrame("Get", 0, argsOfGet(text)));
  return [...frames.map((one) => [one]), frames.slice(0, 4), gets];
}

/** A relay that records the bytes in both directions. */
async function tap(port: number) {
  const chunks = { requests: [] as Buffer[], replies: [] as Buffer[] };
  const sockets: Socket[] = [];
  const server = createServer((near) => {
    const far = connect({ host: "127.0.0.1", port });
    sockets.push(near, far);
    near.on("data", (chunk: Buffer) => {
      chunks.requests.push(chunk);
      far.write(chunk);
    });
    far.on("data", (chunk: Buffer) => {
      chunks.replies.push(chunk);
      near.write(chunk);
    });
    for (const socket of [near, far]) socket.on("error", () => {});
  });
  const proxyPort = await listenOnLoopback(server);
  const close = (): void => {
    for (const socket of sockets) socket.destroy();
    server.close();
  };
  return { port: proxyPort, chunks, close };
}

type Scenario = (channel: MprpcChannel) => Promise<unknown>;

const get = (channel: MprpcChannel, key: Uint8Array | string, options?: CallOptions) =>
  callUnary(channel, kvServerRpcMethods.Get, { Key: Buffer.from(key), RequestId: 300 }, options);

async function drain(stream: AsyncIterable<GetReply>, atMost = Infinity): Promise<void> {
  const messages = stream[Symbol.asyncIterator]();
  for (let taken = 0; taken < atMost; taken++) {
    if ((await messages.next()).done === true) return;
  }
  await messages.return?.();
}

const watch = (channel: MprpcChannel, ...key: number[]) =>
  callServerStream(channel, watchMethod, { Key: Uint8Array.from(key) });

const notify = (channel: MprpcChannel): void =>
  channel.notify(kvServerRpcMethods.PutAppend, { Key: Buffer.from("k"), Value: Buffer.alloc(9) });

/** Streams requests with these keys. */
const requests = (...texts: string[]) =>
  toRequestSource(
    collectMethod,
    texts.map((key) => ({ Key: Buffer.from(key) })),
  );

const collect = (channel: MprpcChannel, ...texts: string[]) =>
  callUnary<unknown, GetReply>(channel, collectMethod, requests(...texts));

const mirror = (channel: MprpcChannel, ...texts: string[]) =>
  callServerStream<unknown, GetReply>(channel, mirrorMethod, requests(...texts));

/** Scenarios that cover all client behavior, each on its own connection. */
const scenarios: readonly Scenario[] = [
  (channel) => get(channel, "key"),
  (channel) => get(channel, ""),
  (channel) => get(channel, "late"),
  (channel) => get(channel, "error").catch(() => {}),
  (channel) => get(channel, "k", { timeoutMs: 100_000_000 }),
  (channel) => get(channel, Buffer.alloc(3_000, "x")),
  // Exceeds the limits of the fuzzed provider.
  (channel) => get(channel, Buffer.alloc(20_000, "x")),
  (channel) => get(channel, "k", { metadata: { long: "x".repeat(1_500) } }),
  (channel) =>
    get(channel, "k", {
      metadata: { one: "1", "two-bin": Buffer.alloc(200) },
    }),
  async (channel) => {
    await get(channel, "first");
    await Promise.all(
      ["a", "late", "b", "", "error", "c"].map((key) => get(channel, key).catch(() => {})),
    );
  },
  async (channel) => {
    await get(channel, "first");
    const controller = new MprpcController();
    const hanging = callUnary(
      channel,
      kvServerRpcMethods.Get,
      { Key: Buffer.from("hang") },
      controller,
    );
    await get(channel, "next");
    controller.startCancel();
    await hanging.catch(() => {});
    await get(channel, "last");
  },
  async (channel) => {
    await get(channel, "first");
    await get(channel, "hang", { timeoutMs: 20 }).catch(() => {});
    await get(channel, "last");
  },
  async (channel) => {
    await get(channel, "first");
    notify(channel);
    notify(channel);
    await get(channel, "last");
  },
  (channel) => drain(watch(channel, 5, 4)),
  (channel) => drain(watch(channel, 15, 63)),
  (channel) => drain(watch(channel, 0, 0)),
  async (channel) => {
    await get(channel, "first");
    await Promise.all([
      drain(watch(channel, 15, 40)),
      drain(watch(channel, 9, 1)),
      get(channel, "k"),
    ]);
  },
  async (channel) => {
    await get(channel, "first");
    await drain(watch(channel, 15, 63), 2);
    await get(channel, "last");
  },
  (channel) => collect(channel, "a", "", "b".repeat(300)),
  (channel) => collect(channel, ...Array.from({ length: 12 }, () => "x".repeat(7_000))),
  (channel) => drain(mirror(channel, "a", "b", "c".repeat(1_500), "d")),
  async (channel) => {
    await get(channel, "first");
    await drain(mirror(channel, "a", "b", "c"), 1);
    await Promise.all([collect(channel, "d", "e"), drain(mirror(channel, "f")), get(channel, "k")]);
  },
  async (channel) => {
    await get(channel, "first");
    // Stay idle until the channel sends a ping.
    await new Promise((resolve) => setTimeout(resolve, 60));
    await get(channel, "last");
  },
];

/** Small windows force credit grants, and a short keepalive forces pings. */
const channelOptions = { streamWindowBytes: 2_000, keepaliveMs: 20 };

export async function record(): Promise<void> {
  const target = await LocalTarget.start({});
  const streams = { requests: [] as string[][], replies: [] as string[][] };
  for (const talk of scenarios) {
    const { port, chunks, close } = await tap(target.port);
    const channel = new MprpcChannel({ host: "127.0.0.1", port, ...channelOptions });
    await talk(channel);
    // The last frame, typically a cancel, has no reply to wait for.
    await new Promise((resolve) => setTimeout(resolve, 20));
    channel.close();
    close();
    streams.requests.push(cut(Buffer.concat(chunks.requests), 0));
    streams.replies.push(cut(Buffer.concat(chunks.replies), 1));
  }
  await target.stop();
  writeFileSync(file, `${JSON.stringify(streams, null, 1)}\n`);
}

/** Splits a complete stream into frames, each with `markBytes` marker bytes before its header. */
function cut(stream: Buffer, markBytes: 0 | 1): string[] {
  const frames: string[] = [];
  const bodySizeTag = markBytes === 0 ? 3 : 4;
  for (let start = 0; start < stream.length;) {
    const size = readVarint(stream, start + markBytes);
    const headEnd = size.next + size.value;
    const end = headEnd + integerField(stream.subarray(size.next, headEnd), bodySizeTag);
    frames.push(stream.toString("hex", start, end));
    start = end;
  }
  return frames;
}

function readVarint(
  bytes: Buffer,
  start: number,
): { readonly value: number; readonly next: number } {
  let value = 0;
  for (let next = start, scale = 1; ; scale *= 0x80) {
    const byte = bytes[next++]!;
    value += (byte & 0x7f) * scale;
    if (byte < 0x80) return { value, next };
  }
}

/** Reads an integer field from a header that has only varint and length-delimited fields. */
function integerField(header: Buffer, number: number): number {
  for (let position = 0; position < header.length;) {
    const tag = readVarint(header, position);
    const { value, next } = readVarint(header, tag.next);
    if (tag.value === number << 3) return value;
    position = (tag.value & 7) === 2 ? next + value : next;
  }
  return 0;
}
