/** An RpcError that a streaming handler returns or yields counts as thrown. */

import { Readable } from "node:stream";
import { createConnectTransport } from "@connectrpc/connect-node";
import { describe, expect, test, vi } from "vitest";
import { RpcError, RpcStatus, type Interceptor } from "../../../rpc/index.js";
import { streamMessages } from "../../../rpc/interceptor.js";
import { clientTypes, startAllKinds } from "../channelTypes.js";
import { openConnectNodeChannel } from "../grpc/peers.js";
import { retryOnce } from "../requestSupport.js";
import { collect, startFeed, texts, watch } from "../streamSupport.js";

const row = { Value: Buffer.from("row") };
const cut = new RpcError(RpcStatus.DATA_LOSS, "cut");
const failure = { code: "DATA_LOSS", message: "cut" };
const passThrough: Interceptor = (next) => (call) => next(call);

async function* yielding(value: unknown) {
  yield row;
  yield value;
}

async function* returning(value: unknown) {
  yield row;
  return value;
}

const connectTypes: typeof clientTypes = (["1.1", "2"] as const).map((httpVersion) => [
  `Connect over HTTP/${httpVersion}`,
  ({ grpc }) =>
    openConnectNodeChannel(grpc, (options) => createConnectTransport({ ...options, httpVersion })),
]);

describe.each([
  ["without interceptors", []],
  ["behind an interceptor", [passThrough]],
])("a handler %s", (_, interceptors) => {
  async function read(handler: () => unknown) {
    const { channel, feed } = await startFeed({ interceptors });
    feed.watch = handler;
    return collect(watch(channel));
  }

  describe.each([...clientTypes, ...connectTypes])("called by %s", (_client, open) => {
    test.each<[string, () => unknown, string[]]>([
      ["yields an RpcError", () => yielding(cut), ["row"]],
      ["ends its generator with an RpcError", () => returning(cut), ["row"]],
      ["has an RpcError in its Readable", () => Readable.from([row, cut, row]), ["row"]],
      ["returns an RpcError", () => cut, []],
      ["resolves to an RpcError", async () => cut, []],
    ])("fails the call if it %s", async (_case, handler, values) => {
      const { channel, feed } = await startAllKinds(open, { interceptors });
      feed.watch = handler;
      expect(await collect(watch(channel))).toMatchObject({ values, error: failure });
    });
  });

  test("is closed at the error that it yields", async () => {
    const steps: string[] = [];
    await read(async function* () {
      try {
        yield cut;
        steps.push("resumed");
      } finally {
        steps.push("closed");
      }
    });
    expect(steps).toEqual(["closed"]);
  });

  test.each([yielding, returning])("fails by %o the RpcError of another copy", async (handler) => {
    vi.resetModules();
    const other = await import("../../../rpc/status.js");
    expect(other.RpcError).not.toBe(RpcError);
    const { error } = await read(() => handler(new other.RpcError(RpcStatus.DATA_LOSS, "cut")));
    expect(error).toMatchObject(failure);
  });

  test.each([yielding, returning])(
    "does not disclose an outgoing error by %o it",
    async (handler) => {
      const outgoing = (await read(() => Promise.reject(cut))).error;
      const { error } = await read(() => handler(outgoing));
      expect(error).toMatchObject({ code: "INTERNAL", message: "the handler failed" });
    },
  );

  test("still sends another Error as a message, and ignores one that it returns", async () => {
    const message = Object.assign(new Error("a record"), row);
    expect(await read(() => yielding(message))).toEqual({ values: ["row", "row"], error: null });
    expect(await read(() => returning(message))).toEqual({ values: ["row"], error: null });
  });
});

test("an interceptor can catch a yielded error, and retry", async () => {
  const { channel, feed } = await startFeed({ interceptors: [retryOnce] });
  const attempts = [yielding(cut), texts("again")];
  feed.watch = () => attempts.shift();
  expect(await collect(watch(channel))).toEqual({ values: ["row", "again"], error: null });
});

test.each([yielding, returning])("an interceptor fails the call by %o an RpcError", async (end) => {
  const append: Interceptor = (next) => async (call) => {
    async function* messages() {
      yield* streamMessages(await next(call));
      return yield* end(cut);
    }
    return { kind: "server_stream", messages: messages() };
  };
  const { channel } = await startFeed({ interceptors: [append] });
  expect((await collect(watch(channel))).error).toMatchObject(failure);
});
