/** A call sends what it was given at the time, and closes its request stream however it ends. */

import { once } from "node:events";
import { createReadStream } from "node:fs";
import { PassThrough, type Readable } from "node:stream";
import { describe, expect, test } from "vitest";
import {
  interceptChannel,
  RpcError,
  RpcStatus,
  type CallOptions,
  type Interceptor,
  type MprpcController,
  type RpcChannel,
} from "../../rpc/index.js";
import { callServerStream } from "../../rpc/messageStream.js";
import { callUnary } from "../../rpc/stub.js";
import { channelTypes, clientTypes, startAllKinds } from "./channelTypes.js";
import { echo, join, keys, retryOnce } from "./requestSupport.js";
import { collect, getMethod, texts, watchMethod } from "./streamSupport.js";
import { text, until } from "./support.js";

const unavailable = () => new RpcError(RpcStatus.UNAVAILABLE, "try again");
const rejectAll: Interceptor = () => () => Promise.reject(unavailable());
const readAhead: Interceptor = (next) => async (call) => {
  const requests = [];
  for await (const request of call.request as AsyncIterable<unknown>) requests.push(request);
  return next({ ...call, request: requests });
};

/** Fails the first call, after reading its request stream if it has one. */
function failOnce(): Interceptor {
  let calls = 0;
  return (next) => async (call) => {
    if (calls++ > 0) return next(call);
    if (Symbol.asyncIterator in (call.request as object))
      for await (const _ of call.request as AsyncIterable<unknown>);
    throw unavailable();
  };
}

const sharedBuffer = Buffer.alloc(2);
function* reuseBuffer(letters: string) {
  for (const letter of letters) yield { Key: sharedBuffer.fill(letter) };
}

const uploads = Object.entries<typeof join>({
  client_stream: join,
  bidi_stream: async (...args) => {
    const { values, error } = await collect(echo(...args));
    if (error !== null) throw error;
    return values.join(" ");
  },
});

const wrappers = Object.entries<(chunks: Readable) => AsyncIterable<{ Key: Buffer }>>({
  map: (chunks) => chunks.map((Key: Buffer) => ({ Key })),
  async *generator(chunks) {
    for await (const Key of chunks) yield { Key: Key as Buffer };
  },
});

const forward: Interceptor = (next) => async (call) => {
  const reply = await next(call);
  async function* read() {
    if (reply.kind === "server_stream") yield* reply.messages;
  }
  return { kind: "server_stream", messages: read() };
};

const discarders = Object.entries<Interceptor>({
  throws: (next) => (call) => next(call).then(() => Promise.reject(unavailable())),
  replaces: (next) => (call) =>
    next(call).then(() => ({ kind: "server_stream", messages: texts("other") })),
});

test.each(discarders)(
  "a handler's stream is closed if an interceptor %s",
  async (_, interceptor) => {
    const { channel, feed } = await startAllKinds(channelTypes[0]![1], {
      interceptors: [interceptor],
    });
    const replies = new PassThrough({ objectMode: true });
    feed.watch = () => replies;
    await collect(callServerStream(channel, watchMethod, {}));
    expect(replies.destroyed).toBe(true);
  },
);

describe.each(clientTypes)("a server called by %s", (_type, open) => {
  describe.each(wrappers)("a handler's Readable behind %s", (_wrapper, wrap) => {
    test.each([process.execPath, "missing"])(
      "is closed after a cancellation (%#)",
      async (path) => {
        const { channel, feed } = await startAllKinds(open);
        const caller = new AbortController();
        let file: Readable | undefined;
        feed.watch = (async (_: unknown, { abortSignal }: MprpcController) => {
          caller.abort();
          await once(abortSignal, "abort");
          return wrap((file = createReadStream(path)));
        }) as never;
        const { error } = await collect(
          callServerStream(channel, watchMethod, {}, { signal: caller.signal }),
        );
        expect(error).toMatchObject({ code: "CANCELLED" });
        await until(() => file?.closed === true, "the file to close");
      },
    );

    test("may fail while an interceptor waits", async () => {
      let file: Readable;
      const wait: Interceptor = (next) => async (call) => {
        const reply = await next(call);
        await until(() => file.closed, "the failure");
        return reply;
      };
      const { channel, feed } = await startAllKinds(open, { interceptors: [wait] });
      feed.watch = () => wrap((file = createReadStream("missing"))) as never;
      const { error } = await collect(callServerStream(channel, watchMethod, {}));
      expect(error).toBeInstanceOf(RpcError);
    });
  });

  test("a cancellation closes an idle stream behind an interceptor's generator", async () => {
    const { channel, feed } = await startAllKinds(open, { interceptors: [forward] });
    const replies = new PassThrough({ objectMode: true });
    replies.write({});
    feed.watch = () => replies;
    for await (const _ of callServerStream(channel, watchMethod, {})) {
      expect(replies.destroyed).toBe(false);
      break;
    }
    await until(() => replies.destroyed, "the stream to close");
  });
});

type Single = (channel: RpcChannel, request: { Key: Buffer }, options: CallOptions) => unknown;
const singles = Object.entries<Single>({
  unary: (channel, ...args) => callUnary(channel, getMethod, ...args),
  server_stream: (channel, ...args) => collect(callServerStream(channel, watchMethod, ...args)),
  notify: (channel, ...args) => channel.notify(getMethod, ...args),
});

describe.each(channelTypes)("%s", (_type, open) => {
  test.each(singles)("%s: queuing preserves the request and options", async (_kind, call) => {
    const { channel, feed } = await startAllKinds(open);
    const seen: string[] = [];
    feed.get = ({ Key }, { metadata }) => {
      seen.push(text(Key), text(metadata.getBytes("key-bin")!));
      return {};
    };
    feed.watch = (request, controller) => {
      void feed.get(request, controller);
      return texts();
    };
    const Key = Buffer.from("old");
    const options = { metadata: { "key-bin": Key } };
    const result = call(channel, { Key }, options);
    Key.write("new");
    await result;
    await until(() => seen.length > 0, "the request");
    expect(seen).toEqual(["old", "old"]);
  });

  test.each(singles.slice(0, 2))(
    "%s: an interceptor's retry sends the original request",
    async (_kind, call) => {
      const seen: string[] = [];
      const record: Interceptor = (next) => (each) => {
        seen.push(text((each.request as { Key: Buffer }).Key));
        return next(each);
      };
      const { channel } = await startAllKinds(open, { interceptors: [record, failOnce()] });
      const Key = Buffer.from("old");
      const result = call(interceptChannel(channel, retryOnce), { Key }, {});
      Key.write("new");
      await result;
      expect(seen).toEqual(["old", "old"]);
    },
  );

  test("an interceptor can retry an upload", async () => {
    const { channel } = await startAllKinds(open, { interceptors: [failOnce()] });
    expect(await join(interceptChannel(channel, retryOnce), reuseBuffer("abc"))).toBe("aa bb cc");
  });

  describe.each(uploads)("%s", (_kind, upload) => {
    test("a reused buffer or array is sent as it was", async () => {
      const { channel } = await startAllKinds(open, { interceptors: [failOnce()] });
      expect(await upload(interceptChannel(channel, retryOnce), reuseBuffer("abc"))).toBe(
        "aa bb cc",
      );
      const batch = keys("e", "f");
      const results = [reuseBuffer("ab"), reuseBuffer("cd"), batch].map((it) =>
        upload(channel, it),
      );
      batch.length = 0;
      expect(await Promise.all(results)).toEqual(["aa bb", "cc dd", "e f"]);
    });

    test.each([Array, Set])("the elements of a collection are sent as they were", async (type) => {
      const { channel } = await startAllKinds(open);
      const batch = keys("e", "f");
      const result = upload(channel, type === Set ? new Set(batch) : batch);
      batch[0]!.Key!.fill(0);
      batch[1]!.Key = Buffer.from("new");
      expect(await result).toBe("e f");
    });

    test("an interceptor can keep the requests that it has read", async () => {
      const { channel } = await startAllKinds(open);
      expect(await upload(interceptChannel(channel, readAhead), reuseBuffer("ab"))).toBe("aa bb");
    });

    test("the first request is sent as it was when it was pulled", async () => {
      const { channel } = await startAllKinds(open);
      const Key = Buffer.from("old");
      async function* produce() {
        setImmediate(() => Key.write("new"));
        yield { Key };
      }
      expect(await upload(channel, produce())).toBe("old");
    });

    test("a Readable that fails while the channel connects fails the call", async () => {
      const { channel } = await startAllKinds(open);
      const source = new PassThrough({ objectMode: true });
      const result = upload(channel, source);
      source.destroy(new Error("source failed"));
      await expect(result).rejects.toThrow("source failed");
    });

    test.each(wrappers)("a Readable behind %s is closed, and may fail early", async (_, wrap) => {
      for (const options of [{}, { timeoutMs: 0 }]) {
        const [file, missing] = [createReadStream(process.execPath), createReadStream("missing")];
        const calls = [file, missing].map((it) =>
          upload(open({ mprpc: 1, grpc: 1 }), wrap(it), options),
        );
        await Promise.all(calls.map((call) => expect(call).rejects.toThrow(RpcError)));
        await until(() => file.closed && missing.closed, "the files to close");
      }
    });

    test("a call with invalid options closes its stream", async () => {
      const source = new PassThrough({ objectMode: true });
      const call = async () =>
        upload(open({ mprpc: 1, grpc: 1 }), source, { metadata: { name: "é" } });
      await expect(call()).rejects.toThrow(TypeError);
      await until(() => source.destroyed, "the stream to close");
    });

    test.each<[string, CallOptions, Interceptor[]]>([
      ["finds no server", {}, [retryOnce]],
      ["has expired", { timeoutMs: 0 }, []],
      ["is canceled", { signal: AbortSignal.abort() }, []],
      ["is rejected by an interceptor", {}, [rejectAll]],
    ])("a call that %s closes its unread stream", async (_, options, interceptors) => {
      const channel = interceptChannel(open({ mprpc: 1, grpc: 1 }), ...interceptors);
      let isCanceled = false;
      const web = new ReadableStream({ cancel: () => void (isCanceled = true) });
      const readable = new PassThrough({ objectMode: true });
      for (const source of [web, readable])
        await expect(upload(channel, source, options)).rejects.toThrow(RpcError);
      expect([isCanceled, readable.destroyed]).toEqual([true, true]);
    });
  });
});
