import { once } from "node:events";
import { connect, type ClientHttp2Session, type IncomingHttpHeaders } from "node:http2";
import { describe, expect, test } from "vitest";
import { KiB, MiB } from "../../../lib/bytes.js";
import { RpcHeaderCodec } from "../../../proto/index.js";
import { GrpcServer } from "../../../rpc/grpc/index.js";
import {
  RpcError,
  RpcStatus,
  type CallerClassifier,
  type MethodDescriptor,
  type RpcProvider,
  type RpcProviderOptions,
  type RpcService,
} from "../../../rpc/index.js";
import { unauthenticatedLimits } from "../../../rpc/server/admission.js";
import { bytes } from "../../support/bytes.js";
import { encode } from "../../support/encoding.js";
import { framed, postTo } from "../grpc/support.js";
import { closeLater, rawClient, serve, settled, until, type RawSocket } from "../support.js";
import { frame, readReplies } from "../wireFrames.js";

const { OK, UNAUTHENTICATED, RESOURCE_EXHAUSTED, INVALID_ARGUMENT } = RpcStatus;
const { maxCalls, maxStreams, maxHandshakeBytes, maxTotalBytes } = unauthenticatedLimits;

const classifyCaller: CallerClassifier = ({ metadata, origin }) =>
  origin.principal !== undefined || metadata.has("token")
    ? null
    : new RpcError(UNAUTHENTICATED, "log in");
const token = { metadata: [{ key: "token", value: bytes("1") }] };

/** Returns a request of about `size` bytes with one field. */
const sized = (size: number): Buffer =>
  encode(RpcHeaderCodec, { service_name: Buffer.alloc(size) });
const small = sized(10);
/** Returns a request with `count` empty submessages. */
const manyFields = (count: number): Buffer => Buffer.alloc(2 * count, Buffer.of(0x32, 0));

/** `Echo` replies immediately. `Hold`, `Wait` and `Upload` complete when they are canceled. */
async function start(options: RpcProviderOptions = { classifyCaller }) {
  const seen = { decoded: 0, running: 0 };
  const request = {
    encode: () => {},
    decode: (message: Uint8Array) => (seen.decoded++, RpcHeaderCodec.decode(message)),
  };
  const response = { encode: () => {}, decode: () => {} };
  const method = (serviceName: string, name: string, more = {}): MethodDescriptor => ({
    serviceName,
    name,
    index: 0,
    request,
    response,
    ...more,
  });
  const methods = [
    method("S", "Echo"),
    method("S", "Hold"),
    method("S", "Wait", { waits: true }),
    method("S", "Upload", { kind: "client_stream" }),
  ];
  const service: RpcService = {
    descriptor: { name: "S", fullName: "S", methods },
    callMethod({ name }, controller, _request, done) {
      if (name === "Echo") return done({});
      seen.running++;
      controller.notifyOnCancel(() => {
        seen.running--;
        done({});
      });
    },
  };
  const door: RpcService = {
    descriptor: { name: "Door", fullName: "Door", methods: [method("Door", "Login")] },
    authenticates: true,
    callMethod(_method, { origin }, _request, done) {
      origin.authenticate!({ privileged: false });
      done({});
    },
  };
  const { provider, port } = await serve([service, door], options);
  const server = new GrpcServer(provider);
  const address = await server.listen("127.0.0.1", 0);
  closeLater(() => server.close(0));
  const openGrpc = (): ClientHttp2Session => {
    const session = connect(`http://127.0.0.1:${address.port}`).on("error", () => {});
    closeLater(() => session.destroy());
    return session;
  };
  return { provider, port, seen, openGrpc };
}

test("the calls of a closed connection stay charged until their handlers finish", async () => {
  const { provider, port } = await start();
  const handlers: ((reply: unknown) => void)[] = [];
  provider.shared.methods.findPath("/Door/Login")!.service.callMethod = (
    _method,
    _controller,
    _request,
    done,
  ) => void handlers.push(done);
  const probe = async () => ask(await rawClient(port), call("Echo", small));
  const body = sized(maxHandshakeBytes - 100);
  while (handlers.length * body.length < maxTotalBytes - 50 * body.length) {
    const [client, expected] = [await rawClient(port), handlers.length + 50];
    client.send(Buffer.concat(Array.from({ length: 50 }, () => call("Login", body))));
    await until(() => handlers.length === expected, "the handlers");
    client.socket.resetAndDestroy();
    await until(() => provider.connections === 0, "the disconnect");
  }
  expect(await ask(await rawClient(port), call("Login", small))).toBe(RESOURCE_EXHAUSTED);
  expect(await probe()).toBe(OK);
  for (const done of handlers) done({});
  expect(provider.shared.limits.abandoned.costBytes).toBe(0);
});

let lastId = 0;

function call(name: string, body: Buffer, header = {}): Buffer {
  const service_name = bytes(name === "Login" ? "Door" : "S");
  return frame({ service_name, method_name: bytes(name), call_id: ++lastId, ...header }, body);
}

/** Sends `request` and returns the status of the next reply. */
async function ask(client: RawSocket, request: Buffer): Promise<number> {
  const getReplies = () => readReplies(client.received).filter(({ call_id }) => call_id > 0);
  const { length } = getReplies();
  client.send(request);
  await until(() => getReplies().length > length, "a reply");
  return getReplies()[length]!.status;
}

/** Starts a gRPC call, and resolves with its status. */
function askGrpc(
  session: ClientHttp2Session,
  name: string,
  data: Buffer,
  headers = {},
  ends = true,
) {
  const stream = session.request({ ...postTo(`/S/${name}`), ...headers }).on("error", () => {});
  if (ends) stream.end(data);
  else stream.write(data);
  return new Promise<number>((resolve) => {
    const onHeaders = ({ "grpc-status": status }: IncomingHttpHeaders): void => {
      if (status !== undefined) resolve(Number(status));
    };
    stream.on("response", onHeaders).on("trailers", onHeaders).resume();
  });
}

const getHeldBytes = ({ shared: { limits } }: RpcProvider): number =>
  limits.clients.costBytes + limits.unauthenticated.costBytes;

describe("an unauthenticated caller", () => {
  test("has a large mprpc request rejected without decoding, even before its body arrives", async () => {
    const { port, seen } = await start();
    const client = await rawClient(port);
    expect(await ask(client, call("Echo", sized(8 * KiB)))).toBe(UNAUTHENTICATED);
    const large = call("Echo", sized(MiB));
    expect(await ask(client, large.subarray(0, 100))).toBe(UNAUTHENTICATED);
    client.send(large.subarray(100));
    expect(await ask(client, call("Echo", small))).toBe(OK);
    expect(seen.decoded).toBe(1);
  });

  test("has a large gRPC request or stream message rejected without decoding, even before its body arrives", async () => {
    const { openGrpc, seen } = await start();
    const session = openGrpc();
    const large = framed(sized(8 * KiB));
    for (const name of ["Echo", "Upload"])
      for (const data of [large, large.subarray(0, 5)])
        expect(await askGrpc(session, name, data, {}, false)).toBe(UNAUTHENTICATED);
    expect(seen.decoded).toBe(0);
    // A credential applies to one call only.
    expect(await askGrpc(session, "Echo", large, { token: "1" })).toBe(OK);
    expect(await askGrpc(session, "Echo", large)).toBe(UNAUTHENTICATED);
  });

  test("can't send a large message on an mprpc stream", async () => {
    const { port, seen } = await start();
    const client = await rawClient(port);
    client.send(call("Upload(stream)", Buffer.alloc(0)));
    const message = frame({ call_id: lastId, flags: 32 }, sized(8 * KiB));
    expect(await ask(client, message)).toBe(UNAUTHENTICATED);
    expect(seen.decoded).toBe(0);
  });

  test("may send a larger handshake, and any request behind it", async () => {
    const { port } = await start();
    const client = await rawClient(port);
    client.send(Buffer.concat([call("Login", sized(60 * KiB)), call("Hold", sized(MiB))]));
    await client.receive(1);
    expect(await ask(client, call("Echo", sized(MiB)))).toBe(OK);
    expect(readReplies(client.received).map(({ status }) => status)).not.toContain(UNAUTHENTICATED);
  });

  test.each([
    ["Hold", maxCalls],
    ["Wait", maxStreams],
  ])("gets few %s calls, which don't count against users", async (name, limit) => {
    const { port, seen } = await start({ classifyCaller, maxTotalCallsInFlight: 2 });
    const client = await rawClient(port);
    const calls = Array.from({ length: limit + 1 }, () => call(name, small));
    expect(await ask(client, Buffer.concat(calls))).toBe(UNAUTHENTICATED);
    expect(seen.running).toBe(limit);
    (await rawClient(port)).send(call(name, small, token));
    await until(() => seen.running === limit + 1, "the user's call");
  });

  test("can't keep many incomplete gRPC requests open", async () => {
    const session = (await start()).openGrpc();
    const open = () => askGrpc(session, "Echo", Buffer.of(0), {}, false);
    const statuses = Array.from({ length: maxCalls + maxStreams + 1 }, open);
    expect(await Promise.race(statuses)).toBe(UNAUTHENTICATED);
  });

  test("is evicted if it holds the most when the total is exceeded, while an older login survives", async () => {
    const { port, provider, seen } = await start();
    const login = await rawClient(port);
    login.send(call("Hold", small));
    await until(() => seen.running === 1, "the first call");
    const head = call("Login", Buffer.alloc(0), { args_size: maxHandshakeBytes });
    const flood: RawSocket[] = [];
    for (let i = 0; i < maxTotalBytes / maxHandshakeBytes + 10; i++)
      flood.push(await rawClient(port));
    for (const client of flood) client.send(head);
    await until(() => flood.filter(({ ending }) => ending === "RST").length >= 10, "evictions");
    expect(getHeldBytes(provider)).toBeLessThanOrEqual(maxTotalBytes);
    expect(await ask(login, call("Login", small))).toBe(OK);
  });

  test("loses its connection to a new client when maxConnections is reached, unlike a user", async () => {
    const { port, provider, openGrpc } = await start({ classifyCaller, maxConnections: 150 });
    const user = await rawClient(port);
    await ask(user, call("Login", small));
    const oldest = openGrpc();
    await askGrpc(oldest, "Echo", framed(small));
    const evicted = once(oldest, "close").catch(() => {});
    for (let i = 0; i < 300; i++) await rawClient(port);
    await evicted;
    const newcomer = await rawClient(port);
    expect(await ask(newcomer, call("Echo", small))).toBe(OK);
    expect(await askGrpc(openGrpc(), "Echo", framed(small), { token: "1" })).toBe(OK);
    expect(await ask(user, call("Echo", small))).toBe(OK);
    expect(provider.clients).toBeLessThanOrEqual(150);
  });
});

describe("maxTotalRequestBytes", () => {
  const options = { maxTotalRequestBytes: MiB };
  const large = sized(400 * KiB);

  test("covers all connections and ports, and still admits small requests", async () => {
    const first = await start(options);
    const second = await start({ sharesLimitsWith: first.provider });
    const holder = await rawClient(first.port);
    holder.send(call("Wait", large));
    void askGrpc(second.openGrpc(), "Wait", framed(sized(620 * KiB)));
    await until(() => first.seen.running + second.seen.running === 2, "both calls");
    const client = await rawClient(second.port);
    expect(await ask(client, call("Echo", sized(20 * KiB)))).toBe(RESOURCE_EXHAUSTED);
    const waiting = askGrpc(first.openGrpc(), "Echo", framed(large));
    await until(() => first.provider.shared.limits.waiters.size === 1, "the gRPC call to wait");
    expect(await ask(client, call("Echo", sized(10 * KiB)))).toBe(OK);
    holder.socket.destroy();
    await until(() => first.seen.running === 0, "the cancellation");
    expect(await waiting).toBe(OK);
    expect(await ask(client, call("Echo", sized(300 * KiB)))).toBe(OK);
  });

  test("counts incomplete requests", async () => {
    const { port, provider, openGrpc } = await start(options);
    (await rawClient(port)).send(call("Echo", large).subarray(0, -1));
    void askGrpc(openGrpc(), "Echo", framed(large).subarray(0, -1), {}, false);
    await until(() => getHeldBytes(provider) > 800 * KiB, "both requests");
    expect(await ask(await rawClient(port), call("Echo", large))).toBe(RESOURCE_EXHAUSTED);
  });

  test("counts the decoded size of requests and of queued stream messages", async () => {
    const { port, openGrpc } = await start(options);
    const wide = manyFields(20_000);
    expect(await ask(await rawClient(port), call("Wait", wide))).toBe(RESOURCE_EXHAUSTED);
    for (const name of ["Wait", "Upload"])
      expect(await askGrpc(openGrpc(), name, framed(wide))).toBe(RESOURCE_EXHAUSTED);
  });

  test("is released completely, however calls end", async () => {
    const { port, provider, openGrpc, seen } = await start({ classifyCaller, maxCallsInFlight: 2 });
    const [client, session] = [await rawClient(port), openGrpc()];
    const user = { token: "1" };
    client.send(call("Wait", small));
    client.send(call("Upload(stream)", Buffer.alloc(0), token));
    client.send(frame({ call_id: lastId, flags: 32 }, manyFields(100)));
    await ask(client, call("Echo", Buffer.of(0xff), token));
    await ask(client, call("Echo", large, token));
    client.send(call("Echo", large, token).subarray(0, -1));
    void askGrpc(session, "Wait", framed(small));
    await askGrpc(session, "Echo", framed(Buffer.of(0xff)), user);
    await askGrpc(session, "Echo", framed(large), user);
    await askGrpc(session, "Hold", framed(small), { ...user, "grpc-timeout": "1m" });
    void askGrpc(session, "Upload", framed(manyFields(100)), user, false);
    void askGrpc(session, "Echo", framed(small), user, false);
    for (let i = 0; i < 5; i++) void askGrpc(session, "Hold", framed(small), user);
    await until(() => seen.running === 6, "the calls");
    await settled();
    client.socket.destroy();
    session.destroy();
    await until(() => provider.clients === 0 && seen.running === 0, "the disconnects");
    expect(getHeldBytes(provider)).toBe(0);
  });
});

test("a request with more than maxRequestFields fields is rejected, unlike a reply", async () => {
  const { port, openGrpc } = await start({ maxRequestFields: 1000 });
  const client = await rawClient(port);
  expect(await ask(client, call("Echo", manyFields(1000)))).toBe(OK);
  expect(await ask(client, call("Echo", manyFields(1001)))).toBe(INVALID_ARGUMENT);
  expect(readReplies(client.received).at(-1)!.error_text).toContain("maxRequestFields");
  for (const name of ["Echo", "Upload"])
    expect(await askGrpc(openGrpc(), name, framed(manyFields(1001)))).toBe(INVALID_ARGUMENT);
  expect(RpcHeaderCodec.decode(manyFields(1001)).metadata).toHaveLength(1001);
});
