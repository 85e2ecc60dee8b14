import { PassThrough } from "node:stream";
import { describe, expect, test } from "vitest";
import { MprpcController, RpcStatus } from "../../rpc/index.js";
import { callServerStream } from "../../rpc/messageStream.js";
import { callUnary } from "../../rpc/stub.js";
import { bytes } from "../support/bytes.js";
import {
  collect,
  endless,
  get,
  getAsStream,
  startFeed,
  texts,
  watch,
  watchAsUnary,
} from "./streamSupport.js";
import { deferred, openChannel, settled, text, until } from "./support.js";

describe("a stream", () => {
  test("delivers its messages in order, and ends", async () => {
    const { feed, port } = await startFeed();
    const values = Array.from({ length: 1_000 }, (_, index) => `message ${index}`);
    feed.watch = () => texts(...values);
    const stream = watch(openChannel(port));
    expect(await collect(stream)).toEqual({ values, error: null });
    expect(stream.controller.status).toBe(RpcStatus.OK);
    expect(await stream.next()).toEqual({ value: undefined, done: true });
  });

  test("may have no messages, and messages may be empty", async () => {
    const { feed, channel } = await startFeed();
    feed.watch = () => texts();
    expect(await collect(watch(channel))).toEqual({ values: [], error: null });
    feed.watch = () => texts("", "", "");
    expect(await collect(watch(channel))).toEqual({ values: ["", "", ""], error: null });
  });

  test("a handler may return a promise of its messages", async () => {
    const { feed, port } = await startFeed();
    feed.watch = () => Promise.resolve(texts("later"));
    expect((await collect(watch(openChannel(port)))).values).toEqual(["later"]);
  });

  test("carries request, leading and trailing metadata", async () => {
    const { feed, port } = await startFeed();
    const gate = deferred();
    feed.watch = async function* ({ Key }, controller) {
      controller.replyMetadata = controller.metadata;
      yield { Value: Key };
      await gate.promise;
      controller.trailingMetadata = { k: "last" };
    };
    const controller = new MprpcController({ metadata: { k: "first" } });
    const stream = watch(openChannel(port), controller, "the key");
    expect(text((await stream.next()).value!.Value)).toBe("the key");
    expect(controller.replyMetadata.getAll("k")).toEqual(["first"]);
    expect(controller.trailingMetadata.size).toBe(0);
    gate.resolve();
    expect(await collect(stream)).toEqual({ values: [], error: null });
    expect(controller.trailingMetadata.getAll("k")).toEqual(["last"]);
    expect(controller.replyMetadata.getAll("k")).toEqual(["first"]);
  });

  test("concurrent next() calls resolve in order", async () => {
    const { port } = await startFeed();
    const stream = watch(openChannel(port));
    const results = await Promise.all([stream.next(), stream.next(), stream.next(), stream.next()]);
    expect(results.map(({ value }) => value && text(value.Value))).toEqual([
      "one",
      "two",
      undefined,
      undefined,
    ]);
  });

  test("streams and unary calls share a connection", async () => {
    const { feed, channel } = await startFeed();
    feed.watch = ({ Key }) => texts(text(Key), text(Key));
    const keys = Array.from({ length: 50 }, (_, index) => `${index}`);
    const calls = keys.map((key) => get(channel, key));
    const streams = keys.map((key) => collect(watch(channel, {}, key)));
    for (const [index, reply] of (await Promise.all(calls)).entries()) {
      expect(text(reply.Value)).toBe(keys[index]);
    }
    const expected = keys.map((key) => ({ values: [key, key], error: null }));
    expect(await Promise.all(streams)).toEqual(expected);
  });

  test("a silent stream does not delay other calls, even on a new connection", async () => {
    const { feed, channel } = await startFeed();
    feed.watch = () => new Promise(() => {});
    const silent = watch(channel);
    expect(text((await get(channel, "quick")).Value)).toBe("quick");
    silent.cancel();
    expect((await collect(silent)).error?.code).toBe("CANCELLED");
  });
});

describe("a stream fails", () => {
  test("with status, text and trailing metadata, after delivering earlier messages", async () => {
    const { feed, port, errors } = await startFeed();
    feed.watch = async function* (_request, controller) {
      yield* texts("one", "two");
      controller.trailingMetadata = { k: "why" };
      controller.setFailed("the well is dry", RpcStatus.OUT_OF_RANGE);
    };
    const stream = watch(openChannel(port));
    const { values, error } = await collect(stream);
    expect(values).toEqual(["one", "two"]);
    expect(error).toMatchObject({ code: "OUT_OF_RANGE", message: "the well is dry" });
    expect(stream.controller.trailingMetadata.getAll("k")).toEqual(["why"]);
    expect(await stream.next()).toEqual({ value: undefined, done: true });
    expect(errors).toEqual([]);
  });

  test("with INTERNAL and without the reason when its handler throws", async () => {
    const { feed, errors, channel } = await startFeed();
    feed.watch = async function* () {
      yield* texts("one");
      throw new Error("a secret");
    };
    expect(await collect(watch(channel))).toMatchObject({
      values: ["one"],
      error: { code: "INTERNAL", message: "the handler failed" },
    });
    feed.watch = () => {
      throw new Error("at once");
    };
    expect((await collect(watch(channel))).error?.code).toBe("INTERNAL");
    feed.watch = () => ["no", "stream"];
    expect((await collect(watch(channel))).error?.code).toBe("INTERNAL");
    expect(errors.map(({ message }) => message)).toEqual([
      "a secret",
      "at once",
      "a streaming handler must return an AsyncIterable",
    ]);
  });

  test("when a message can't be encoded or is too large; the handler's iterator is closed", async () => {
    const { feed, errors, channel } = await startFeed({ maxReplyBytes: 1_000 });
    let closed = 0;
    const sending = (message: unknown) =>
      async function* () {
        try {
          yield* texts("fine");
          yield message;
        } finally {
          closed++;
        }
      };
    feed.watch = sending({ Value: new Uint8Array(2_000) });
    expect(await collect(watch(channel))).toMatchObject({
      values: ["fine"],
      error: { code: "RESOURCE_EXHAUSTED" },
    });
    feed.watch = sending(null);
    expect(await collect(watch(channel))).toMatchObject({ error: { code: "INTERNAL" } });
    await until(() => closed === 2, "both iterators are closed");
    expect(errors).toHaveLength(2);
    expect(text((await get(channel, "still there")).Value)).toBe("still there");
  });

  test("when a unary method is called as a stream, or a stream as a unary method", async () => {
    const { feed, channel } = await startFeed();
    const forever = feed.streamEndlessly(10);
    await expect(callUnary(channel, watchAsUnary, {})).rejects.toMatchObject({
      code: "INTERNAL",
      message: "received a stream in response to a unary call",
    });
    await until(() => forever.closed === 1, "the server stopped");
    const { error } = await collect(callServerStream(channel, getAsStream, { Key: bytes("k") }));
    expect(error).toMatchObject({ code: "INTERNAL" });
    expect(text((await get(channel, "still there")).Value)).toBe("still there");
  });

  test("with UNIMPLEMENTED when the service has no streams", async () => {
    const { feed, port } = await startFeed();
    Object.assign(feed, { callStream: undefined });
    expect((await collect(watch(openChannel(port)))).error?.code).toBe("UNIMPLEMENTED");
  });

  test("with RESOURCE_EXHAUSTED beyond the server's or the channel's maxStreams", async () => {
    const { feed, port } = await startFeed({ maxStreams: 3 });
    feed.watch = async function* () {
      yield* texts("open");
      await new Promise(() => {});
    };
    for (const maxStreams of [2, 10]) {
      const channel = openChannel(port, { maxStreams });
      const open = Array.from({ length: Math.min(maxStreams, 3) }, () => watch(channel));
      for (const stream of open) expect(text((await stream.next()).value!.Value)).toBe("open");
      const rejected = watch(channel);
      expect((await collect(rejected)).error?.code).toBe("RESOURCE_EXHAUSTED");
      expect(rejected.controller.notSent).toBe(maxStreams === 2);
      expect(text((await get(channel, "unary calls go on")).Value)).toBe("unary calls go on");
      channel.close();
      for (const stream of open) expect((await collect(stream)).error?.code).toBe("CANCELLED");
    }
  });

  test("with RESOURCE_EXHAUSTED when the requests of open streams use too much memory", async () => {
    const { feed, channel } = await startFeed();
    feed.watch = async function* () {
      yield* texts("open");
      await new Promise(() => {});
    };
    const large = "x".repeat(4 * 1024 * 1024);
    const open = Array.from({ length: 15 }, () => watch(channel, {}, large));
    for (const stream of open) expect(text((await stream.next()).value!.Value)).toBe("open");
    const rejected = [watch(channel, {}, large), watch(channel, {}, large)].map(collect);
    expect(await Promise.race(rejected)).toMatchObject({ error: { code: "RESOURCE_EXHAUSTED" } });
    expect(text((await watch(channel).next()).value!.Value)).toBe("open");
  });

  test("with UNAVAILABLE when the connection is lost, and the handler is canceled", async () => {
    const { feed, port, provider } = await startFeed();
    const forever = feed.streamEndlessly(10);
    const stream = watch(openChannel(port, { streamWindowBytes: 100 }));
    await stream.next();
    await provider.close(0);
    expect((await collect(stream)).error?.code).toBe("UNAVAILABLE");
    expect(forever.closed).toBe(1);
    expect(feed.controllers[0]!.isCanceled()).toBe(true);
  });
});

describe("canceling a stream", () => {
  test("by leaving the loop closes the handler's iterator and aborts its signal", async () => {
    const { feed, port } = await startFeed();
    let closed = false;
    feed.watch = async function* () {
      try {
        for (;;) yield* texts("again");
      } finally {
        closed = true;
      }
    };
    const stream = watch(openChannel(port));
    for await (const { Value } of stream) {
      expect(text(Value)).toBe("again");
      break;
    }
    expect(stream.controller.status).toBe(RpcStatus.CANCELLED);
    expect(await stream.next()).toEqual({ value: undefined, done: true });
    await until(() => closed, "the generator was closed");
    expect(feed.controllers[0]!.abortSignal.aborted).toBe(true);
  });

  test("closes a readable stream returned by the handler, even if no message follows", async () => {
    const { feed, port } = await startFeed();
    const values = new PassThrough({ objectMode: true });
    values.write({ Value: bytes("one") });
    feed.watch = () => values;
    for await (const { Value } of watch(openChannel(port))) {
      expect(text(Value)).toBe("one");
      break;
    }
    await until(() => values.destroyed, "the stream was closed");
  });

  const ways = {
    "cancel()": (stream: ReturnType<typeof watch>) => stream.cancel(),
    "startCancel()": (stream: ReturnType<typeof watch>) => stream.controller.startCancel(),
    "the signal": (_stream: unknown, abort: AbortController) => abort.abort(),
  };
  test.each(Object.entries(ways))(
    "%s aborts the signal of a waiting handler",
    async (_name, cancel) => {
      const { feed, port, errors } = await startFeed();
      let reason: unknown;
      feed.watch = async function* (_request, controller) {
        yield* texts("one");
        await new Promise((_resolve, reject) => {
          const { abortSignal } = controller;
          abortSignal.addEventListener("abort", () => {
            reason = abortSignal.reason;
            reject(new DOMException("aborted", "AbortError"));
          });
        });
      };
      const abort = new AbortController();
      const stream = watch(openChannel(port), { signal: abort.signal });
      await stream.next();
      const rest = collect(stream);
      cancel(stream, abort);
      expect(await rest).toMatchObject({ values: [], error: { code: "CANCELLED" } });
      await until(() => reason !== undefined, "the handler's signal was aborted");
      expect(reason).toMatchObject({ code: "CANCELLED" });
      await settled();
      expect(errors).toEqual([]);
    },
  );

  test("before its request is sent prevents it from being sent", async () => {
    const { feed, port } = await startFeed();
    const stream = watch(openChannel(port), { signal: AbortSignal.abort() });
    expect((await collect(stream)).error?.code).toBe("CANCELLED");
    expect(stream.controller.notSent).toBe(true);
    await settled();
    expect(feed.controllers).toEqual([]);
  });

  test("before the handler's promise has resolved", async () => {
    const { feed, port } = await startFeed();
    const forever = endless(10);
    const gate = deferred();
    feed.watch = () => gate.promise.then(() => forever.iterable);
    const stream = watch(openChannel(port));
    await until(() => feed.controllers.length === 1, "the handler runs");
    stream.cancel();
    await until(() => feed.controllers[0]!.isCanceled(), "the handler is canceled");
    gate.resolve();
    await until(() => forever.closed === 1, "its iterator was closed");
    expect(forever.made).toBe(0);
  });
});

describe("a stream's deadline", () => {
  // On a new connection the deadline must leave time for the server's first reply. Otherwise the client closes the
  // connection at the deadline, and the handler sees a disconnect instead.
  test.each([
    ["new", 0, 3_000],
    ["known", 1, 50],
  ])("terminates it on both sides, on a %s connection", async (_name, earlier, timeoutMs) => {
    const { feed, port } = await startFeed();
    const channel = openChannel(port, { streamWindowBytes: 100 });
    for (let calls = 0; calls < earlier; calls++) await get(channel, "k", { timeoutMs: 10_000 });
    const forever = feed.streamEndlessly(10);
    const stream = watch(channel, { timeoutMs });
    await until(() => stream.controller.failed(), "the deadline has expired");
    expect((await collect(stream)).error?.code).toBe("DEADLINE_EXCEEDED");
    await until(() => forever.closed === 1, "the handler's iterator was closed");
    expect(feed.controllers[0]!.abortSignal.reason).toMatchObject({ code: "DEADLINE_EXCEEDED" });
  });

  test.each([
    ["new", 0],
    ["known", 1],
  ])("is unlimited without timeoutMs, on a %s connection", async (_name, earlier) => {
    const { feed, port } = await startFeed();
    const gate = deferred();
    feed.watch = async function* (_request, controller) {
      await gate.promise;
      yield { Value: bytes(String(controller.deadline)) };
    };
    // Long enough for the first reply of a new connection on a busy machine.
    const channel = openChannel(port, { callTimeoutMs: 3_000 });
    for (let calls = 0; calls < earlier; calls++) await get(channel, "k", { timeoutMs: 10_000 });
    feed.get = () => new Promise(() => {});
    const stream = watch(channel);
    // The stream must outlive this later call, which hits the default timeout.
    await expect(get(channel, "k")).rejects.toMatchObject({ code: "DEADLINE_EXCEEDED" });
    gate.resolve();
    expect((await collect(stream)).values).toEqual(["Infinity"]);
  });
});
