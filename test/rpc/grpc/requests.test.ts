import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { connect, type IncomingHttpHeaders, type Settings } from "node:http2";
import { gunzipSync, gzipSync } from "node:zlib";
import { describe, expect, test } from "vitest";
import { KiB } from "../../../lib/bytes.js";
import {
  RpcError,
  RpcStatus,
  type Codec,
  type MethodDescriptor,
  type RpcProviderOptions,
  type RpcService,
} from "../../../rpc/index.js";
import { closeLater, deferred, until } from "../support.js";
import { framed, postTo, startGrpc } from "./support.js";

/** What the server does with each kind of request, as seen by a plain HTTP/2 client. */

const { OK, DEADLINE_EXCEEDED, INTERNAL, RESOURCE_EXHAUSTED, UNAUTHENTICATED, UNIMPLEMENTED } =
  RpcStatus;

const raw: Codec<unknown> = {
  encode: (bytes, writer) => void writer.raw(bytes as Buffer),
  decode: (bytes) => Buffer.from(bytes),
};
const methods = Object.entries({ Echo: "unary", Hold: "unary", Chat: "bidi_stream" }).map(
  ([name, kind], index) =>
    ({ serviceName: "S", name, index, kind, request: raw, response: raw }) as MethodDescriptor,
);

const gzip = { "grpc-encoding": "gzip" };
const flagged = (bytes: Buffer): Buffer => framed(bytes).fill(1, 0, 1);
const packed = (bytes: Buffer): Buffer => flagged(gzipSync(bytes));
const hello = Buffer.from("hello");

/** `Echo` and `Chat` return their requests, and the `grpc-trace-bin` metadata as headers. `Hold` waits for `release`. */
async function start(options: RpcProviderOptions = {}, settings: Settings = {}) {
  const gate = deferred();
  const service: RpcService = {
    descriptor: { name: "S", fullName: "S", methods },
    callMethod({ name }, { metadata, replyMetadata }, request, done) {
      for (const value of metadata.getAllBytes("grpc-trace-bin"))
        replyMetadata.append("grpc-trace-bin", value);
      if (name === "Echo") done(request);
      else void gate.promise.then(() => done(hello));
    },
    callStream: (_method, _controller, requests) => requests as AsyncIterable<unknown>,
  };
  const { port, provider } = await startGrpc(options, service);
  const session = connect(`http://127.0.0.1:${port}`, { settings });
  closeLater(() => session.destroy());
  session.on("error", () => {});

  /** A null body leaves the request open. */
  async function call(name: string, body: Buffer[] | null, sent = {}) {
    const stream = session.request({ ...postTo(`/S/${name}`), ...sent }).on("error", () => {});
    if (body !== null) stream.end(Buffer.concat(body));
    let trailers: IncomingHttpHeaders | undefined;
    const chunks: Buffer[] = [];
    stream.on("trailers", (received) => (trailers = received));
    stream.on("data", (chunk: Buffer) => chunks.push(chunk));
    const ended = new Promise((resolve) => stream.on("end", resolve));
    const [headers] = (await once(stream, "response")) as [IncomingHttpHeaders];
    await ended;
    const status = Number((trailers ?? headers)["grpc-status"]);
    return { status, headers, trailers, ...readMessages(Buffer.concat(chunks)) };
  }
  return { call, release: gate.resolve, limits: provider.shared.limits };
}

function readMessages(body: Buffer) {
  const flags: number[] = [];
  const messages: Buffer[] = [];
  for (let at = 0; at < body.length;) {
    const flag = body[at]!;
    const message = body.subarray(at + 5, (at += 5 + body.readUInt32BE(at + 1)));
    flags.push(flag);
    messages.push(flag === 1 ? gunzipSync(message) : message);
  }
  return { flags, messages };
}

test.each([
  ["no message", [], {}, UNIMPLEMENTED],
  ["two messages", [framed(hello), framed(hello)], {}, UNIMPLEMENTED],
  ["a truncated message", [framed(hello).subarray(0, -1)], {}, INTERNAL],
  ["a malformed timeout", [framed(hello)], { "grpc-timeout": "1.5S" }, INTERNAL],
  ["an expired timeout", [framed(hello)], { "grpc-timeout": "0n" }, DEADLINE_EXCEEDED],
  ["a timeout and no body yet", null, { "grpc-timeout": "1m" }, DEADLINE_EXCEEDED],
  ["compression but no encoding", [packed(hello)], {}, INTERNAL],
  ["corrupt gzip", [flagged(hello)], gzip, INTERNAL],
])("a unary request with %s gets a Trailers-Only error", async (_name, body, headers, status) => {
  const { call } = await start();
  expect(await call("Echo", body, headers)).toMatchObject({ status, trailers: undefined });
  const longest = { "grpc-timeout": "99999999H", "content-type": "Application/gRPC+proto" };
  expect(await call("Echo", [framed(hello)], longest)).toMatchObject({ status: OK });
});

test("binary metadata may be padded, unpadded or joined by commas", async () => {
  const { call } = await start();
  const { headers } = await call("Echo", [framed(hello)], { "grpc-trace-bin": "AQ==,AgM" });
  expect(headers["grpc-trace-bin"]).toBe("AQ, AgM");
});

test("reply headers respect the client's SETTINGS_MAX_HEADER_LIST_SIZE", async () => {
  const { call } = await start({}, { maxHeaderListSize: 1000 });
  const send = (size: number) =>
    call("Echo", [framed(hello)], { "grpc-trace-bin": "A".repeat(size) });
  expect([(await send(1000)).status, (await send(500)).status]).toEqual([RESOURCE_EXHAUSTED, OK]);
});

describe("gzip", () => {
  test("an unknown encoding is rejected, with the list of supported ones", async () => {
    const { call } = await start();
    expect(await call("Echo", [flagged(hello)], { "grpc-encoding": "snappy" })).toMatchObject({
      status: UNIMPLEMENTED,
      headers: { "grpc-accept-encoding": "gzip" },
    });
  });

  test("a stream keeps its order, and only the replies that benefit are compressed", async () => {
    const { call, limits } = await start();
    const sent = [Buffer.alloc(200 * KiB, 1), hello, randomBytes(70 * KiB), Buffer.alloc(2 * KiB)];
    const reply = await call("Chat", [...sent.map(packed), framed(hello)], gzip);
    expect(reply).toMatchObject({ status: OK, flags: [1, 0, 0, 1, 0], headers: gzip });
    expect(Buffer.concat(reply.messages).equals(Buffer.concat([...sent, hello]))).toBe(true);
    await until(() => limits.clients.costBytes === 0, "all memory to be released");
  });

  test.each([
    [{ ...gzip, "grpc-accept-encoding": "deflate, gzip" }, 1],
    [{ ...gzip, "grpc-accept-encoding": "identity" }, 0],
    [{ "grpc-accept-encoding": "gzip" }, 0],
  ])("with %j, the reply's compressed flag is %i", async (headers, flag) => {
    const { call } = await start();
    expect((await call("Echo", [framed(Buffer.alloc(2 * KiB))], headers)).flags).toEqual([flag]);
  });

  test.each([1 * KiB, 100 * KiB])("a limit of %i bytes applies to the output", async (limit) => {
    const { call, limits } = await start({ maxRequestBytes: limit });
    const forged = packed(Buffer.alloc(900 * KiB));
    forged.writeUInt32LE(1, forged.length - 4);
    const bodies = [packed(Buffer.alloc(limit + 1)), forged, packed(Buffer.alloc(limit))];
    for (const name of ["Echo", "Chat"]) {
      const replies = await Promise.all(bodies.map((body) => call(name, [body], gzip)));
      expect(replies.map(({ status }) => status)).toEqual([
        RESOURCE_EXHAUSTED,
        RESOURCE_EXHAUSTED,
        OK,
      ]);
    }
    await until(() => limits.clients.costBytes === 0, "all memory to be released");
  });

  test("requests that wait for memory stay compressed", async () => {
    const size = 100 * KiB;
    const { call, release, limits } = await start({ maxTotalRequestBytes: 2 * size });
    const body = packed(Buffer.alloc(size));
    const replies = Array.from({ length: 20 }, () => call("Hold", [body], gzip));
    await until(() => limits.clients.shortLived === 2, "two calls");
    expect(limits.clients.bytes).toBeGreaterThanOrEqual(2 * size);
    expect(limits.clients.queued).toBeLessThan(size);
    release();
    for (const { status } of await Promise.all(replies)) expect(status).toBe(OK);
  });

  test("an unauthenticated caller is held to its size limit, and gets no compressed replies", async () => {
    const { call } = await start({ classifyCaller: () => new RpcError(UNAUTHENTICATED, "log in") });
    expect(await call("Echo", [packed(Buffer.alloc(2 * KiB))], gzip)).toMatchObject({ flags: [0] });
    expect((await call("Echo", [packed(Buffer.alloc(5 * KiB))], gzip)).status).toBe(
      UNAUTHENTICATED,
    );
  });
});
