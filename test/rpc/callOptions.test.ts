/** The call options `waitForReady`, `retry` and `parent`. */
import { describe, expect, test } from "vitest";
import {
  BalancedChannel,
  MprpcController,
  RpcError,
  RpcStatus,
  type CallOptions,
} from "../../rpc/index.js";
import { echo, join, keys, startUpload } from "./requestSupport.js";
import { collect, get, startFeed, texts, watch } from "./streamSupport.js";
import { collectGarbage } from "../support/memory.js";
import { bytes, closeLater, deadPort, openChannel, settled, text, until } from "./support.js";
import { replyFrame, scriptedServer } from "./wireFrames.js";

const unavailable = new RpcError(RpcStatus.UNAVAILABLE, "not now");

describe("waitForReady", () => {
  test("waits for a server that starts later, for unary and streaming calls", async () => {
    const port = await deadPort();
    const options = { waitForReady: true };
    const channel = openChannel(port);
    const balanced = new BalancedChannel({ addresses: [{ host: "127.0.0.1", port }] });
    closeLater(() => balanced.close());
    await expect(get(channel, "k")).rejects.toMatchObject({ code: "UNAVAILABLE" });
    const replies = [get(channel, "a", options), get(balanced, "b", options)];
    const stream = collect(watch(channel, options));
    await expect(get(channel, "k")).rejects.toMatchObject({ code: "UNAVAILABLE" });
    await startFeed({}, port);
    expect((await Promise.all(replies)).map(({ Value }) => text(Value))).toEqual(["a", "b"]);
    expect(await stream).toEqual({ values: ["one", "two"], error: null });
  });

  test("fails at the deadline and reports the connection error", async () => {
    const channel = openChannel(await deadPort());
    const reply = get(channel, "k", { waitForReady: true, timeoutMs: 500 });
    await expect(reply).rejects.toMatchObject({
      code: "DEADLINE_EXCEEDED",
      message: expect.stringMatching(
        /deadline exceeded while waiting for a connection: .*ECONNREFUSED/,
      ),
    });
  });

  test("fails immediately when the call is canceled or the channel is closed", async () => {
    const channel = openChannel(await deadPort());
    const abort = new AbortController();
    const controller = new MprpcController({ waitForReady: true });
    const replies = [
      get(channel, "k", { waitForReady: true, signal: abort.signal }),
      get(channel, "k", controller),
      get(channel, "k", { waitForReady: true }),
    ].map((reply) => reply.catch((error: RpcError) => error.code));
    await new Promise((resolve) => setImmediate(resolve));
    abort.abort();
    controller.startCancel();
    expect(await Promise.all(replies.slice(0, 2))).toEqual(["CANCELLED", "CANCELLED"]);
    channel.close();
    expect(["UNAVAILABLE", "CANCELLED"]).toContain(await replies[2]);
  });
});

describe("retry", () => {
  const retry = { maxAttempts: 3, initialBackoffMs: 1 };

  test("retries retryable failures up to maxAttempts, and no others", async () => {
    const { feed, channel } = await startFeed();
    const codes: string[] = [];
    const failures = async (status: RpcStatus, count: number, options: CallOptions) => {
      let calls = 0;
      feed.get = () => {
        if (++calls <= count) throw new RpcError(status, "no");
        return { Value: bytes("fine") };
      };
      const outcome = await get(channel, "k", options).then(
        ({ Value }) => text(Value),
        (error: RpcError) => error.code,
      );
      codes.push(`${outcome} ${calls}`);
    };
    await failures(RpcStatus.UNAVAILABLE, 2, { retry });
    await failures(RpcStatus.UNAVAILABLE, 3, { retry });
    await failures(RpcStatus.ABORTED, 1, { retry });
    const retryableStatusCodes = [RpcStatus.ABORTED];
    await failures(RpcStatus.ABORTED, 1, { retry: { ...retry, retryableStatusCodes } });
    await failures(RpcStatus.UNAVAILABLE, 1, {});
    expect(codes).toEqual(["fine 3", "UNAVAILABLE 3", "ABORTED 1", "fine 2", "UNAVAILABLE 1"]);
  });

  test("makes no attempt that would start after the deadline", async () => {
    const { feed, port } = await startFeed();
    feed.get = () => {
      throw unavailable;
    };
    const options = {
      timeoutMs: 1_000,
      retry: { maxAttempts: 9, initialBackoffMs: 5_000, maxBackoffMs: 5_000 },
    };
    await expect(get(openChannel(port), "k", options)).rejects.toMatchObject({
      code: "UNAVAILABLE",
      message: "not now",
    });
  });

  test("retries a stream only before its first message", async () => {
    const { feed, channel } = await startFeed();
    let calls = 0;
    feed.watch = async function* () {
      if (++calls < 3) throw unavailable;
      yield* texts("a", "b");
    };
    expect(await collect(watch(channel, { retry }))).toEqual({ values: ["a", "b"], error: null });
    feed.watch = async function* () {
      calls++;
      yield* texts("a");
      throw unavailable;
    };
    const { values, error } = await collect(watch(channel, { retry }));
    expect([values, error?.code, calls]).toEqual([["a"], "UNAVAILABLE", 4]);
  });

  test("replays streamed requests, unless too many were already consumed", async () => {
    const { upload, channel } = await startUpload();
    const seen: string[] = [];
    upload.join = async (requests) => {
      for await (const { Key } of requests) seen.push(text(Key));
      if (upload.controllers.length < 3) throw unavailable;
      return { Value: bytes("done") };
    };
    expect(await join(channel, new Set(keys("a", "b")).values(), { retry })).toBe("done");
    expect(seen.join("")).toBe("ababab");
    upload.join = async (requests) => {
      for await (const _ of requests);
      throw unavailable;
    };
    const many = keys(...Array.from({ length: 10 }, () => "x".repeat(10_000)));
    await expect(join(channel, many, { retry })).rejects.toMatchObject({ code: "UNAVAILABLE" });
    expect(upload.controllers).toHaveLength(4);
  });

  test("replays all streamed requests, even if replies to the first ones arrive meanwhile", async () => {
    const { upload, port } = await startUpload();
    const many = Array.from({ length: 1_000 }, (_, index) => String(index));
    upload.echo = async function* (requests) {
      const isFirst = upload.controllers.length === 1;
      for await (const { Key } of requests) {
        if (!isFirst) yield { Value: Key };
        // The requests total less than half the flow-control window.
        else if (text(Key) === many.at(-1)) throw unavailable;
      }
    };
    const replies = await collect(echo(openChannel(port), keys(...many), { retry }));
    expect(replies).toEqual({ values: many, error: null });
  });
});

test("streamed requests rejected by a draining server are resent on the next connection", async () => {
  const bodies: string[] = [];
  const { port } = await scriptedServer((connection, { flags, call_id, args_size }) => {
    if (flags === 0) bodies.push("");
    // The first frame reveals the server's protocol version to the client.
    if (flags === 0) connection.send(replyFrame({ flags: 4 }));
    if (flags === 32) bodies.push(`${bodies.pop()}${args_size} `);
    if (flags !== 64) return;
    if (bodies.length === 1) {
      connection.send(replyFrame({ flags: 2 }));
      connection.send(replyFrame({ call_id, status: RpcStatus.UNAVAILABLE, flags: 8 }));
    } else connection.send(replyFrame({ call_id }));
  });
  expect(await join(openChannel(port), keys("a", "bcd"))).toBe("");
  expect(bodies).toEqual(["3 5 ", "3 5 "]);
});

test("a stream rejected by a draining server still has a start timeout on the next connection", async () => {
  const server = await scriptedServer((connection, { call_id }, n) => {
    const { length } = server.connections;
    // The second connection stays silent, like a hung server.
    if (length === 2) return;
    if (n === 0) connection.send(replyFrame({ call_id }));
    if (n !== 1) return;
    connection.send(replyFrame({ flags: 2 }));
    connection.send(replyFrame({ call_id, status: RpcStatus.UNAVAILABLE, flags: 8 }));
  });
  const channel = openChannel(server.port, { callTimeoutMs: 500 });
  await get(channel, "k");
  const { error } = await collect(watch(channel));
  expect(error?.code).toBe("DEADLINE_EXCEEDED");
  await get(channel, "k");
  expect(server.connections).toHaveLength(3);
});

describe("parent", () => {
  test("propagates the deadline and cancellation of a handler's call", async () => {
    const inner = await startFeed();
    inner.feed.get = (_request, controller) =>
      new Promise((_resolve, reject) => {
        controller.notifyOnCancel(() => reject(controller.abortSignal.reason));
      });
    const outer = await startFeed();
    const channel = openChannel(inner.port);
    const deadlines: number[] = [];
    let code = "";
    outer.feed.get = async (_request, parent) => {
      deadlines.push(new MprpcController({ parent }).timeoutMs ?? Infinity);
      deadlines.push(new MprpcController({ parent, timeoutMs: 5 }).timeoutMs ?? Infinity);
      return await get(channel, "k", { parent }).catch((error: RpcError) => {
        code = error.code;
        throw error;
      });
    };
    const client = openChannel(outer.port);
    const controller = new MprpcController({ timeoutMs: 60_000 });
    const reply = get(client, "k", controller).catch((error: RpcError) => error.code);
    await until(() => deadlines.length === 2, "the handler's call");
    expect(deadlines[0]).toBeGreaterThan(30_000);
    expect(deadlines[0]).toBeLessThanOrEqual(60_000);
    expect(deadlines[1]).toBe(5);
    controller.startCancel();
    expect(await reply).toBe("CANCELLED");
    await until(() => code !== "", "the end of the inner call");
    expect(code).toBe("CANCELLED");
    code = "";
    await expect(get(client, "k", { timeoutMs: 500 })).rejects.toMatchObject({
      code: "DEADLINE_EXCEEDED",
    });
    await until(() => code !== "", "the end of the inner call");
    expect(["CANCELLED", "DEADLINE_EXCEEDED"]).toContain(code);
  });

  test("does not leak completed calls when combined with a long-lived signal", async () => {
    const { signal } = new AbortController();
    const heapAfterCalls = async (): Promise<number> => {
      for (let call = 0; call < 10_000; call++) {
        new MprpcController({ parent: new MprpcController(), signal }).reset();
        // WeakRef targets are kept alive until the end of the tick.
        if (call % 500 === 0) await new Promise((resolve) => setImmediate(resolve));
      }
      // Finalizers for the first collection run in a later tick.
      for (let round = 0; round < 4; round++) {
        collectGarbage();
        await settled();
      }
      return process.memoryUsage().heapUsed;
    };
    const before = await heapAfterCalls();
    await heapAfterCalls();
    expect((await heapAfterCalls()) - before).toBeLessThan(600_000);
  });

  test("cancels calls that also have their own signal", async () => {
    const { feed, channel } = await startFeed();
    feed.watch = async function* (_request, { abortSignal }) {
      yield* texts("first");
      await new Promise((resolve) => abortSignal.addEventListener("abort", resolve));
    };
    for (const which of ["parent", "signal"]) {
      const parent = new MprpcController();
      const abort = new AbortController();
      const stream = watch(channel, { parent, signal: abort.signal });
      await stream.next();
      if (which === "parent") parent.startCancel();
      else abort.abort();
      await expect(stream.next()).rejects.toMatchObject({ code: "CANCELLED" });
    }
  });
});
