import { afterEach, describe, expect, test, vi } from "vitest";
import { noBytes } from "../../lib/bytes.js";
import { RpcReplyHeaderCodec } from "../../proto/index.js";
import { ByteWriter } from "../../rpc/byteWriter.js";
import { rejectedFlag } from "../../rpc/frames/framing.js";
import { RpcStatus, type RpcError, type RpcProviderOptions } from "../../rpc/index.js";
import { maxTransferMs } from "../../rpc/options.js";
import { parkedTimeoutMs } from "../../rpc/server/callRunner.js";
import { bytes } from "../support/bytes.js";
import { encode } from "../support/encoding.js";
import { useFakeTimers, useRealTimers } from "../support/fakeTimers.js";
import { GetReplyCodec } from "../support/kvServerRpc.js";
import { bufferBytesInUse, collectGarbage } from "../support/memory.js";
import {
  connectKv,
  deferred,
  hold,
  rawClient,
  rawServer,
  settled,
  startProvider,
  text,
  until,
  type Deferred,
} from "./support.js";
import { frame, getFrame, kvFrame, readReplies, type ReplyFrame } from "./wireFrames.js";

afterEach(() => useRealTimers());

const get = (callId: number, key: Uint8Array): Buffer => getFrame(callId, { Key: key });

/** Parses the replies in `stream`, skipping the provider's pings. */
function replies(stream: Buffer): ReplyFrame[] {
  return readReplies(stream).filter(({ call_id }) => call_id !== 0);
}

/** Maps each call ID in `stream` to its reply status. */
function statuses(stream: Buffer): Map<number, number> {
  return new Map(replies(stream).map(({ call_id, status }) => [call_id, status]));
}

describe("provider limits", () => {
  test("a connection over maxConnections is reset, and the others stay open", async () => {
    const { port, provider } = await startProvider({ maxConnections: 2 });
    const first = await rawClient(port);
    await rawClient(port);
    await until(() => provider.connections === 2, "both are accepted");
    const third = await rawClient(port);
    expect(await third.ended()).toBe("RST");
    first.socket.destroy();
    await until(() => provider.connections === 1, "a connection slot is free");
    const fourth = await rawClient(port);
    fourth.send(get(1, bytes("k")));
    await fourth.receive(1);
    expect(fourth.ending).toBe("open");
  });

  test("a client's memory does not grow with maxCallsInFlight", async () => {
    const { port } = await startProvider();
    const maxCallsInFlight = 1_000_000;
    collectGarbage();
    const before = process.memoryUsage().heapUsed;
    await connectKv(port, { maxCallsInFlight }).stub.Get({});
    collectGarbage();
    expect(process.memoryUsage().heapUsed - before).toBeLessThan(4 * maxCallsInFlight);
  });

  test("with maxCallsInFlight calls running, the provider reads no further request", async () => {
    const { port, service } = await startProvider({ maxCallsInFlight: 3 });
    const gates: (() => void)[] = [];
    let running = 0;
    let most = 0;
    service.get = async () => {
      most = Math.max(most, ++running);
      const gate = deferred();
      gates.push(gate.resolve);
      await gate.promise;
      running--;
      return {};
    };
    const client = await rawClient(port);
    const ids = Array.from({ length: 20 }, (_, index) => index + 1);
    client.send(Buffer.concat(ids.map((id) => get(id, bytes("k")))));
    for (const id of ids) {
      await until(() => gates.length >= id, `call ${id} is running`);
      await settled();
      expect(gates.length).toBeLessThanOrEqual(id + 2);
      gates[id - 1]!();
    }
    await until(() => statuses(client.received).size === 20, "all replies");
    expect(most).toBe(3);
  });

  test("arguments over maxRequestBytes are skipped, and the call is rejected", async () => {
    const { port } = await startProvider({ maxRequestBytes: 1000 });
    const client = await rawClient(port);
    const stream = Buffer.concat([
      get(1, bytes("before")),
      get(2, new Uint8Array(1 << 20)),
      get(3, bytes("after")),
    ]);
    for (let at = 0; at < stream.length; at += 50_000)
      client.send(stream.subarray(at, at + 50_000));
    await until(() => statuses(client.received).size === 3, "three replies");
    expect(statuses(client.received)).toEqual(
      new Map<number, number>([
        [1, RpcStatus.OK],
        [2, RpcStatus.RESOURCE_EXHAUSTED],
        [3, RpcStatus.OK],
      ]),
    );
  });

  test("a header over maxHeaderBytes resets the connection", async () => {
    const { port } = await startProvider({ maxHeaderBytes: 100 });
    const client = await rawClient(port);
    const metadata = [{ key: "k", value: new Uint8Array(100) }];
    client.send(kvFrame("Get", 1, noBytes, { metadata }));
    expect(await client.ended()).toBe("RST");
  });

  test("a connection with a stalled partial request is reset, but idle connections are not", async () => {
    const { port, errors } = await startProvider({ frameTimeoutMs: 50 });
    const idle = await rawClient(port);
    idle.send(get(1, bytes("k")));
    await idle.receive(1);
    const halves = [1, 10, 25].map(async (size) => {
      const client = await rawClient(port);
      client.send(get(1, bytes("key")).subarray(0, size));
      return client.ended();
    });
    expect(await Promise.all(halves)).toEqual(["RST", "RST", "RST"]);
    expect(idle.ending).toBe("open");
    expect(errors.join("\n")).toContain("incomplete request after");
  });

  test("a client that reads nothing is disconnected, and uses little memory until then", async () => {
    const { port, service, provider } = await startProvider({
      maxOutputBytes: 1 << 20,
      maxCallsInFlight: 16,
      slowReaderTimeoutMs: 300,
    });
    const value = new Uint8Array(100_000);
    let calls = 0;
    service.get = () => {
      calls++;
      return { Value: value };
    };
    const client = await rawClient(port);
    client.socket.pause();
    const before = bufferBytesInUse();
    for (let id = 1; id <= 2000; id++) client.send(get(id, bytes("k")));
    await until(() => calls > 0, "the provider has started handling calls");
    await until(() => provider.connections === 0, "the provider has closed the connection");
    // Buffering all 2,000 replies would use 200 MB.
    expect(calls).toBeLessThan(500);
    expect(bufferBytesInUse() - before).toBeLessThan(64 << 20);
  });

  test.each([
    ["protocol v1", 0, () => undefined],
    ["protocol v2", 1, () => undefined],
    ["protocol v2, when all handlers finish together", 1, (gate: Deferred) => gate.promise],
  ])(
    "few replies are held in memory for a client that reads nothing: %s",
    async (_name, version, wait) => {
      const { port, service, provider } = await startProvider({ slowReaderTimeoutMs: 3_600_000 });
      const value = new Uint8Array(1 << 20);
      const gate = deferred();
      let calls = 0;
      service.get = async () => {
        calls++;
        await wait(gate);
        return { Value: value };
      };
      const client = await rawClient(port);
      client.socket.pause();
      const before = bufferBytesInUse();
      const ids = Array.from({ length: 400 }, (_, index) => version * (index + 1));
      client.send(Buffer.concat(ids.map((id) => get(id, bytes("k")))));
      await until(() => calls > 0, "the provider has started handling calls");
      await settled();
      gate.resolve();
      await settled();
      // Each reply is 1 MiB, and maxOutputBytes is 16 MiB.
      expect(bufferBytesInUse() - before).toBeLessThan(40 << 20);
      expect(provider.connections).toBe(1);
    },
  );

  test("requests that each span two chunks are not mistaken for one stalled request", async () => {
    useFakeTimers({ toFake: ["setTimeout", "clearTimeout"] });
    const { port } = await startProvider({ frameTimeoutMs: 100 });
    const client = await rawClient(port);
    const request = get(1, bytes("key"));
    client.send(request.subarray(0, 9));
    for (let round = 1; round <= 5; round++) {
      client.send(Buffer.concat([request.subarray(9), request.subarray(0, 9)]));
      const count = round;
      await until(() => replies(client.received).length === count, `reply ${round}`);
      vi.advanceTimersByTime(90);
      await settled();
      expect(client.ending).toBe("open");
    }
    vi.advanceTimersByTime(200);
    expect(await client.ended()).toBe("RST");
  });

  test("a large first request gets the time that it needs on the slowest supported link", async () => {
    useFakeTimers({ toFake: ["setTimeout", "clearTimeout"] });
    const { port } = await startProvider();
    const client = await rawClient(port);
    const key = new Uint8Array(4 << 20);
    const request = get(1, key);
    client.send(request.subarray(0, 1_000));
    await settled();
    vi.advanceTimersByTime(maxTransferMs(request.length));
    await settled();
    client.send(request.subarray(1_000));
    await client.receive(key.length);
    expect(client.ending).toBe("open");
  });

  test.each<[string, number, (id: number) => number]>([
    ["small replies that share a buffer", 400, () => 30_000],
    [
      "replies of all sizes, some spanning several writes",
      250,
      (id) => (id % 40 === 0 ? 3 << 20 : 30_000),
    ],
  ])("a client that reads slowly gets all replies intact: %s", async (...row) => {
    const [, count, sizeOf] = row;
    const { port, service } = await startProvider();
    let responded = 0;
    service.get = (request) => {
      responded++;
      return { Value: new Uint8Array(sizeOf(request.RequestId)).fill(request.RequestId) };
    };
    const client = await rawClient(port);
    client.socket.pause();
    for (let id = 1; id <= count; id++) {
      client.send(getFrame(id, { RequestId: id }));
      await new Promise((resolve) => setImmediate(resolve));
    }
    await until(() => responded > count / 2, "the replies exceed the kernel's buffers");
    client.socket.resume();
    await until(
      () => responded === count && replies(client.received).length === count,
      "all replies",
    );
    for (const { call_id, body } of replies(client.received)) {
      const { Value } = GetReplyCodec.decode(body);
      const intact = Buffer.from(Value).equals(Buffer.alloc(sizeOf(call_id), call_id));
      expect([call_id, intact]).toEqual([call_id, true]);
    }
  });
});

/** Starts a provider that blocks PutAppend calls, and connects a client to it. */
async function withHeldPuts(options: RpcProviderOptions = {}) {
  const { port, service } = await startProvider(options);
  return { ...hold(service, "put"), client: await rawClient(port) };
}

const put = (callId: number, timeout_ms = 0): Buffer =>
  kvFrame("PutAppend", callId, noBytes, { timeout_ms });

describe("a call abandoned by its client", () => {
  test("gets one reply at its deadline, and none when the handler finishes later", async () => {
    const { client, release, controllers } = await withHeldPuts();
    client.send(put(7, 20));
    await until(() => replies(client.received).length === 1, "the deadline's reply");
    expect(controllers[0]!.isCanceled()).toBe(true);
    release();
    client.send(get(8, bytes("next")));
    await until(() => statuses(client.received).has(8), "the next reply");
    expect(statuses(client.received).get(7)).toBe(RpcStatus.DEADLINE_EXCEEDED);
    expect(replies(client.received).length).toBe(2);
  });

  test("gets no reply after cancellation; a duplicate or unknown cancel is ignored", async () => {
    const { client, release, controllers } = await withHeldPuts();
    client.send(put(7));
    await until(() => controllers.length === 1, "the call is running");
    for (const callId of [7, 7, 9, 0]) client.send(frame({ call_id: callId, flags: 1 }));
    await until(() => controllers[0]!.isCanceled(), "the handler is canceled");
    release();
    client.send(get(8, bytes("next")));
    await until(() => replies(client.received).length === 1, "the next reply");
    expect([...statuses(client.received).keys()]).toEqual([8]);
  });

  test("never runs if its deadline expires while it is queued", async () => {
    const { client, release, controllers } = await withHeldPuts({ maxCallsInFlight: 1 });
    client.send(put(7));
    await until(() => controllers.length === 1, "the call is running");
    client.send(put(8, 20));
    await until(() => statuses(client.received).has(8), "the deadline's reply");
    release();
    client.send(put(9));
    await until(() => statuses(client.received).has(9), "the next reply");
    expect(statuses(client.received).get(8)).toBe(RpcStatus.DEADLINE_EXCEEDED);
    expect(controllers).toHaveLength(2);
  });

  test("releases its slot while its handler is still running, up to a limit", async () => {
    const { client, release, controllers } = await withHeldPuts({ maxCallsInFlight: 2 });
    client.send(put(1, 20));
    client.send(Buffer.concat([put(2), put(3)]));
    await until(
      () => controllers.length === 3,
      "the third call starts after the first has timed out",
    );
    client.send(Buffer.concat([frame({ call_id: 2, flags: 1 }), get(4, bytes("k"))]));
    await until(() => statuses(client.received).has(4), "a reply");
    const rejected = replies(client.received).find(({ call_id }) => call_id === 4);
    expect(rejected).toMatchObject({ status: RpcStatus.RESOURCE_EXHAUSTED, flags: rejectedFlag });
    release();
    await until(() => statuses(client.received).has(3), "the handlers are done");
    client.send(get(5, bytes("k")));
    await until(() => statuses(client.received).get(5) === RpcStatus.OK, "calls run again");
  });

  test("can be canceled even while the provider is at its call limit", async () => {
    useFakeTimers({ toFake: ["setTimeout", "clearTimeout"] });
    const { client, controllers } = await withHeldPuts({ maxCallsInFlight: 1 });
    client.send(put(1));
    // The cancel frame follows a request that exceeds the call limit.
    client.send(Buffer.concat([get(2, bytes("k")), frame({ call_id: 1, flags: 1 })]));
    await until(() => controllers.length === 1, "the call is running");
    await settled();
    expect(controllers[0]!.isCanceled()).toBe(false);
    vi.advanceTimersByTime(parkedTimeoutMs);
    await until(() => controllers[0]!.isCanceled(), "the cancel is read");
    await until(() => statuses(client.received).has(2), "a reply");
    const [rejected] = replies(client.received);
    expect(rejected).toMatchObject({ status: RpcStatus.RESOURCE_EXHAUSTED, flags: rejectedFlag });
  });

  test("does not block its channel, even if the handler never finishes", async () => {
    const options = { maxCallsInFlight: 8 };
    const { port, service } = await startProvider(options);
    let stuck = 0;
    service.put = () => {
      stuck++;
      return new Promise(() => {});
    };
    const { stub } = connectKv(port, options);
    const giveUp = async (count: number): Promise<void> => {
      const abort = new AbortController();
      const all = stuck + count;
      const puts = Array.from({ length: count }, () =>
        stub.PutAppend({}, { signal: abort.signal }).catch((error: RpcError) => error.code),
      );
      await until(() => stuck === all, "the handlers have started");
      abort.abort();
      expect(new Set(await Promise.all(puts))).toEqual(new Set(["CANCELLED"]));
    };
    await giveUp(7);
    expect(text((await stub.Get({ Key: bytes("k") })).Value)).toBe("k");
    await giveUp(1);
    await expect(stub.Get({})).rejects.toMatchObject({ code: "RESOURCE_EXHAUSTED" });
  });
});

describe("channel limits", () => {
  test("at most maxCallsInFlight calls are in flight, and the rest are sent in order", async () => {
    const { port, service } = await startProvider();
    const { stub } = connectKv(port, { maxCallsInFlight: 4 });
    await stub.Get({});
    const started: string[] = [];
    let running = 0;
    let most = 0;
    service.get = async (request) => {
      started.push(text(request.Key));
      most = Math.max(most, ++running);
      await settled();
      running--;
      return {};
    };
    const keys = Array.from({ length: 30 }, (_, index) => `${index}`);
    await Promise.all(keys.map((key) => stub.Get({ Key: bytes(key) })));
    expect(started).toEqual(keys);
    expect(most).toBe(4);
  });

  test("calls over maxQueuedCalls fail immediately, without being sent", async () => {
    const { port, service } = await startProvider();
    const { release } = hold(service, "get");
    const { stub } = connectKv(port, { maxCallsInFlight: 2, maxQueuedCalls: 3 });
    const outcomes = Array.from({ length: 10 }, () =>
      stub.Get({}).then(
        () => "OK",
        (error: { code: string }) => error.code,
      ),
    );
    expect(await Promise.race(outcomes)).toBe("RESOURCE_EXHAUSTED");
    release();
    const all = await Promise.all(outcomes);
    expect(all.filter((outcome) => outcome === "OK")).toHaveLength(3);
    expect(all.filter((outcome) => outcome === "RESOURCE_EXHAUSTED")).toHaveLength(7);
  });

  test("canceled calls leave the queue", async () => {
    const { port, service } = await startProvider();
    const { release } = hold(service, "get");
    const { stub } = connectKv(port, { maxQueuedCalls: 4 });
    const running = stub.Get({});
    for (let round = 0; round < 20; round++) {
      const abort = new AbortController();
      const waiting = stub.Get({}, { signal: abort.signal });
      abort.abort();
      await expect(waiting).rejects.toMatchObject({ code: "CANCELLED" });
    }
    release();
    await running;
  });

  test("output stays bounded and deadlines still fire when the server reads nothing", async () => {
    const server = await rawServer(({ socket }) => {
      // Reply to the first call as a protocol v2 server, then stop reading.
      socket.once("data", () => {
        socket.write(
          new ByteWriter()
            .byte(0)
            .bytes(encode(RpcReplyHeaderCodec, { call_id: 1024, status: 5 }))
            .finish(),
        );
        socket.pause();
      });
    });
    const { stub } = connectKv(server.port, { maxOutputBytes: 1 << 20 });
    await expect(stub.Get({})).rejects.toMatchObject({ code: "NOT_FOUND" });
    const before = bufferBytesInUse();
    const key = new Uint8Array(100_000);
    const calls = Array.from({ length: 1000 }, () =>
      stub.Get({ Key: key }, { timeoutMs: 200 }).catch((error: { code: string }) => error.code),
    );
    expect(new Set(await Promise.all(calls))).toEqual(new Set(["DEADLINE_EXCEEDED"]));
    expect(bufferBytesInUse() - before).toBeLessThan(64 << 20);
  });
});
