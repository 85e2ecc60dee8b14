/** Every listener under every abuse by an unauthenticated client: the ledger and the heap return to their baseline. */

import { once } from "node:events";
import { connect, type Socket } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { afterAll, beforeAll, describe, expect, test, vi } from "vitest";
import { Access_Stub } from "../../../proto/index.js";
import { ByteWriter } from "../../../rpc/byteWriter.js";
import { addPrefix } from "../../../rpc/grpc/messageFrames.js";
import { RpcProvider } from "../../../rpc/index.js";
import {
  Account,
  unauthenticatedLimits,
  type SharedLimits,
} from "../../../rpc/server/admission.js";
import { TcpPort } from "../../../rpc/tcpPort.js";
import { flag, frame, noContent, preface, type } from "../../rpc/http2/support.js";
import { eventually } from "../../support/eventually.js";
import { InProcessCluster } from "../../support/inProcessCluster.js";
import { collectGarbage } from "../../support/memory.js";
import { sampleCases } from "../../support/thorough.js";

interface Listener {
  /** Added to the node's port. */
  readonly offset: number;
  readonly greeting?: Buffer;
  /** Encodes a connection's `nth` request: a wrong login, which is the slowest, or a page. */
  encode(nth: number, name: string): Buffer;
}

const login = (name: string) =>
  new ByteWriter().byte(0x0a).string(name).byte(0x12).string("wrong").finish();
const jsonLogin = (name: string) => Buffer.from(JSON.stringify({ name, password: "wrong" }));
const basic = (name: string) => ({ authorization: `Basic ${btoa(`${name}:wrong`)}` });
const authenticate = "/etcdserverpb.Auth/Authenticate";
const json = { "content-type": "application/json" };

function mprpc(version: 1 | 2): Listener {
  return {
    offset: 0,
    encode(nth, name) {
      const body = login(name);
      const writer = new ByteWriter().fork().byte(0x0a).string("Access").byte(0x12).string("Login");
      return writer
        .field(0x18, body.length)
        .field(0x20, version === 1 ? 0 : nth + 1)
        .ldelim()
        .raw(body)
        .finish();
    },
  };
}

type Describe = (name: string) => [headers: Record<string, string>, body?: Buffer];

function http1(offset: number, path: string, describeRequest: Describe): Listener {
  return {
    offset,
    encode(_, name) {
      const [headers, body = noContent] = describeRequest(name);
      const lines = Object.entries({
        ...headers,
        host: "localhost",
        "content-length": body.length,
      }).map((pair) => `${pair.join(": ")}\r\n`);
      return Buffer.concat([
        Buffer.from(
          `${body.length > 0 ? "POST" : "GET"} ${path} HTTP/1.1\r\n${lines.join("")}\r\n`,
        ),
        body,
      ]);
    },
  };
}

/** An HPACK string literal. Its length has a 7-bit prefix, and continues like a protobuf varint. */
function literal(text: string): Buffer {
  const writer = new ByteWriter().byte(Math.min(127, text.length));
  return (text.length < 127 ? writer : writer.uint32(text.length - 127))
    .raw(Buffer.from(text))
    .finish();
}

function http2(path: string, describeRequest: Describe): Listener {
  return {
    offset: 2_000,
    greeting: Buffer.concat([preface, frame(type.settings, 0, 0, noContent)]),
    encode(nth, name) {
      const [headers, body = noContent] = describeRequest(name);
      const fields = {
        ":method": body.length > 0 ? "POST" : "GET",
        ":scheme": "http",
        ":path": path,
        ...headers,
      };
      const block = Object.entries(fields).flatMap((pair) => [Buffer.of(0), ...pair.map(literal)]);
      const id = 2 * nth + 1;
      const frames = [frame(type.headers, flag.endHeaders, id, Buffer.concat(block))];
      for (let at = 0; at < body.length; at += 16_384)
        frames.push(frame(type.data, 0, id, body.subarray(at, at + 16_384)));
      return Buffer.concat([...frames, frame(type.data, flag.end, id, noContent)]);
    },
  };
}

const token = "t".repeat(32);
const asViewer: Describe = (name) => [{ authorization: `Basic ${btoa(`viewer:${token}`)}`, name }];

const listeners: Record<string, Listener> = {
  "mprpc v1": mprpc(1),
  "mprpc v2": mprpc(2),
  gRPC: http2(authenticate, (name) => [
    { "content-type": "application/grpc" },
    addPrefix(login(name), false),
  ]),
  "Connect over HTTP/1": http1(2_000, authenticate, (name) => [json, jsonLogin(name)]),
  "Connect over HTTP/2": http2(authenticate, (name) => [json, jsonLogin(name)]),
  "the gateway over HTTP/1": http1(2_000, "/v3/auth/authenticate", (name) => [{}, jsonLogin(name)]),
  "the gateway over HTTP/2": http2("/v3/auth/authenticate", (name) => [{}, jsonLogin(name)]),
  "etcd's pages over HTTP/1": http1(2_000, "/metrics", (name) => [basic(name)]),
  "etcd's pages over HTTP/2": http2("/metrics", (name) => [basic(name)]),
  "the admin API": http1(1_000, "/api/keys", (name) => [basic(name)]),
  "the admin event stream": http1(1_000, "/api/events", asViewer),
  "the admin UI": http1(1_000, "/", asViewer),
};

function repeat(listener: Listener, count: number, name = "root"): Buffer {
  return Buffer.concat(Array.from({ length: count }, (_, nth) => listener.encode(nth, name)));
}

/** Each connection sends these bytes, and reads nothing. */
const abuses: Record<string, { encode(listener: Listener): Buffer; disconnects?: boolean }> = {
  pipelining: { encode: (listener) => repeat(listener, 1_000) },
  "unfinished requests": {
    encode: (listener) => repeat(listener, 1, "x".repeat(2_000)).subarray(0, -20),
  },
  "unread replies": { encode: (listener) => repeat(listener, 4) },
  "disconnects in mid-work": { encode: (listener) => repeat(listener, 4), disconnects: true },
  "oversized fields": {
    encode: (listener) => repeat(listener, 4, "x".repeat(120_000)),
    disconnects: true,
  },
};

let cluster: InProcessCluster;
let limits: SharedLimits;

beforeAll(async () => {
  const serve = vi.spyOn(TcpPort.prototype, "serve");
  cluster = await InProcessCluster.start(1, { adminPort: -1 }, { etcd: true });
  limits = serve.mock.calls.flat().findLast((each) => each instanceof RpcProvider)!.shared.limits;
  serve.mockRestore();
  const channel = cluster.connect(0);
  for (const user of ["viewer", "root"]) {
    const admin = user === "root";
    const add_secret = { user, id: Uint8Array.of(1), password: token, is_token: !admin };
    await new Access_Stub(channel).Change({ set_user: { name: user, admin }, add_secret });
  }
  channel.close();
});
afterAll(() => cluster.close());

async function send({ offset, greeting = noContent }: Listener, bytes: Buffer): Promise<Socket> {
  const socket = connect(cluster.nodes[0]!.port + offset, "127.0.0.1");
  await once(socket, "connect");
  socket.on("error", () => {}).write(Buffer.concat([greeting, bytes]));
  return socket;
}

function measureHeap(): number {
  collectGarbage();
  const { heapUsed, arrayBuffers } = process.memoryUsage();
  return heapUsed + arrayBuffers;
}

function isLedgerEmpty(): boolean {
  const pools = [limits.clients, limits.unauthenticated, limits.abandoned];
  return (
    pools.flatMap((pool) => Object.values(pool) as number[]).every((count) => count === 0) &&
    limits.evictable.size + limits.waiters.size === 0
  );
}

describe.each(Object.entries(listeners))("%s", (_name, listener) => {
  test("charges a request as a call", async () => {
    const addCalls = vi.spyOn(Account.prototype, "addCalls");
    const socket = await send(listener, repeat(listener, 1));
    await eventually("the call", async () => addCalls.mock.calls.length > 0);
    expect(addCalls).toHaveBeenCalledWith(expect.anything(), 1);
    addCalls.mockRestore();
    socket.resetAndDestroy();
  });

  test.each(sampleCases(Object.entries(abuses)))("recovers from %s", async (_abuse, abuse) => {
    const bytes = abuse.encode(listener);
    const baseline = measureHeap();
    const sockets: Socket[] = [];
    for (let count = 0; count < 40; count++) {
      sockets.push(await send(listener, bytes));
      await sleep(1);
      if (abuse.disconnects) sockets.pop()!.resetAndDestroy();
      expect(limits.unauthenticated.costBytes).toBeLessThan(
        1.1 * unauthenticatedLimits.maxTotalBytes,
      );
    }
    for (const socket of sockets.splice(0)) socket.resetAndDestroy();
    await eventually("an empty ledger", async () => isLedgerEmpty());
    await eventually("the heap's baseline", async () => measureHeap() < baseline + 4_000_000);
  });
});
