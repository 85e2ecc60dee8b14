import { once } from "node:events";
import { connect, type ClientHttp2Stream, type IncomingHttpHeaders } from "node:http2";
import { describe, expect, test } from "vitest";
import { KiB, MiB } from "../../../lib/bytes.js";
import { encodedHeaders } from "../../../rpc/http2/hpackEncoder.js";
import {
  RpcStatus,
  type Codec,
  type MethodDescriptor,
  type RpcProviderOptions,
  type RpcService,
} from "../../../rpc/index.js";
import { rpcLimits } from "../../../rpc/options.js";
import { flag, frame, FrameClient, type, uint32 } from "../http2/support.js";
import { closeLater, deferred, settled, until } from "../support.js";
import { framed, postTo, startGrpc } from "./support.js";

const { OK, DEADLINE_EXCEEDED, RESOURCE_EXHAUSTED, UNAVAILABLE } = RpcStatus;

/** A request is decoded to its length. A reply is given as its length. */
const sizes: Codec<unknown> = {
  encode: (size, writer) => void writer.raw(Buffer.alloc(size as number)),
  decode: ({ length }) => length,
};
const kinds = { Echo: "unary", Hold: "unary", Upload: "client_stream", Feed: "server_stream" };
const methods = Object.entries(kinds).map(
  ([name, kind], index) =>
    ({ serviceName: "S", name, index, kind, request: sizes, response: sizes }) as MethodDescriptor,
);
const message = (size: number): Buffer => framed(Buffer.alloc(size));

/** `Hold` and `Upload` wait for `release`. `Echo` and `Feed` reply with the size of the request, `Feed` three times. */
async function start(options: RpcProviderOptions = {}) {
  const gate = deferred();
  const seen = { started: 0, bytes: 0, feeds: 0 };
  const service: RpcService = {
    descriptor: { name: "S", fullName: "S", methods },
    callMethod({ name }, _controller, request, done) {
      if (name === "Echo") return done(request);
      seen.started++;
      const read = async (): Promise<void> => {
        if (name === "Hold") seen.bytes += request as number;
        else for await (const size of request as AsyncIterable<number>) seen.bytes += size;
      };
      const finish = (): void => done(0);
      gate.promise.then(read).then(finish, finish);
    },
    async *callStream(_method, _controller, size) {
      seen.feeds++;
      // An empty request asks for large messages.
      for (let i = 0; i < 3; i++) yield size === 0 ? 100 * KiB : size;
    },
  };
  const { provider, server, port } = await startGrpc(options, service);
  const { clients: pool, waiters } = provider.shared.limits;
  const openSession = () => {
    const session = connect(`http://127.0.0.1:${port}`, { maxSessionMemory: 1000 });
    closeLater(() => session.destroy());
    session.on("error", () => {});
    const open = (name: string, headers = {}): ClientHttp2Stream =>
      session.request({ ...postTo(`/S/${name}`), ...headers }).on("error", () => {});
    const call = (name: string, size = 1, headers = {}): Promise<number> =>
      readStatus(open(name, headers).end(message(size)));
    return { session, open, call };
  };
  const isWaiting = (): Promise<void> => until(() => waiters.size > 0, "a call to wait");
  return {
    server,
    port,
    seen,
    pool,
    release: gate.resolve,
    isWaiting,
    openSession,
    ...openSession(),
  };
}

function readStatus(stream: ClientHttp2Stream): Promise<number> {
  return new Promise((resolve) => {
    const onHeaders = ({ "grpc-status": status }: IncomingHttpHeaders): void => {
      if (status !== undefined) resolve(Number(status));
    };
    stream.on("response", onHeaders).on("trailers", onHeaders).resume();
  });
}

const times = <T>(count: number, create: (index: number) => T): T[] =>
  Array.from({ length: count }, (_, index) => create(index));

async function expectOk(statuses: Promise<number>[]): Promise<void> {
  expect(await Promise.all(statuses)).toEqual(statuses.map(() => OK));
}

describe("large uploads", () => {
  const options = { maxTotalRequestBytes: MiB };

  test.each(["Hold", "Upload"])("to %s wait for memory, and all succeed", async (name) => {
    const { openSession, call, pool, seen, release, isWaiting } = await start(options);
    const sessions = [openSession(), openSession()];
    const statuses = times(20, (n) => sessions[n % 2]!.call(name, 200 * KiB));
    await isWaiting();
    await until(() => pool.bytes >= 600 * KiB, "the admitted requests");
    expect(await call("Echo")).toBe(OK);
    expect(pool.admitted).toBeLessThan(MiB);
    expect(pool.queued).toBeLessThan(20 * 70 * KiB);
    release();
    await expectOk(statuses);
    expect([seen.bytes, pool.costBytes]).toEqual([20 * 200 * KiB, 0]);
  });

  test("that are incomplete block neither each other nor small calls", async () => {
    const { open, call, isWaiting } = await start(options);
    const request = message(300 * KiB);
    const streams = times(10, () => open("Echo"));
    for (const stream of streams) stream.write(request.subarray(0, -1));
    await isWaiting();
    expect(await call("Echo", 40 * KiB)).toBe(OK);
    await expectOk(streams.map((stream) => readStatus(stream.end(request.subarray(-1)))));
  });

  test.each([
    ["stall", -1],
    ["are not half-closed", undefined],
  ])("that %s lose their memory after frameTimeoutMs", async (_, end) => {
    const { open, pool } = await start({ frameTimeoutMs: 20 });
    const stream = open("Echo");
    stream.write(message(70 * KiB).subarray(0, end));
    expect([await readStatus(stream), pool.costBytes]).toEqual([DEADLINE_EXCEEDED, 0]);
  });

  test("get a window for the whole message once its prefix has arrived", async () => {
    const client = await FrameClient.connect((await start()).port);
    const headers = [":scheme", "http", ...Object.entries(postTo("/S/Echo")).flat()];
    client.send(
      frame(type.headers, flag.endHeaders, 1, encodedHeaders(headers)),
      frame(type.data, 0, 1, message(4 * MiB).subarray(0, 5)),
    );
    expect((await client.next(type.window, 1)).content).toEqual(uint32(4 * MiB + 5));
  });
});

describe("a call beyond a limit", () => {
  test.each([
    ["Hold", { maxCallsInFlight: 2 }],
    ["Hold", { maxTotalCallsInFlight: 2 }],
    ["Upload", { maxTotalCallsInFlight: 2 }],
  ])("waits: %s with %j", async (name, options) => {
    const { call, seen, pool, release, isWaiting } = await start(options);
    const statuses = times(10, () => call(name));
    await isWaiting();
    // Short and long-lived calls have separate limits and queues.
    expect(await call(name === "Hold" ? "Feed" : "Echo")).toBe(OK);
    expect(seen.started).toBe(2);
    release();
    await expectOk(statuses);
    expect([seen.bytes, pool.costBytes]).toEqual([10, 0]);
  });

  test("starts when a call on another connection ends", async () => {
    const { call, openSession, seen, release, isWaiting } = await start({
      maxTotalCallsInFlight: 1,
    });
    const first = call("Hold");
    await until(() => seen.started === 1, "the first call");
    const second = openSession().call("Echo");
    await isWaiting();
    release();
    await expectOk([first, second]);
  });

  test("stops waiting at its deadline, when it is canceled, and at shutdown", async () => {
    const { server, call, open, seen, pool, isWaiting } = await start({ maxCallsInFlight: 1 });
    void call("Hold");
    expect(await call("Hold", 1, { "grpc-timeout": "1m" })).toBe(DEADLINE_EXCEEDED);
    const canceled = open("Hold").end(message(1));
    await isWaiting();
    canceled.destroy();
    await until(() => pool.queued === 0, "the cancellation");
    const last = call("Hold");
    await isWaiting();
    void server.close(0);
    expect([await last, seen.started]).toEqual([UNAVAILABLE, 1]);
  });

  test("fails if the waiting calls hold too much memory", async () => {
    const { call, pool } = await start({ maxCallsInFlight: 1 });
    pool.queued += rpcLimits.maxQueuedRequestBytes;
    void call("Hold");
    expect(await call("Hold", 20 * KiB)).toBe(RESOURCE_EXHAUSTED);
  });
});

test("streaming calls are not limited below the advertised number of streams", async () => {
  const { call, seen, release } = await start({ maxStreams: 2 });
  const statuses = times(10, () => call("Upload"));
  await until(() => seen.started === 10, "all streams");
  release();
  await expectOk(statuses);
});

test("a stream's window grows while its handler keeps up, within the memory limit", async () => {
  const { open, pool, release } = await start({ maxTotalRequestBytes: 4 * MiB });
  release();
  const batch = Buffer.concat(times(100, () => message(1000)));
  const streams = times(4, () => open("Upload"));
  const send = (stream: ClientHttp2Stream) => new Promise((done) => stream.write(batch, done));
  while (pool.reserved < 800 * KiB) await Promise.all(streams.map(send));
  for (let i = 0; i < 5; i++) await Promise.all(streams.map(send));
  expect(pool.reserved).toBeLessThanOrEqual(MiB);
  await expectOk(streams.map((stream) => readStatus(stream.end())));
  expect(pool.costBytes).toBe(0);
});

describe("unread streams", () => {
  const options = { maxOutputBytes: 256 * KiB };

  test("do not block other calls, and can be read later", async () => {
    const { session, open, call } = await start(options);
    await once(session, "connect");
    session.setLocalWindowSize(64 * MiB);
    const unread = times(4, () => open("Feed").end(message(300 * KiB)));
    await Promise.all(unread.map((stream) => once(stream, "response")));
    await expectOk([call("Echo"), call("Echo", 300 * KiB), call("Feed", 100 * KiB)]);
    await expectOk(unread.map(readStatus));
  });

  test("that are opened together do not all produce a message", async () => {
    const { session, open, seen } = await start({ maxOutputBytes: 256 * KiB });
    await once(session, "connect");
    const streams = times(100, () => open("Feed").end(message(0)));
    await until(() => seen.feeds > 0, "the first streams");
    await settled();
    session.setLocalWindowSize(64 * MiB);
    await until(() => seen.feeds > 16, "more streams");
    expect(seen.feeds).toBeLessThan(100);
    for (const stream of streams) stream.resume();
    await until(() => seen.feeds === 100, "the other streams");
  });

  test("are reset if they hold too much memory, and other calls continue", async () => {
    const { session, open, call } = await start({ maxOutputBytes: 32 * KiB });
    await once(session, "connect");
    session.setLocalWindowSize(64 * MiB);
    const unread = times(3, () => open("Feed").end(message(500 * KiB)));
    await Promise.all(unread.map((stream) => once(stream, "response")));
    expect(await call("Echo")).toBe(OK);
    await until(() => unread.every(({ rstCode }) => rstCode === 11), "ENHANCE_YOUR_CALM");
  });
});
