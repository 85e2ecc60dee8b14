import { describe, expect, test } from "vitest";
import { RpcReplyHeaderCodec } from "../../../proto/index.js";
import { ByteWriter } from "../../../rpc/byteWriter.js";
import { goAwayFlag, replyPingFlag } from "../../../rpc/frames/framing.js";
import { maxRetiredConnections } from "../../../rpc/mprpcChannel.js";
import { bytes } from "../../support/bytes.js";
import { encode } from "../../support/encoding.js";
import { GetReplyCodec, kvServerRpc_Stub } from "../../support/kvServerRpc.js";
import { bufferBytesInUse } from "../../support/memory.js";
import {
  closeLater,
  connectKv,
  openChannel,
  rawServer,
  text,
  until,
  type RawSocket,
} from "../support.js";
import { replyFrame, scriptedServer } from "../wireFrames.js";

/** Whatever a faulty server does, calls fail with the right status and the client's memory stays bounded. */

const MiB = 1 << 20;
const beyond = (maxReplyBytes: number) => ({
  code: "RESOURCE_EXHAUSTED",
  message: expect.stringMatching(
    new RegExp(`^the reply is \\d+ bytes; maxReplyBytes is ${maxReplyBytes}$`),
  ) as string,
});

/** Returns a frame header without its body. */
function announced(callId: number, replySize: number): Buffer {
  return new ByteWriter()
    .byte(0)
    .bytes(encode(RpcReplyHeaderCodec, { call_id: callId, reply_size: replySize }))
    .finish();
}

function v1Reply(size: number): Buffer {
  return encode(GetReplyCodec, { Value: new Uint8Array(size) });
}

/** Starts a protocol v1 server that calls `response` for the nth request. */
async function v1Server(response: (connection: RawSocket, n: number) => void) {
  let n = 0;
  return rawServer((connection) => connection.socket.on("data", () => response(connection, n++)));
}

describe("a reply over the limit", () => {
  test("from a v2 server fails only its call, whether or not the body arrives", async () => {
    const held: number[] = [];
    const server = await scriptedServer((connection, { call_id }, n) => {
      if (n === 0) connection.send(replyFrame({ call_id }));
      else held.push(call_id);
    });
    const { channel, stub } = connectKv(server.port, { maxReplyBytes: MiB });
    await stub.Get({});
    const calls = Promise.allSettled([stub.Get({}), stub.Get({}), stub.Get({})]);
    await until(() => held.length === 3, "all requests have arrived");
    const [connection] = server.connections;
    const before = bufferBytesInUse();
    const part = Buffer.alloc(MiB);
    connection!.send(announced(held[0]!, 256 * MiB));
    for (let sent = 0; sent < 256; sent++) connection!.send(part);
    connection!.send(replyFrame({ call_id: held[1]! }));
    connection!.send(announced(held[2]!, 0xffff_ffff));
    const failed = { status: "rejected", reason: beyond(MiB) };
    expect(await calls).toMatchObject([failed, { status: "fulfilled" }, failed]);
    expect(bufferBytesInUse() - before).toBeLessThan(16 * MiB);
    expect(channel.state).toBe("ready");
  });

  test.each([
    ["complete, in one chunk", v1Reply(5_000)],
    ["announced and never sent", Buffer.from("0affffffff0f", "hex")],
    ["announced within a group", Buffer.from("0b12ffffffff0f", "hex")],
    ["without a length prefix", Buffer.alloc(8_000, "1801")],
  ])("from a v1 server, %s: same status, and the next call reconnects", async (...row) => {
    const server = await v1Server((connection, n) => {
      connection.send(n === 1 ? row[1] : v1Reply(10));
    });
    const { stub } = connectKv(server.port, { maxReplyBytes: 1_000 });
    await stub.Get({});
    const large = stub.Get({}, { timeoutMs: 60_000 });
    const behind = stub.Get({});
    await expect(large).rejects.toMatchObject(beyond(1_000));
    expect((await behind).Value).toHaveLength(10);
    expect(server.connections).toHaveLength(2);
  });

  test("from a v1 server on the first call does not trigger a backoff", async () => {
    const server = await v1Server((connection, n) => {
      connection.send(n === 0 ? v1Reply(5_000) : v1Reply(10));
    });
    const options = { maxReplyBytes: 1_000, minBackoffMs: 60_000, maxBackoffMs: 60_000 };
    const { stub } = connectKv(server.port, options);
    await expect(stub.Get({})).rejects.toMatchObject(beyond(1_000));
    expect((await stub.Get({})).Value).toHaveLength(10);
  });
});

describe("a header over the limit", () => {
  test("closes the connection and fails all its calls with UNAVAILABLE", async () => {
    const server = await scriptedServer((connection, { call_id }, n) => {
      const metadata = [{ key: "k", value: new Uint8Array(n === 2 ? 2_000 : 10) }];
      if (n !== 1) connection.send(replyFrame({ call_id, metadata }));
    });
    const { stub } = connectKv(server.port, { maxHeaderBytes: 1_000 });
    await stub.Get({});
    const calls = await Promise.allSettled([stub.Get({}), stub.Get({})]);
    for (const call of calls) {
      expect(call).toMatchObject({
        reason: {
          code: "UNAVAILABLE",
          message: expect.stringContaining("violated the protocol: header exceeds 1000") as string,
        },
      });
    }
    await stub.Get({});
    expect(server.connections).toHaveLength(2);
  });
});

describe("a reply that arrives in tiny chunks", () => {
  test("from a v2 server is still subject to frameTimeoutMs", async () => {
    const server = await scriptedServer((connection, { call_id }, n) => {
      if (n === 0 || server.connections.length > 1) {
        connection.send(replyFrame({ call_id }));
        return;
      }
      connection.send(announced(call_id, 100_000));
      const drip = setInterval(() => connection.send(Buffer.of(0)), 5);
      closeLater(() => clearInterval(drip));
    });
    const { stub } = connectKv(server.port, { frameTimeoutMs: 100 });
    await stub.Get({});
    await expect(stub.Get({}, { timeoutMs: 60_000 })).rejects.toMatchObject({
      code: "UNAVAILABLE",
      message: expect.stringMatching(/incomplete reply from \S+ after 100 ms/) as string,
    });
    await stub.Get({});
  });

  test("from a v1 server, within a group, is scanned only once", async () => {
    // Rescanning from the start for each of the 4,000 chunks would take minutes.
    const inner = Buffer.alloc(4_000_000, Buffer.from("1801", "hex"));
    const whole = Buffer.concat([Buffer.from("a306", "hex"), inner, Buffer.from("a406", "hex")]);
    const server = await v1Server(({ socket }) => {
      let at = 0;
      const next = (): void => {
        if (at >= whole.length) return;
        socket.write(whole.subarray(at, (at += 1_000)));
        setImmediate(next);
      };
      next();
    });
    const { stub } = connectKv(server.port);
    expect(text((await stub.Get({})).Value)).toBe("");
  });
});

describe("a server", () => {
  test("that sends pings and never reads the pongs does not grow the client's memory", async () => {
    const ping = replyFrame({ flags: replyPingFlag });
    const flood = Buffer.alloc(500_000 * ping.length, ping);
    const server = await scriptedServer((connection, { call_id }, n) => {
      if (n > 0) return;
      connection.send(replyFrame({ call_id }));
      connection.socket.pause();
      connection.send(Buffer.concat([flood, replyFrame({ call_id: 0, flags: goAwayFlag })]));
    });
    const channel = openChannel(server.port);
    let lost = 0;
    channel.onConnectionLost = () => lost++;
    await new kvServerRpc_Stub(channel).Get({});
    await until(() => lost === 1, "all pings are read");
    server.connections[0]!.socket.resume();
    await server.connections[0]!.ended();
    const { receivedBytes } = server.connections[0]!;
    expect(receivedBytes).toBeGreaterThan(0);
    expect(receivedBytes).toBeLessThan(flood.length / 20);
  });

  test("that rejects new calls and completes none leaves few connections open", async () => {
    const goAway = replyFrame({ flags: goAwayFlag });
    const server = await scriptedServer((connection, { call_id }, n) => {
      connection.send(n === 0 ? replyFrame({ call_id }) : goAway);
    });
    const { channel, stub } = connectKv(server.port);
    const most = maxRetiredConnections;
    const codes: string[] = [];
    for (let round = 0; round < most + 10; round++) {
      await stub.Get({ Key: bytes("first") });
      stub.Get({}).catch(({ code }: { code: string }) => codes.push(code));
      await until(() => channel.state === "idle", "the channel has received the goaway");
    }
    await until(() => codes.length === 10, "the oldest calls have failed");
    expect(new Set(codes)).toEqual(new Set(["UNAVAILABLE"]));
    const open = server.connections.filter(({ ending }) => ending === "open");
    expect(open.length).toBeLessThanOrEqual(most + 1);
    channel.close();
  });
});
