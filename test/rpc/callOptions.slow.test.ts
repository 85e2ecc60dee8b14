/** Calls that are sent again, and the call option `parent`. */

import { describe, expect, test } from "vitest";
import { interceptChannel, MprpcController, RpcError, RpcStatus } from "../../rpc/index.js";
import { bytes } from "../support/bytes.js";
import { execute } from "../support/subprocess.js";
import { echo, join, keys, retryOnce, startUpload } from "./requestSupport.js";
import { collect, get, startFeed, texts, watch } from "./streamSupport.js";
import { openChannel, text, until } from "./support.js";
import { replyFrame, scriptedServer } from "./wireFrames.js";

const unavailable = new RpcError(RpcStatus.UNAVAILABLE, "not now");

describe("an interceptor that retries", () => {
  test("replays streamed requests, unless too many were already consumed", async () => {
    const { upload, port } = await startUpload();
    const channel = interceptChannel(openChannel(port), retryOnce);
    const seen: string[] = [];
    upload.join = async (requests) => {
      for await (const { Key } of requests) seen.push(text(Key));
      if (upload.controllers.length < 2) throw unavailable;
      return { Value: bytes("done") };
    };
    expect(await join(channel, new Set(keys("a", "b")).values())).toBe("done");
    expect(seen.join("")).toBe("abab");
    upload.join = async (requests) => {
      for await (const _ of requests);
      throw unavailable;
    };
    const many = keys(...Array.from({ length: 10 }, () => "x".repeat(10_000)));
    await expect(join(channel, many)).rejects.toMatchObject({ code: "FAILED_PRECONDITION" });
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
    const replies = await collect(
      echo(interceptChannel(openChannel(port), retryOnce), keys(...many)),
    );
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
    // Test files share their process, so its heap also changes with what earlier files have left behind.
    const program = `
      import { setImmediate } from "node:timers/promises";
      import { MprpcController } from "./dist/rpc/mprpcController.js";
      const { signal } = new AbortController();
      async function heapAfterCalls() {
        for (let call = 0; call < 10_000; call++) {
          new MprpcController({ parent: new MprpcController(), signal }).reset();
          // WeakRef targets are kept alive until the end of the tick.
          if (call % 500 === 0) await setImmediate();
        }
        // Finalizers for the first collection run in a later tick.
        for (let round = 0; round < 4; round++) {
          gc();
          for (let tick = 0; tick < 50; tick++) await setImmediate();
        }
        return process.memoryUsage().heapUsed;
      }
      const before = await heapAfterCalls();
      await heapAfterCalls();
      process.stdout.write(String((await heapAfterCalls()) - before));`;
    const flags = ["--expose-gc", "--input-type=module"];
    const { stdout } = await execute(process.execPath, [...flags, "-e", program]);
    expect(Number.parseInt(stdout)).toBeLessThan(600_000);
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
