/** A call sends the reply that its handler gave it, whatever the handler does with that memory afterwards. */

import { afterEach, describe, expect, test } from "vitest";
import { KiB } from "../../../lib/bytes.js";
import { GrpcServer } from "../../../rpc/grpc/index.js";
import type {
  Interceptor,
  RpcProviderOptions,
  RpcService,
  StreamSource,
} from "../../../rpc/index.js";
import { callServerStream } from "../../../rpc/messageStream.js";
import { deferredReplyLimits } from "../../../rpc/server/deferredReply.js";
import { callUnary } from "../../../rpc/stub.js";
import { bytes } from "../../support/bytes.js";
import { encode } from "../../support/encoding.js";
import { GetReplyCodec } from "../../support/kvServerRpc.js";
import { channelTypes, grpcJsType, startAllKinds } from "../channelTypes.js";
import { collect, Feed, getMethod, watchMethod } from "../streamSupport.js";
import { closeLater, rawClient, serve, until } from "../support.js";
import { frame } from "../wireFrames.js";

const defaultLimits = { ...deferredReplyLimits };
afterEach(() => void Object.assign(deferredReplyLimits, defaultLimits));

/** Together, the replies must exceed what the kernel buffers. */
const replyBytes = 2048 * KiB;
const ids = Array.from({ length: 12 }, (_, id) => id);
const delayReply: Interceptor = (next) => async (call) => {
  const reply = await next(call);
  await new Promise((resolve) => setImmediate(resolve));
  return reply;
};

async function* readAllFirst(messages: AsyncIterable<unknown>) {
  const all = [];
  for await (const message of messages) all.push(message);
  yield* all;
}

const readAhead: Interceptor = (next) => async (call) => {
  const reply = await next(call);
  return reply.kind === "unary" ? reply : { ...reply, messages: readAllFirst(reply.messages) };
};

/** Completes its calls together, last one first. `getValue` receives the call's position. */
async function start(getValue: (id: number) => Buffer, options: RpcProviderOptions = {}) {
  const pending: ((reply: unknown) => void)[] = [];
  const service: RpcService = {
    descriptor: new Feed().descriptor,
    callMethod: (_method, _controller, _request, done) => void pending.push(done),
  };
  const { provider, port, errors } = await serve([service], options);
  const server = new GrpcServer(provider);
  closeLater(() => server.close(0));
  const ports = { mprpc: port, grpc: (await server.listen("127.0.0.1", 0)).port };
  async function finishCalls(): Promise<void> {
    await until(() => pending.length === ids.length, "the calls");
    for (const id of ids.toReversed()) pending.pop()!({ Value: getValue(id) });
  }
  return { ports, errors, finishCalls };
}

function reuseBuffer(): (id: number) => Buffer {
  const buffer = Buffer.alloc(replyBytes);
  return (id) => buffer.fill(id);
}

describe.each([channelTypes[0]!, grpcJsType])("%s", (_type, open) => {
  async function connect(...args: Parameters<typeof start>) {
    const { ports, errors, finishCalls } = await start(...args);
    const channel = open(ports);
    const callAll = async (): Promise<unknown[]> => {
      const calls = ids.map(() =>
        callUnary(channel, getMethod, {}).then(
          ({ Value }) => Value.at(-1),
          ({ code }: { code: string }) => code,
        ),
      );
      await finishCalls();
      return Promise.all(calls);
    };
    return { callAll, errors };
  }

  test("a reply that waits for the output to drain is sent as it was", async () => {
    const { callAll } = await connect(reuseBuffer(), { maxOutputBytes: replyBytes });
    expect(await callAll()).toEqual(ids);
  });

  test("a reply that waits for an interceptor is sent as it was", async () => {
    const { callAll } = await connect(reuseBuffer(), { interceptors: [delayReply] });
    expect(await callAll()).toEqual(ids);
  });

  test("without memory for a copy, an unmodified reply is sent", async () => {
    deferredReplyLimits.maxCopiedBytes = 0;
    const allocate = (id: number): Buffer => Buffer.alloc(replyBytes, id);
    const { callAll } = await connect(allocate, { maxOutputBytes: replyBytes });
    expect(await callAll()).toEqual(ids);
  });

  test("without memory for a copy, a modified reply fails its call", async () => {
    deferredReplyLimits.maxCopiedBytes = 0;
    const { callAll, errors } = await connect(reuseBuffer(), { maxOutputBytes: replyBytes });
    const results = await callAll();
    expect(new Set(results.filter((result, id) => result !== id))).toEqual(new Set(["INTERNAL"]));
    expect(errors.join()).toContain("the handler modified a reply");
  });

  const shared = Buffer.alloc(1);
  const producers = Object.entries<() => AsyncIterable<unknown> | StreamSource>({
    async *generator() {
      for (const letter of "abc") yield { Value: shared.fill(letter) };
    },
    StreamSource: () => ({
      start(output) {
        for (const letter of "abc") output.send({ Value: shared.fill(letter) });
        output.end();
      },
      onReady() {},
      onStopped() {},
    }),
  });

  test.each(producers)("an interceptor can keep the messages of a %s", async (_, produce) => {
    const { channel, feed } = await startAllKinds(open, { interceptors: [readAhead] });
    feed.watch = produce;
    const { values } = await collect(callServerStream(channel, watchMethod, {}));
    expect(values).toEqual(["a", "b", "c"]);
  });
});

test("pipelined protocol v1 replies are sent as they were, and their copies are released", async () => {
  const size = 8 * KiB;
  deferredReplyLimits.maxCopiedBytes = (ids.length + 1) * size;
  const buffer = Buffer.alloc(size);
  const { ports, finishCalls } = await start((id) => buffer.fill(id));
  const client = await rawClient(ports.mprpc);
  const request = frame({ service_name: bytes("Feed"), method_name: bytes("Get") });
  const expected: Uint8Array[] = [];
  for (let round = 0; round < 3; round++) {
    client.send(Buffer.concat(ids.map(() => request)));
    await finishCalls();
    expected.push(...ids.map((id) => encode(GetReplyCodec, { Value: Buffer.alloc(size, id) })));
    await until(() => client.received.length >= Buffer.concat(expected).length, "the replies");
  }
  expect(client.received.equals(Buffer.concat(expected))).toBe(true);
});
