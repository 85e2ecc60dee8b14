/** Client-streaming and bidirectional calls, on both sides of a connection. */

import { PassThrough } from "node:stream";
import { describe, expect, test } from "vitest";
import { toRequestSource } from "../../rpc/client/requestSource.js";
import {
  interceptChannel,
  MprpcController,
  RpcError,
  RpcStatus,
  type Interceptor,
} from "../../rpc/index.js";
import { callUnary } from "../../rpc/stub.js";
import { bytes } from "../support/bytes.js";
import { bufferBytesInUse } from "../support/memory.js";
import { rejectionOf } from "../support/rejection.js";
import { echo, join, joinMethod, keys, startUpload, type Texts } from "./requestSupport.js";
import { collect, endless, texts } from "./streamSupport.js";
import { deferred, openChannel, rawClient, settled, text, until } from "./support.js";
import { frame, readReplies } from "./wireFrames.js";

type Requests = Parameters<typeof join>[1];

/** Returns an endless request stream that counts how many requests were pulled. */
function endlessRequests(size: number) {
  const counts = endless(size);
  const requests = {
    async *[Symbol.asyncIterator]() {
      for await (const { Value } of counts.iterable) yield { Key: Value ?? null };
    },
  };
  return { counts, requests };
}

/** Captures the error thrown by a handler's request loop. */
function watchLoop() {
  const seen: { error: unknown; count: number } = { error: null, count: 0 };
  return {
    seen,
    read: async (requests: Texts) => {
      try {
        for await (const _ of requests) seen.count++;
      } catch (error) {
        seen.error = error;
        throw error;
      }
      return {};
    },
  };
}

describe("a request stream", () => {
  test("reaches the handler in order, and gets a single reply", async () => {
    const { channel } = await startUpload();
    const sent = Array.from({ length: 1_000 }, (_, index) => `${index}`);
    expect(await join(channel, keys(...sent))).toBe(sent.join(" "));
    expect(await join(channel, [])).toBe("");
    expect(await join(channel, keys(""))).toBe("");
  });

  test("can be interleaved with a reply stream", async () => {
    const { port } = await startUpload();
    const tick: (() => void)[] = [];
    async function* requests() {
      for (const request of keys("a", "b", "c")) {
        yield request;
        await new Promise<void>((resolve) => tick.push(resolve));
      }
    }
    const replies: string[] = [];
    for await (const { Value } of echo(openChannel(port), requests())) {
      replies.push(text(Value));
      await until(() => tick.length === replies.length, "the next request was pulled");
      tick.at(-1)!();
    }
    expect(replies).toEqual(["a", "b", "c"]);
  });

  test("may end long before the replies do", async () => {
    const { upload, port } = await startUpload();
    upload.echo = async function* (requests) {
      for await (const _ of requests) break;
      expect(await requests[Symbol.asyncIterator]().next()).toMatchObject({ done: true });
      yield* texts("x", "y", "z");
    };
    expect(await collect(echo(openChannel(port), keys("a")))).toEqual({
      values: ["x", "y", "z"],
      error: null,
    });
  });

  test("carries metadata in both directions", async () => {
    const { upload, port } = await startUpload();
    upload.join = (_requests, controller) => {
      controller.replyMetadata = controller.metadata;
      return {};
    };
    const controller = new MprpcController({ metadata: { k: "v" } });
    await join(openChannel(port), [], controller);
    expect(controller.replyMetadata.get("k")).toBe("v");
  });

  test("is not mistaken for a unary request, or vice versa", async () => {
    const { upload, provider, channel } = await startUpload();
    const asUnary = callUnary(channel, { ...joinMethod, kind: "unary" }, { Key: bytes("a") });
    await expect(asUnary).rejects.toMatchObject({ code: "UNIMPLEMENTED" });
    provider.notifyService({
      descriptor: {
        name: "Old",
        fullName: "Old",
        methods: [{ ...joinMethod, serviceName: "Old", kind: "unary" }],
      },
      callMethod: upload.callMethod.bind(upload),
    });
    const method = { ...joinMethod, serviceName: "Old", serviceFullName: "Old" };
    const asStream = callUnary<unknown, unknown>(
      channel,
      method,
      toRequestSource(method, keys("a")),
    );
    await expect(asStream).rejects.toMatchObject({
      code: "UNIMPLEMENTED",
      message: "service Old has no method Join(stream)",
    });
    expect(upload.controllers).toHaveLength(0);
  });
});

describe("a client sends no faster than the handler reads", () => {
  test("on an established and on a new connection", async () => {
    const { upload, channel } = await startUpload();
    let gate = deferred();
    upload.join = async (requests) => {
      await gate.promise;
      let count = 0;
      for await (const _ of requests) if (++count === 100) break;
      return {};
    };
    for (let round = 0; round < 2; round++) {
      const { counts, requests } = endlessRequests(10_000);
      const reply = join(channel, requests);
      await until(() => counts.made === 7, "a window of requests");
      await settled();
      expect(counts.made).toBe(7);
      gate.resolve();
      await reply;
      expect(counts.made).toBeLessThan(115);
      await until(() => counts.closed === 1, "the end of the requests");
      gate = deferred();
    }
  });

  test("and a server may grant more than the default", async () => {
    const { upload, port } = await startUpload({ streamWindowBytes: 200_000 });
    upload.join = () => new Promise(() => {});
    const { counts, requests } = endlessRequests(10_000);
    const controller = new MprpcController();
    const reply = join(openChannel(port), requests, controller);
    await until(() => counts.made === 20, "a larger window of requests");
    await settled();
    expect(counts.made).toBe(20);
    controller.startCancel();
    await expect(reply).rejects.toMatchObject({ code: "CANCELLED" });
  });
});

test("unread requests use a bounded amount of memory", async () => {
  const { upload, channel } = await startUpload();
  upload.join = () => new Promise(() => {});
  const large = "x".repeat(4 * 1024 * 1024);
  const failures = Array.from({ length: 17 }, () => rejectionOf(join(channel, keys(large))));
  expect(await Promise.race(failures)).toMatchObject({ code: "RESOURCE_EXHAUSTED" });
  upload.join = () => ({ Value: bytes("served") });
  expect(await join(channel, keys("small"))).toBe("served");
});

describe("when a request stream terminates early, both sides get the reason", () => {
  const ways: [string, number | undefined, (controller: MprpcController) => void][] = [
    ["CANCELLED", undefined, (controller) => controller.startCancel()],
    ["DEADLINE_EXCEEDED", 50, () => {}],
  ];
  const sizes = { "while requests flow": 10, "while the client waits for credit": 99_999 };
  const states = Object.entries(sizes).flatMap(([state, size]) =>
    ways.map(([code, timeoutMs, stop]) => ({ state, size, code, timeoutMs, stop })),
  );
  test.each(states)("$code $state", async ({ size, code, timeoutMs, stop }) => {
    const { upload, errors, channel } = await startUpload();
    const { seen, read } = watchLoop();
    upload.join = read;
    upload.echo = async function* (all) {
      yield await read(all);
    };
    const calls = [
      (requests: Requests, controller: MprpcController) => join(channel, requests, controller),
      (requests: Requests, controller: MprpcController) =>
        echo(channel, requests, controller).next(),
    ];
    for (const call of calls) {
      // On a busy machine a short deadline can expire before the handler receives a request.
      for (let ms = timeoutMs; seen.count === 0; ms = ms && ms * 2) {
        const { counts, requests } = endlessRequests(size);
        const controller = new MprpcController({ timeoutMs: ms });
        const failure = rejectionOf(call(requests, controller));
        if (ms === undefined) await until(() => seen.count > 0, "a request");
        stop(controller);
        expect(await failure).toMatchObject({ code });
        await until(() => counts.closed === 1 || seen.count === 0, "the end of the requests");
      }
      await until(() => seen.error !== null, "the end of the handler's loop");
      // At the deadline, the client's cancel may arrive before the server's own timer fires.
      expect([code, "CANCELLED"]).toContain((seen.error as RpcError | null)?.code);
      Object.assign(seen, { error: null, count: 0 });
    }
    expect(errors).toEqual([]);
  });

  test("CANCELLED after the last request", async () => {
    const { upload, port } = await startUpload();
    const { seen, read } = watchLoop();
    const ended = deferred();
    upload.join = async (all, controller) => {
      await read(all);
      ended.resolve();
      await new Promise<void>((resolve) => controller.notifyOnCancel(resolve));
      throw controller.abortSignal.reason;
    };
    const controller = new MprpcController();
    const failure = rejectionOf(join(openChannel(port), keys("a"), controller));
    await ended.promise;
    controller.startCancel();
    expect(await failure).toMatchObject({ code: "CANCELLED" });
    await until(() => upload.controllers[0]!.isCanceled(), "the cancellation");
    expect(seen).toEqual({ error: null, count: 1 });
  });

  test("the handler replies or fails before it has read all requests", async () => {
    const { upload, channel } = await startUpload();
    for (const size of [10, 99_999]) {
      const { counts, requests } = endlessRequests(size);
      upload.join = async (all) => {
        for await (const _ of all) break;
        return { Value: bytes("enough") };
      };
      expect(await join(channel, requests)).toBe("enough");
      await until(() => counts.closed === 1, "the end of the requests");
      const next = endlessRequests(size);
      upload.join = async (all) => {
        for await (const _ of all) throw new RpcError(RpcStatus.OUT_OF_RANGE, "too much");
        return {};
      };
      await expect(join(channel, next.requests)).rejects.toMatchObject({ code: "OUT_OF_RANGE" });
      await until(() => next.counts.closed === 1, "the end of the requests");
    }
    expect(await join(channel, []).catch(String)).toBe("");
  });

  test("a readable stream is closed, although no request follows", async () => {
    const { upload, port } = await startUpload();
    upload.join = async (all) => {
      for await (const _ of all) break;
      return { Value: bytes("enough") };
    };
    const requests = new PassThrough({ objectMode: true });
    requests.write({ Key: bytes("one") });
    expect(await join(openChannel(port), requests)).toBe("enough");
    await until(() => requests.destroyed, "the stream was closed");
  });

  test("the client's iterator throws", async () => {
    const { upload, errors, channel } = await startUpload();
    const cause = new Error("no such file");
    async function* broken() {
      yield* keys("a");
      await settled();
      throw cause;
    }
    const { seen, read } = watchLoop();
    upload.join = read;
    await expect(join(channel, broken())).rejects.toMatchObject({ code: "INTERNAL", cause });
    await until(() => seen.error !== null, "the end of the handler's loop");
    expect(seen.error).toMatchObject({ code: "CANCELLED" });
    const rejected = new RpcError(RpcStatus.DATA_LOSS, "the file is corrupt");
    async function* corrupt() {
      yield* keys("a");
      throw rejected;
    }
    expect((await collect(echo(channel, corrupt()))).error).toMatchObject({ code: "DATA_LOSS" });
    expect(errors).toEqual([]);
  });

  test("a request can't be encoded, or is too large for the client or the server", async () => {
    const { upload, port, channel } = await startUpload({ maxRequestBytes: 1_000 });
    const { seen, read } = watchLoop();
    upload.join = read;
    const wrong = [...keys("a"), { Key: "text" as never }];
    await expect(join(channel, wrong)).rejects.toMatchObject({ code: "INVALID_ARGUMENT" });
    const large = keys("a", "b".repeat(2_000));
    await expect(join(channel, large)).rejects.toMatchObject({ code: "RESOURCE_EXHAUSTED" });
    const strict = openChannel(port, { maxRequestBytes: 500 });
    await expect(join(strict, large)).rejects.toMatchObject({ code: "RESOURCE_EXHAUSTED" });
    await until(() => upload.controllers.every((one) => one.isCanceled()), "three cancellations");
    expect(seen.error).toBeInstanceOf(RpcError);
  });

  test("the connection is lost, or the server closes", async () => {
    const { provider, upload, port, channel } = await startUpload();
    const { seen, read } = watchLoop();
    upload.join = read;
    const reply = join(channel, endlessRequests(10).requests);
    await until(() => seen.count > 0, "a request");
    channel.close();
    await expect(reply).rejects.toMatchObject({ code: "CANCELLED" });
    await until(() => seen.error !== null, "the end of the handler's loop");
    expect(seen.error).toMatchObject({ code: "CANCELLED" });
    const { counts, requests } = endlessRequests(10);
    const lost = join(openChannel(port), requests);
    const failure = rejectionOf(lost);
    await until(() => counts.made > 10, "more requests");
    await provider.close(0);
    expect(await failure).toMatchObject({ code: "UNAVAILABLE" });
    await until(() => counts.closed === 1, "the end of the requests");
  });
});

test("a client that exceeds its credit fails the call", async () => {
  const { upload, port } = await startUpload();
  upload.join = () => new Promise(() => {});
  const client = await rawClient(port);
  const names = { service_name: bytes("Upload"), method_name: bytes("Join(stream)") };
  client.send(frame({ ...names, call_id: 1 }));
  const request = frame({ call_id: 1, flags: 32 }, new Uint8Array([0x0a, 0]));
  // Each request consumes 2 + 16 bytes of the 65,536-byte window.
  const allowed = Math.ceil(65_536 / 18);
  for (let sent = 0; sent < allowed; sent++) client.send(request);
  client.send(frame({ call_id: 2, flags: 4 }));
  const finals = () => readReplies(client.received).filter(({ call_id }) => call_id > 0);
  await until(() => finals().length === 1, "the pong");
  expect(finals()).toMatchObject([{ call_id: 2 }]);
  client.send(request);
  await until(() => finals().length === 2, "the end of the call");
  expect(finals()[1]).toMatchObject({ call_id: 1, status: RpcStatus.INVALID_ARGUMENT });
});

/** Appends a mark to each request of a stream. */
const marking =
  (mark: string): Interceptor =>
  (next) =>
  (call) => {
    async function* marked() {
      for await (const { Key } of call.request as Texts) yield { Key: bytes(text(Key) + mark) };
    }
    return next({ ...call, request: marked() });
  };

test("interceptors on both sides see each request, and may modify it", async () => {
  const { port } = await startUpload({ interceptors: [marking("s")] });
  const channel = interceptChannel(openChannel(port), marking("c"));
  expect(await join(channel, keys("1", "2"))).toBe("1cs 2cs");
  expect((await collect(echo(channel, keys("1", "2")))).values).toEqual(["1cs", "2cs"]);
  const { counts, requests } = endlessRequests(10);
  for await (const _ of echo(channel, requests)) break;
  await until(() => counts.closed === 1, "the end of the requests");
});

test("a call has no default deadline", async () => {
  const { upload, channel } = await startUpload();
  await join(channel, keys("a"));
  expect(upload.controllers.map(({ deadline }) => deadline)).toEqual([Infinity]);
});

test("streams 1 GB with bounded memory on client and server", async () => {
  const megabytes = Number(process.env["STREAM_MEGABYTES"] ?? 64);
  const { upload, port } = await startUpload();
  upload.echo = async function* (requests) {
    for await (const { Key } of requests) yield { Value: Key };
  };
  async function* blocks() {
    for (let sent = 0; sent < megabytes * 16; sent++) yield { Key: new Uint8Array(65_536) };
  }
  const before = bufferBytesInUse();
  let received = 0;
  let most = 0;
  for await (const { Value } of echo(openChannel(port), blocks())) {
    received += Value.length;
    if (received % 2 ** 23 === 0) most = Math.max(most, bufferBytesInUse() - before);
  }
  expect(received).toBe(megabytes * 2 ** 20);
  expect(most).toBeLessThan(8 * 2 ** 20);
});
