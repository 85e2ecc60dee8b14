import { readFileSync } from "node:fs";
import { Socket } from "node:net";
import { afterEach, describe, expect, test, vi } from "vitest";
import { noBytes } from "../../../lib/bytes.js";
import { ByteWriter } from "../../../rpc/byteWriter.js";
import { RpcError, RpcStatus } from "../../../rpc/index.js";
import { v1ReplyGapMs } from "../../../rpc/v1/v1Connection.js";
import { bytes } from "../../support/bytes.js";
import { encode } from "../../support/encoding.js";
import {
  GetReplyCodec,
  PutAppendArgsCodec,
  type GetArgs,
  type PutAppendArgs,
} from "../../support/kvServerRpc.js";
import {
  hold,
  deferred,
  hex,
  rawClient,
  settled,
  startProvider,
  text,
  until,
  throwSecret,
} from "../support.js";
import { getFrame, frame, kvFrame } from "../wireFrames.js";

afterEach(() => void vi.restoreAllMocks());

const get = (request: GetArgs.$Properties): Buffer => getFrame(0, request);

function replyOf(value: Uint8Array): Buffer {
  return encode(GetReplyCodec, { Err: bytes("OK"), Value: value });
}

/** Records this process's socket writes, and returns a lookup by peer port. */
function watchWrites(): (peerPort: number) => Buffer[] {
  const write = vi.spyOn(Socket.prototype, "write");
  return (peerPort) =>
    write.mock.calls.flatMap(([data], index) => {
      const socket = write.mock.contexts[index];
      const toPeer = socket instanceof Socket && socket.remotePort === peerPort;
      return toPeer && Buffer.isBuffer(data) ? [Buffer.from(data)] : [];
    });
}

/** Records the start time of each write to the client at `peerPort`. */
function watchWriteTimes(peerPort: number): number[] {
  const times: number[] = [];
  const write = Socket.prototype.write;
  vi.spyOn(Socket.prototype, "write").mockImplementation(function (this: Socket, ...args) {
    if (this.remotePort === peerPort) times.push(performance.now());
    return write.apply(this, args);
  });
  return times;
}

const everyByte = Uint8Array.from({ length: 256 }, (_, index) => index);

describe("a provider with a protocol v1 client", () => {
  test.each([
    ["0 bytes", new Uint8Array(0)],
    ["every byte value", everyByte],
    ["1 MiB", new Uint8Array(1 << 20).fill(0xa5)],
  ])("sends a value of %s as a bare reply, in one write", async (_name, value) => {
    const { port } = await startProvider();
    const client = await rawClient(port);
    const writes = watchWrites();
    const expected = replyOf(value);
    client.send(get({ Key: value }));
    const received = await client.receive(expected.length);
    expect(received.equals(expected)).toBe(true);
    const sent = writes(client.socket.localPort!);
    expect(sent.map((data) => data.length)).toEqual([expected.length]);
  });

  test("responds to a recorded request of the C++ original with the recorded reply", async () => {
    interface WireVector {
      readonly method: string;
      readonly requestHex: string;
      readonly responseHex: string | null;
    }
    const { vectors } = JSON.parse(
      readFileSync("test/system/interop/vectors/wire.json", "utf8"),
    ) as {
      vectors: WireVector[];
    };
    const vector = vectors.find(({ method }) => method === "PutAppend")!;
    const { port, service } = await startProvider();
    const seen: PutAppendArgs[] = [];
    service.put = (request, controller) => {
      seen.push(request);
      expect(controller.protocolVersion).toBe(1);
      return { Err: bytes("OK") };
    };
    const client = await rawClient(port);
    client.send(hex(vector.requestHex));
    const expected = hex(vector.responseHex!);
    expect(await client.receive(expected.length)).toEqual(expected);
    expect(seen).toHaveLength(1);
    expect(text(seen[0]!.Key)).toBe("x");
    expect(seen[0]!.RequestId).toBe(1);
  });

  test("reads a request that arrives byte by byte (C++ original: drops it)", async () => {
    const { port } = await startProvider();
    const client = await rawClient(port);
    for (const byte of get({ Key: everyByte })) {
      client.send(Buffer.of(byte));
      await new Promise((resolve) => setImmediate(resolve));
    }
    const expected = replyOf(everyByte);
    expect(await client.receive(expected.length)).toEqual(expected);
  });

  test("replies to two pipelined requests in order, in two writes (C++ original: in one)", async () => {
    const { port, service } = await startProvider();
    const { controllers, release } = hold(service, "get", "first");
    const client = await rawClient(port);
    const writes = watchWrites();
    client.send(Buffer.concat([get({ Key: bytes("first") }), get({ Key: bytes("second") })]));
    // Both handlers run, and the second finishes before the first.
    await until(() => controllers.length === 2, "both calls have started");
    await settled();
    expect(client.receivedBytes).toBe(0);
    release();
    const expected = [replyOf(bytes("first")), replyOf(bytes("second"))];
    const all = Buffer.concat(expected);
    expect(await client.receive(all.length)).toEqual(all);
    expect(writes(client.socket.localPort!)).toEqual(expected);
  });

  test("sends each reply in a separate write, even if all are ready", async () => {
    const { port } = await startProvider();
    const client = await rawClient(port);
    const writes = watchWrites();
    const keys = ["a", "bb", "ccc", "dddd"];
    client.send(Buffer.concat(keys.map((key) => get({ Key: bytes(key) }))));
    const expected = keys.map((key) => replyOf(bytes(key)));
    await client.receive(Buffer.concat(expected).length);
    await settled();
    expect(writes(client.socket.localPort!)).toEqual(expected);
  });

  test.each([
    ["together", 0],
    ["after the event loop was blocked", 10],
  ])(
    "spaces out replies so that the client reads them separately, when they are ready %s",
    async (_name, ms) => {
      const { port, service } = await startProvider();
      service.get = async (request) => {
        const end = performance.now() + ms;
        while (performance.now() < end);
        return { Err: bytes("OK"), Value: request.Key };
      };
      const client = await rawClient(port);
      const writeTimes = watchWriteTimes(client.socket.localPort!);
      const keys = ["a", "bb", "ccc", "dddd"];
      client.send(Buffer.concat(keys.map((key) => get({ Key: bytes(key) }))));
      await client.receive(Buffer.concat(keys.map((key) => replyOf(bytes(key)))).length);
      const gaps = writeTimes.slice(1).map((time, i) => time - writeTimes[i]!);
      expect(gaps).toHaveLength(3);
      expect(Math.min(...gaps)).toBeGreaterThanOrEqual(v1ReplyGapMs);
    },
  );

  test("does not count a call as running when its client disconnected before the reply was sent", async () => {
    const { port, service, provider } = await startProvider({ maxTotalCallsInFlight: 2 });
    const { controllers, release } = hold(service, "get", "slow");
    const client = await rawClient(port);
    client.send(Buffer.concat([get({ Key: bytes("slow") }), get({ Key: bytes("quick") })]));
    await until(() => controllers.length === 2, "both calls have started");
    await settled();
    client.socket.resetAndDestroy();
    await until(() => provider.connections === 0, "the provider has detected the disconnect");
    release();
    await settled();
    const next = await rawClient(port);
    next.send(Buffer.concat([get({ Key: bytes("k") }), get({ Key: bytes("k") })]));
    const expected = Buffer.concat([replyOf(bytes("k")), replyOf(bytes("k"))]);
    expect(await next.receive(expected.length)).toEqual(expected);
  });

  test("does not execute the requests that follow a failed one", async () => {
    const { port, service } = await startProvider();
    const { release } = hold(service, "get");
    const put = vi.spyOn(service, "put");
    const client = await rawClient(port);
    client.send(Buffer.concat([get({}), kvFrame("Nothing", 0), kvFrame("PutAppend", 0)]));
    await settled();
    release();
    await client.ended();
    expect(put).not.toHaveBeenCalled();
  });

  test.each([
    ["an unknown method", kvFrame("Nothing", 0)],
    ["an unknown service", frame({ service_name: bytes("no"), method_name: bytes("Get") })],
    ["arguments that don't parse", kvFrame("Get", 0, hex("0a7f00"))],
    ["an empty reply", kvFrame("PutAppend", 0)],
    ["a handler that throws", kvFrame("Get", 0)],
  ])("resets the connection after %s", async (_name, request) => {
    const { port, service } = await startProvider();
    service.put = () => ({});
    service.get = throwSecret;
    const client = await rawClient(port);
    client.send(request);
    expect(await client.ended()).toBe("RST");
    expect(client.receivedBytes).toBe(0);
  });

  test("flushes the replies that precede a failed call before it resets the connection", async () => {
    const { port, service } = await startProvider();
    const { release } = hold(service, "get");
    const reset = vi.spyOn(Socket.prototype, "resetAndDestroy");
    const client = await rawClient(port);
    client.send(Buffer.concat([get({ Key: bytes("first") }), kvFrame("Nothing", 0)]));
    await settled();
    expect(client.ending).toBe("open");
    release();
    // A reset that immediately follows data may be reported as EOF.
    await client.ended();
    expect(reset).toHaveBeenCalledTimes(1);
    expect(client.received).toEqual(replyOf(bytes("first")));
  });

  test("resets the connection when the handler sets a status", async () => {
    const { port, service } = await startProvider();
    service.get = (_request, controller) => {
      controller.setFailed("not today", RpcStatus.UNAVAILABLE);
      return {};
    };
    const client = await rawClient(port);
    client.send(get({}));
    expect(await client.ended()).toBe("RST");
  });

  test("does not count failed calls as running when their connection is closed", async () => {
    const { port, service, provider } = await startProvider({ maxTotalCallsInFlight: 3 });
    service.get = ({ Key }) => {
      if (Key.length === 0) throw new RpcError(RpcStatus.NOT_FOUND, "no key");
      return { Err: bytes("OK"), Value: Key };
    };
    for (let call = 0; call < 5; call++) {
      const client = await rawClient(port);
      client.send(get({}));
      expect(await client.ended()).toBe("RST");
    }
    await until(() => provider.connections === 0, "all connections are closed");
    const client = await rawClient(port);
    client.send(get({ Key: bytes("k") }));
    expect(await client.receive(1)).toEqual(replyOf(bytes("k")));
  });

  test("resets the connection immediately when a request is over the limit", async () => {
    const { port } = await startProvider({ maxRequestBytes: 1000 });
    const client = await rawClient(port);
    client.send(kvFrame("Get", 0, noBytes, { args_size: 1001 }));
    expect(await client.ended()).toBe("RST");
  });

  test.each([
    ["idle and silent", Buffer.alloc(0), 0],
    ["idle after a call", get({ Key: bytes("k") }), replyOf(bytes("k")).length],
  ])("resets a connection that is %s when the provider is closed", async (...row) => {
    const [, request, replyBytes] = row;
    const { port, provider } = await startProvider();
    const client = await rawClient(port);
    await until(() => provider.connections === 1, "the provider has accepted the connection");
    client.send(request);
    await client.receive(replyBytes);
    await provider.close(1000);
    expect(await client.ended()).toBe("RST");
  });

  test("replies to a client that has half-closed its connection", async () => {
    const { port } = await startProvider();
    const client = await rawClient(port);
    client.socket.end(get({ Key: bytes("k") }));
    expect(await client.receive(1)).toEqual(replyOf(bytes("k")));
  });

  test.each([
    ["after", true],
    ["before", false],
  ])(
    "calls onClosed once when the client has closed %s its last reply",
    async (_name, finished) => {
      const { port, service } = await startProvider();
      const ended: boolean[] = [];
      service.get = ({ Key }, { origin }) => {
        origin.onClosed = () => ended.push(true);
        return { Err: bytes("OK"), Value: Key };
      };
      const { release } = hold(service, "get", finished ? "" : "k");
      const client = await rawClient(port);
      client.send(get({ Key: bytes("k") }));
      if (finished) await client.receive(1);
      client.socket.end();
      await settled();
      release();
      await until(() => ended.length > 0, "the end of the connection");
      expect(ended).toHaveLength(1);
    },
  );

  test("resets a half-closed connection after halfClosedTimeoutMs", async () => {
    const { port, service, provider } = await startProvider({ halfClosedTimeoutMs: 50 });
    const canceled = deferred();
    service.get = (_request, controller) => {
      controller.notifyOnCancel(() => canceled.resolve());
      return new Promise(() => {});
    };
    const client = await rawClient(port);
    // A running call, followed by a request that is rejected.
    client.socket.end(Buffer.concat([get({ Key: bytes("k") }), kvFrame("Nothing", 0)]));
    expect(await client.ended()).toBe("RST");
    await canceled.promise;
    await until(() => provider.connections === 0, "the connection is closed");
  });

  test("resets the connection after malformed input, and reports it", async () => {
    const { port, errors } = await startProvider();
    const client = await rawClient(port);
    client.send(
      Buffer.from(
        "GET / HTTP/1.1\r\nHost: example.org\r\nUser-Agent: a browser that took the wrong port\r\n\r\n",
      ),
    );
    expect(await client.ended()).toBe("RST");
    expect(errors).toHaveLength(1);
  });

  test("skips unknown fields in the arguments", async () => {
    const { port, service } = await startProvider();
    service.put = (request) => ({ Err: request.Value });
    const writer = new ByteWriter();
    PutAppendArgsCodec.encode({ Key: bytes("k"), Value: bytes("v") }, writer);
    const unknown = Buffer.concat([hex("fa3e90 4e".replace(" ", "")), Buffer.alloc(10_000)]);
    const args = Buffer.concat([unknown, writer.finish()]);
    const client = await rawClient(port);
    client.send(kvFrame("PutAppend", 0, args));
    expect(await client.receive(3)).toEqual(hex("0a0176"));
  });
});
