import { describe, expect, test } from "vitest";
import { RpcHeaderCodec, type RpcHeader } from "../../../proto/index.js";
import { MprpcController, RpcStatus } from "../../../rpc/index.js";
import { bytes } from "../../support/bytes.js";
import { encode } from "../../support/encoding.js";
import { GetReplyCodec, type GetReply } from "../../support/kvServerRpc.js";
import {
  connectKv,
  rawServer,
  settled,
  text,
  until,
  type RawServer,
  type RawSocket,
} from "../support.js";

function reply(value: string): Buffer {
  return encode(GetReplyCodec, { Err: bytes("OK"), Value: bytes(value) });
}

/** Starts a server that treats each chunk as one complete request, as the C++ original does. */
function v1Server(
  response: (connection: RawSocket, request: Buffer) => void,
  port = 0,
): Promise<RawServer> {
  return rawServer((connection) => {
    connection.socket.on("data", (request: Buffer) => response(connection, request));
  }, port);
}

function headerOf(request: Buffer): RpcHeader {
  return RpcHeaderCodec.decode(request.subarray(1, 1 + request[0]!));
}

describe("a channel to a protocol v1 server", () => {
  test("detects the protocol version from the first reply, and then sends only v1 fields", async () => {
    const headers: RpcHeader[] = [];
    const server = await v1Server((connection, request) => {
      headers.push(headerOf(request));
      connection.send(reply("v"));
    });
    const { channel, stub } = connectKv(server.port);
    expect(channel.protocolVersion).toBeUndefined();
    await stub.Get({ Key: bytes("k") });
    expect(channel.protocolVersion).toBe(1);
    await stub.Get({ Key: bytes("k") });
    expect(headers.map((header) => header.call_id > 0)).toEqual([true, false]);
    expect(headers[1]).toMatchObject({ timeout_ms: 0, args_size: 3 });
  });

  test("sends one call at a time, each in one write", async () => {
    let outstanding = 0;
    let most = 0;
    const requests: Buffer[] = [];
    const server = await v1Server((connection, request) => {
      requests.push(request);
      most = Math.max(most, ++outstanding);
      setImmediate(() => {
        outstanding--;
        connection.send(reply(text(request.subarray(-3))));
      });
    });
    const { stub } = connectKv(server.port);
    const keys = Array.from({ length: 20 }, (_, index) => `k${index + 10}`);
    const replies = await Promise.all(keys.map((key) => stub.Get({ Key: bytes(key) })));
    expect(replies.map(({ Value }) => text(Value))).toEqual(keys);
    expect(requests).toHaveLength(20);
    expect(most).toBe(1);
    expect(server.connections).toHaveLength(1);
  });

  test("reads a reply that arrives in chunks (C++ original: misreads it)", async () => {
    const value = "a value that is longer than one recv of the C++ original ".repeat(100);
    const server = await v1Server((connection) => {
      const whole = reply(value);
      const cuts = [1, 2, 3, 6, 100, 1024, whole.length];
      let from = 0;
      const next = (): void => {
        const to = cuts.shift();
        if (to === undefined) return;
        connection.send(whole.subarray(from, to));
        from = to;
        setTimeout(next, 2);
      };
      next();
    });
    const { stub } = connectKv(server.port);
    expect(text((await stub.Get({})).Value)).toBe(value);
  });

  test("does not reuse a connection on which a call has timed out", async () => {
    let silent = false;
    const server = await v1Server((connection) => {
      if (!silent) connection.send(reply("v"));
    });
    const { stub } = connectKv(server.port);
    await stub.Get({});
    silent = true;
    const late = stub.Get({ Key: bytes("late") }, { timeoutMs: 50 });
    const behind = stub.Get({ Key: bytes("behind") }, { timeoutMs: 10_000 });
    await expect(late).rejects.toMatchObject({ code: "DEADLINE_EXCEEDED" });
    // The queued call uses a new connection, so it can't receive the late reply to the first call.
    silent = false;
    await until(() => server.connections.length === 2, "a second connection");
    server.connections[0]!.send(reply("meant for late"));
    server.connections[1]!.send(reply("meant for behind"));
    expect(["v", "meant for behind"]).toContain(text((await behind).Value));
  });

  test("can't detect an empty reply, so the call times out", async () => {
    const server = await v1Server((connection) => connection.send(Buffer.alloc(0)));
    const { stub } = connectKv(server.port);
    await expect(stub.PutAppend({}, { timeoutMs: 50 })).rejects.toMatchObject({
      code: "DEADLINE_EXCEEDED",
    });
  });

  test.each([
    ["FIN", (connection: RawSocket) => connection.socket.end()],
    ["RST", (connection: RawSocket) => connection.socket.resetAndDestroy()],
    ["FIN after half a reply", (connection: RawSocket) => connection.socket.end(Buffer.of(0x0a))],
  ])("fails the call when the server responds with a %s", async (_name, close) => {
    const server = await v1Server(close);
    const { stub } = connectKv(server.port);
    const controller = new MprpcController();
    await expect(stub.Get({}, controller)).rejects.toMatchObject({ code: "UNAVAILABLE" });
    expect(controller.status).toBe(RpcStatus.UNAVAILABLE);
    expect(controller.notSent).toBe(false);
  });

  test.each([
    ["malformed bytes", Buffer.of(0x07, 0x07)],
    ["a message of another type", Buffer.of(0x0a, 0x00, 0x10)],
  ])("fails the call when the server responds with %s", async (_name, garbage) => {
    const server = await v1Server((connection) => connection.socket.end(garbage));
    const { stub } = connectKv(server.port);
    await expect(stub.Get({})).rejects.toMatchObject({ code: "UNAVAILABLE" });
  });

  test("closes the connection after an unsolicited reply", async () => {
    const server = await v1Server((connection) => connection.send(reply("v")));
    const { channel, stub } = connectKv(server.port);
    await stub.Get({});
    const lost = new Promise((resolve) => (channel.onConnectionLost = resolve));
    server.connections[0]!.send(reply("unasked"));
    expect(String(await lost)).toContain("unsolicited reply");
    expect(text((await stub.Get({})).Value)).toBe("v");
    expect(server.connections).toHaveLength(2);
  });

  test("closes the connection when a call is canceled, so that the next call gets its own reply", async () => {
    const held: RawSocket[] = [];
    const server = await v1Server((connection, request) => {
      if (text(request).includes("held")) held.push(connection);
      else connection.send(reply("own"));
    });
    const { stub } = connectKv(server.port);
    await stub.Get({});
    const controller = new MprpcController();
    const canceled = stub.Get({ Key: bytes("held") }, controller);
    await until(() => held.length === 1, "the request arrived");
    controller.startCancel();
    const next: Promise<GetReply> = stub.Get({});
    await expect(canceled).rejects.toMatchObject({ code: "CANCELLED" });
    held[0]!.send(reply("of the canceled one"));
    expect(text((await next).Value)).toBe("own");
    await settled();
    expect(held[0]!.ending).not.toBe("open");
  });
});
