/** What is specific to `GrpcChannel`. See also transports.test.ts and interop/. */
import {
  constants,
  createServer,
  type IncomingHttpHeaders,
  type ServerHttp2Session,
  type ServerHttp2Stream,
  type ServerOptions,
} from "node:http2";
import { connect, type Socket } from "node:net";
import { gzipSync } from "node:zlib";
import { describe, expect, test, vi } from "vitest";
import { kvServerRpc_Stub } from "../../support/kvServerRpc.js";
import { GrpcChannel, GrpcServer } from "../../../rpc/grpc/index.js";
import { MprpcController, RpcProvider } from "../../../rpc/index.js";
import { listenOnLoopback } from "../../support/listen.js";
import { join, keys, Upload } from "../requestSupport.js";
import { collect, Feed, get, getMethod, watch } from "../streamSupport.js";
import {
  bytes,
  closeLater,
  deadPort,
  deferred,
  hold,
  rawServer,
  settled,
  text,
  until,
} from "../support.js";
import { encoded, framed, openGrpcChannel, startGrpc } from "./support.js";

type Script = (stream: ServerHttp2Stream, index: number, headers: IncomingHttpHeaders) => void;

/** Starts an HTTP/2 server that responds as `script` says. */
async function startScripted(script: Script, options: ServerOptions = {}) {
  const sessions: ServerHttp2Session[] = [];
  const streams: ServerHttp2Stream[] = [];
  const server = createServer(options)
    .on("session", (session) => sessions.push(session.on("error", () => {})))
    .on("stream", (stream, headers) => {
      stream.on("error", () => {});
      script(stream, streams.push(stream) - 1, headers);
    });
  closeLater(() => {
    for (const session of sessions) session.destroy();
    server.close();
  });
  const port = await listenOnLoopback(server);
  return { port, sessions, streams, channel: openGrpcChannel(port) };
}

const grpcHeaders = { ":status": 200, "content-type": "application/grpc" };
const ok = { "grpc-status": "0" };
const message = (value: string) =>
  framed(encoded(getMethod.response)({ Value: bytes(value) } as never));
const compressed = (plain: Buffer) => framed(gzipSync(plain)).fill(1, 0, 1);

function respond(
  stream: ServerHttp2Stream,
  body = message("ok"),
  trailers: object = ok,
  headers = {},
) {
  stream.resume().respond({ ...grpcHeaders, ...headers }, { waitForTrailers: true });
  stream.on("wantTrailers", () => stream.sendTrailers({ ...trailers })).end(body);
}

const open = (options: object) => () => new GrpcChannel({ host: "a", port: 1, ...options });
const http =
  (status: number): Script =>
  (stream) => {
    stream.respond({ ":status": status, "content-type": "text/html" });
    stream.end("<html>");
  };
const reset =
  (code: number): Script =>
  (stream) =>
    stream.close(code);
const refuse = (stream: ServerHttp2Stream) => stream.close(constants.NGHTTP2_REFUSED_STREAM);

/** Returns the count once it has stopped growing. */
async function settledCount(count: () => number): Promise<number> {
  for (let before = -1; before !== count(); await settled()) before = count();
  return count();
}

test("a request has the service's full name, the deadline and the metadata", async () => {
  let seen: IncomingHttpHeaders = {};
  const { port, channel } = await startScripted((stream, _, headers) => {
    seen = headers;
    respond(stream);
  });
  const metadata = { trace: ["a", "b"], "seal-bin": Buffer.of(255) };
  await new kvServerRpc_Stub(channel).Get({}, { metadata });
  expect(seen).toMatchObject({
    ":path": "/raftKVRpcProctoc.kvServerRpc/Get",
    ":authority": `127.0.0.1:${port}`,
    "grpc-timeout": expect.stringMatching(/^\d+m$/),
    te: "trailers",
    trace: "a, b",
    "seal-bin": "/w",
  });
  await get(openGrpcChannel(port, { authority: "kv.example" }), "", { timeoutMs: Infinity });
  expect([seen[":authority"], seen["grpc-timeout"]]).toEqual(["kv.example", undefined]);
  await get(channel, "", { metadata: { authorization: ["a", "b"] } });
  expect(seen.authorization).toBe("a, b");
});

test("floating-point error does not lengthen the timeout", async () => {
  const timeouts: unknown[] = [];
  const { channel } = await startScripted((stream, _, headers) => {
    timeouts.push(headers["grpc-timeout"]);
    respond(stream);
  });
  await get(channel, "");
  const now = vi.spyOn(performance, "now").mockReturnValue(100_000_000.3);
  const reply = get(channel, "", { timeoutMs: 50_000_000 });
  now.mockRestore();
  await reply;
  expect(timeouts[1]).toBe("50000000m");
});

test("invalid options are rejected", () => {
  expect(open({ compression: "br" })).toThrow(/compression must be "gzip"/);
  expect(open({ maxConnections: 1 })).toThrow(/maxConnections/);
  expect(open({ port: 0 })).toThrow(/invalid port/);
});

describe("a faulty response fails only its call", () => {
  const gzip = { "grpc-encoding": "gzip" };
  test.each<[string, string, Script]>([
    ["HTTP 200 with HTML", "UNKNOWN", http(200)],
    ["HTTP 401", "UNAUTHENTICATED", http(401)],
    ["HTTP 404", "UNIMPLEMENTED", http(404)],
    ["HTTP 503", "UNAVAILABLE", http(503)],
    [
      "HTTP 503 with a status",
      "ABORTED",
      (s) => s.respond({ ":status": 503, "grpc-status": 10 }, { endStream: true }),
    ],
    ["RST_STREAM NO_ERROR", "INTERNAL", reset(constants.NGHTTP2_NO_ERROR)],
    ["RST_STREAM PROTOCOL_ERROR", "INTERNAL", reset(constants.NGHTTP2_PROTOCOL_ERROR)],
    ["RST_STREAM CANCEL", "CANCELLED", reset(constants.NGHTTP2_CANCEL)],
    [
      "RST_STREAM ENHANCE_YOUR_CALM",
      "RESOURCE_EXHAUSTED",
      reset(constants.NGHTTP2_ENHANCE_YOUR_CALM),
    ],
    ["no trailers", "INTERNAL", (s) => respond(s, message("a"), {})],
    ["a malformed status", "UNKNOWN", (s) => respond(s, message("a"), { "grpc-status": "x" })],
    ["no message", "UNIMPLEMENTED", (s) => respond(s, Buffer.alloc(0))],
    [
      "two messages",
      "UNIMPLEMENTED",
      (s) => respond(s, Buffer.concat([message("a"), message("b")])),
    ],
    ["a truncated message", "INTERNAL", (s) => respond(s, message("a").subarray(0, -1))],
    ["an undecodable message", "INTERNAL", (s) => respond(s, framed(Buffer.of(0x0a)))],
    [
      "a message over maxReplyBytes",
      "RESOURCE_EXHAUSTED",
      (s) => respond(s, message("a".repeat(1000))),
    ],
    ["undeclared compression", "INTERNAL", (s) => respond(s, compressed(Buffer.alloc(0)))],
    ["corrupt gzip", "INTERNAL", (s) => respond(s, message("abc").fill(1, 0, 1), ok, gzip)],
    [
      "a gzip bomb",
      "RESOURCE_EXHAUSTED",
      (s) => respond(s, compressed(Buffer.alloc(500_000)), ok, gzip),
    ],
    [
      "oversized metadata",
      "RESOURCE_EXHAUSTED",
      (s) => respond(s, message("a"), ok, { big: "x".repeat(60_000) }),
    ],
  ])("%s: %s", async (_, code, script) => {
    const { port, sessions } = await startScripted((stream, index, headers) =>
      index === 0 ? script(stream, index, headers) : respond(stream),
    );
    const channel = openGrpcChannel(port, { maxReplyBytes: 1000 });
    const controller = new MprpcController();
    await expect(get(channel, "", controller)).rejects.toMatchObject({ code });
    expect(controller.notSent).toBe(false);
    await get(channel, "");
    expect(sessions).toHaveLength(1);
  });
});

describe("retries", () => {
  test("a refused call is resent once, and then fails as not sent", async () => {
    const { channel, streams } = await startScripted((stream, index) =>
      index === 1 ? respond(stream) : refuse(stream),
    );
    await get(channel, "");
    const controller = new MprpcController();
    await expect(get(channel, "", controller)).rejects.toMatchObject({ code: "UNAVAILABLE" });
    expect([controller.notSent, streams.length]).toEqual([true, 4]);
  });

  test("the streamed requests of a refused call are replayed", async () => {
    const chunks: Buffer[] = [];
    const { channel } = await startScripted((stream, index) => {
      if (index === 0) stream.once("data", () => refuse(stream));
      else
        stream.on("data", (chunk: Buffer) => chunks.push(chunk)).on("end", () => respond(stream));
    });
    await join(channel, keys("a", "b"));
    const sent = keys("a", "b").map((request) => framed(encoded(getMethod.request)(request)));
    expect(Buffer.concat(chunks)).toEqual(Buffer.concat(sent));
  });

  test.each([
    ["NO_ERROR", constants.NGHTTP2_NO_ERROR, { status: "fulfilled" }],
    ["an error", constants.NGHTTP2_INTERNAL_ERROR, { reason: { code: "UNAVAILABLE" } }],
  ])("after GOAWAY with %s, unprocessed calls move to a new connection", async (_, code, first) => {
    const { channel, streams, sessions } = await startScripted((stream, index) => {
      if (index === 1) sessions[0]!.goaway(code, 1);
      if (index < 2) return;
      respond(stream);
      if (code === constants.NGHTTP2_NO_ERROR) respond(streams[0]!);
    });
    const outcomes = await Promise.allSettled([get(channel, ""), get(channel, "")]);
    expect(outcomes).toMatchObject([first, { status: "fulfilled" }]);
    await until(() => sessions[0]!.destroyed, "the first connection is closed");
  });

  test("waitForReady waits for a server that starts later", async () => {
    const port = await deadPort();
    const channel = openGrpcChannel(port);
    const failed = deferred();
    channel.onConnectFailed = failed.resolve;
    const reply = new kvServerRpc_Stub(channel).Get({}, { waitForReady: true });
    await failed.promise;
    const server = new GrpcServer(new RpcProvider());
    closeLater(() => server.close(0));
    await server.listen("127.0.0.1", port);
    await expect(reply).rejects.toMatchObject({ code: "UNIMPLEMENTED" });
  });
});

describe("the connection", () => {
  test("is opened by the first call, and again after it is lost", async () => {
    const { channel, sessions } = await startScripted((stream, index) =>
      index === 0 ? stream.session!.destroy() : respond(stream),
    );
    expect(channel.state).toBe("idle");
    const controller = new MprpcController();
    await expect(get(channel, "", controller)).rejects.toMatchObject({ code: "UNAVAILABLE" });
    expect(controller.notSent).toBe(false);
    await get(channel, "");
    expect(sessions).toHaveLength(2);
  });

  test.each([
    ["speaks HTTP/1.1", "HTTP/1.1 400 Bad Request\r\n\r\n"],
    ["is silent", ""],
  ])("fails its calls as not sent if the server %s", async (_, reply) => {
    const { port } = await rawServer((connection) => connection.send(bytes(reply)));
    const controller = new MprpcController();
    const channel = openGrpcChannel(port, { connectTimeoutMs: 100 });
    await expect(get(channel, "", controller)).rejects.toMatchObject({
      code: "UNAVAILABLE",
      message: expect.stringContaining(`127.0.0.1:${port}`),
    });
    expect(controller.notSent).toBe(true);
  });

  test("is closed if a ping gets no response", async () => {
    const emptySettings = Buffer.of(0, 0, 0, 4, 0, 0, 0, 0, 0);
    const { port } = await rawServer((connection) => connection.send(emptySettings));
    const channel = openGrpcChannel(port, { keepaliveMs: 10, keepaliveTimeoutMs: 10 });
    await expect(get(channel, "")).rejects.toThrow(/did not respond to a ping/);
  });

  test("stays open while the server responds to pings", async () => {
    const { port } = await startScripted((stream) => {
      let pings = 0;
      stream.session!.on("ping", () => ++pings === 2 && !stream.closed && respond(stream));
    });
    const channel = openGrpcChannel(port, { keepaliveMs: 5, keepaliveTimeoutMs: 200 });
    // The server is in this process, so a stall can make it miss a ping.
    expect(text((await get(channel, "", { retry: { maxAttempts: 9 } })).Value)).toBe("ok");
  });

  test("keeps the process alive only while a call is in flight", async () => {
    const { port } = await startScripted((stream) => respond(stream));
    const events: string[] = [];
    const createSocket = (): Socket => {
      const socket = connect(port, "127.0.0.1");
      for (const name of ["ref", "unref"] as const)
        vi.spyOn(socket, name).mockImplementation(() => (events.push(name), socket));
      return socket;
    };
    const channel = openGrpcChannel(port, { createSocket });
    await get(channel, "");
    expect(events.at(-1)).toBe("unref");
    const reply = get(channel, "");
    expect(events.at(-1)).toBe("ref");
    await reply;
  });

  test("is closed by close(), which cancels the calls", async () => {
    const { channel, streams, sessions } = await startScripted(() => {});
    const reply = get(channel, "");
    await until(() => streams.length === 1, "the call");
    channel.close();
    await expect(reply).rejects.toMatchObject({ code: "CANCELLED" });
    await expect(get(channel, "")).rejects.toMatchObject({ code: "UNAVAILABLE" });
    await until(() => sessions[0]!.destroyed, "the connection is closed");
  });
});

describe("backpressure", () => {
  test("calls beyond the server's limit of streams wait in the queue", async () => {
    const { channel, streams } = await startScripted(() => {}, {
      settings: { maxConcurrentStreams: 2 },
    });
    const replies = ["a", "b", "c"].map((key) => get(channel, key));
    await until(() => streams.length === 2, "two calls");
    const late = new MprpcController({ timeoutMs: 1 });
    await expect(get(channel, "", late)).rejects.toMatchObject({ code: "DEADLINE_EXCEEDED" });
    expect(late.notSent).toBe(true);
    for (let index = 0; index < 3; index++) {
      await until(() => streams.length > index, "the next call");
      respond(streams[index]!);
    }
    await Promise.all(replies);
  });

  test("an unread stream stops its handler, but not other calls", async () => {
    const { port, service } = await startGrpc({}, new Feed());
    const messages = service.streamEndlessly(10_000);
    const channel = openGrpcChannel(port, { streamWindowBytes: 65_536 });
    const stream = watch(channel);
    await stream.next();
    expect(await settledCount(() => messages.made)).toBeLessThan(100);
    expect(text((await get(channel, "other")).Value)).toBe("other");
    for await (const _ of stream) if (messages.made > 200) break;
    await until(() => messages.closed === 1, "the end of the iterator");
  });

  test("replies that are still unread when the connection closes are delivered", async () => {
    const values = Array.from({ length: 30 }, (_, index) => `${index}`.padEnd(20));
    const body = Buffer.concat(values.map((value) => compressed(message(value).subarray(5))));
    const { port, sessions } = await startScripted((stream) => {
      respond(stream, body, ok, { "grpc-encoding": "gzip" });
      stream.session!.close();
    });
    const stream = watch(openGrpcChannel(port, { streamWindowBytes: body.length + 1 }));
    await until(() => sessions[0]?.destroyed === true, "the connection is closed");
    expect(await collect(stream)).toEqual({ values, error: null });
  });

  test.each([undefined, "gzip"] as const)(
    "requests are pulled as the server reads them, and canceling does not end them (compression: %s)",
    async (compression) => {
      const { port, streams } = await startScripted(() => {});
      const Key = Buffer.from(crypto.getRandomValues(new Uint8Array(10_000)));
      let pulled = 0;
      function* requests() {
        for (; ; pulled++) yield { Key };
      }
      const controller = new MprpcController();
      const reply = join(openGrpcChannel(port, { compression }), requests(), controller);
      await until(() => streams.length === 1, "the call");
      expect(await settledCount(() => pulled)).toBeLessThan(100);
      streams[0]!.resume();
      await until(() => pulled > 100, "more requests");
      controller.startCancel();
      await expect(reply).rejects.toMatchObject({ code: "CANCELLED" });
      await until(() => streams[0]!.closed, "the reset");
      expect(streams[0]!.rstCode).toBe(constants.NGHTTP2_CANCEL);
    },
  );
});

test("a request stream that throws never looks complete to the handler", async () => {
  const { port, service } = await startGrpc({}, new Upload());
  const [read, outcomes] = [deferred(), [] as string[]];
  service.join = async (requests) => {
    try {
      for await (const _ of requests) read.resolve();
      outcomes.push("complete");
    } catch {
      outcomes.push("failed");
    }
    return {};
  };
  async function* failing() {
    yield* keys("a");
    await read.promise;
    throw new Error("disk error");
  }
  await expect(join(openGrpcChannel(port), failing())).rejects.toThrow(/disk error/);
  await until(() => outcomes.length > 0, "the end of the handler");
  expect(outcomes).toEqual(["failed"]);
});

test("a request over the channel's limit is not sent", async () => {
  const { port } = await startGrpc({}, new Feed());
  const controller = new MprpcController();
  const reply = get(openGrpcChannel(port, { maxRequestBytes: 10 }), "x".repeat(9), controller);
  await expect(reply).rejects.toThrow("the request is 11 bytes; maxRequestBytes is 10");
  expect(controller.notSent).toBe(true);
});

test("a call made for a handler ends with its parent", async () => {
  const { port, service } = await startGrpc({}, new Feed());
  const { controllers, release } = hold(service, "get");
  const parent = new MprpcController();
  const reply = get(openGrpcChannel(port), "", { parent });
  await until(() => controllers.length === 1, "the call");
  parent.startCancel();
  await expect(reply).rejects.toMatchObject({ code: "CANCELLED" });
  await until(() => controllers[0]!.isCanceled(), "the cancellation");
  release();
});
