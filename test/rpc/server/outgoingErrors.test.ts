/** The error of a handler's outgoing call reaches the handler's client only if it is passed on deliberately. */

import { describe, expect, test } from "vitest";
import {
  interceptChannel,
  MprpcController,
  RpcError,
  RpcStatus,
  type Interceptor,
  type RpcChannel,
} from "../../../rpc/index.js";
import { requestHttp } from "../../support/httpClient.js";
import { start } from "../http/support.js";
import { echo, join, keys, startUpload } from "../requestSupport.js";
import { collect, Feed, get, watch } from "../streamSupport.js";
import { deadPort, openChannel, serve, until } from "../support.js";

const secret = "the key sk_123 has expired";
const masked = { code: "INTERNAL", message: "the handler failed", details: [] };
const passThrough: Interceptor = (next) => (call) => next(call);

async function startBank(status: RpcStatus = RpcStatus.UNAUTHENTICATED) {
  const feed = new Feed();
  feed.get = feed.watch = () => {
    throw new RpcError(status, secret, { reason: "keyExpired", context: { account: "7" } });
  };
  return { feed, ...(await serve([feed])) };
}

describe.each([
  ["without interceptors", []],
  ["behind an interceptor", [passThrough]],
])("a handler %s", (_, interceptors) => {
  async function startShop(status?: RpcStatus) {
    const bank = await startBank(status);
    const feed = new Feed();
    feed.get = (_request, parent) => get(bank.channel, "k", { parent });
    return { bank, feed, ...(await serve([feed], { interceptors })) };
  }

  test("masks an uncaught error, and reports it with advice", async () => {
    const { channel, errors } = await startShop();
    await expect(get(channel, "k")).rejects.toMatchObject({ ...masked, reason: undefined });
    expect(errors).toMatchObject([{ cause: { code: "UNAUTHENTICATED", message: secret } }]);
    expect(errors[0]!.message).toContain("throw error.forward()");
  });

  test("hides the address of a service that is down", async () => {
    const { channel, feed } = await startShop();
    const down = interceptChannel(openChannel(await deadPort()), passThrough);
    feed.get = () => get(down, "k");
    await expect(get(channel, "k")).rejects.toMatchObject(masked);
  });

  test("masks the error of a stream that it relays", async () => {
    const { bank, channel, feed, errors } = await startShop();
    feed.watch = () => watch(bank.channel);
    expect((await collect(watch(channel))).error).toMatchObject(masked);
    expect(errors).toHaveLength(1);
  });

  test("passes on a forwarded error", async () => {
    const { bank, channel, feed, errors } = await startShop();
    feed.get = () => get(bank.channel, "k").catch((error) => Promise.reject(error.forward()));
    await expect(get(channel, "k")).rejects.toMatchObject({
      code: "UNAUTHENTICATED",
      message: secret,
      reason: "keyExpired",
      context: { account: "7" },
    });
    expect(errors).toEqual([]);
  });

  test.each(["CANCELLED", "DEADLINE_EXCEEDED"] as const)(
    "keeps only the status of %s",
    async (code) => {
      const { channel, errors } = await startShop(RpcStatus[code]);
      await expect(get(channel, "k")).rejects.toMatchObject({ code, message: code, details: [] });
      expect(errors).toHaveLength(1);
    },
  );

  test("does not report a cancellation or deadline that it has inherited", async () => {
    const { bank, channel, errors, provider } = await startShop();
    let calls = 0;
    bank.feed.get = () => new Promise(() => calls++);
    const controller = new MprpcController();
    const canceled = get(channel, "k", controller).catch((error) => error.code);
    await until(() => calls === 1, "the outgoing call");
    controller.startCancel();
    expect(await canceled).toBe("CANCELLED");
    await expect(get(channel, "k", { timeoutMs: 100 })).rejects.toMatchObject({
      code: "DEADLINE_EXCEEDED",
    });
    const countEnded = () =>
      provider.load.methods.flatMap(({ ended }) => [...ended]).reduce((sum, n) => sum + n);
    await until(() => countEnded() === 2, "the end of both handlers");
    expect(errors).toEqual([]);
  });
});

test("the error of an interceptor's outgoing call is masked", async () => {
  const bank = await startBank();
  const authenticate: Interceptor = (next) => (call) =>
    get(bank.channel, "k").then(() => next(call));
  const { channel, errors } = await serve([new Feed()], { interceptors: [authenticate] });
  await expect(get(channel, "k")).rejects.toMatchObject(masked);
  expect(errors).toHaveLength(1);
});

test("the error of a page's outgoing call is masked", async () => {
  const bank = await startBank();
  const { url, errors } = await start({}, { pages: { "/pay": () => get(bank.channel, "k") } });
  expect(await requestHttp(`${url}/pay`)).toMatchObject({ status: 500, text: "internal error\n" });
  expect(errors).toHaveLength(1);
});

type Parts = Parameters<typeof join>[1];

/** Returns an interceptor that replaces the request stream. */
const mapRequests =
  (convert: (requests: AsyncIterable<unknown>) => unknown): Interceptor =>
  (next) =>
  async (call) =>
    next({ ...call, request: await convert(call.request as AsyncIterable<unknown>) });

async function* relay(requests: AsyncIterable<unknown>) {
  yield* requests;
}

async function toArray(requests: AsyncIterable<unknown>): Promise<unknown[]> {
  const all: unknown[] = [];
  for await (const request of requests) all.push(request);
  return all;
}

describe.each(
  Object.entries<(channel: RpcChannel, parts: Parts) => Promise<unknown>>({
    "client-streaming": join,
    bidirectional: (channel, parts) => toArray(echo(channel, parts)),
  }),
)("a handler that feeds a %s call", (_, send) => {
  const invalid = new RpcError(RpcStatus.INVALID_ARGUMENT, "a row is empty", { reason: "empty" });

  async function startImporter(createParts: () => Parts, interceptors: Interceptor[]) {
    const backend = interceptChannel((await startUpload()).channel, ...interceptors);
    const feed = new Feed();
    feed.get = () => send(backend, createParts()).then(() => ({}));
    return serve([feed]);
  }

  function* failingParts() {
    yield* keys("a");
    throw invalid;
  }

  async function* failingAsyncParts() {
    yield* failingParts();
  }

  describe.each([
    ["directly", []],
    ["through an interceptor", [passThrough]],
    ["through an interceptor that wraps the requests", [mapRequests(relay)]],
    ["through an interceptor that buffers the requests", [mapRequests(toArray)]],
  ])("%s", (_route, interceptors) => {
    test.each([failingParts, failingAsyncParts])("sends the error of %o", async (createParts) => {
      const { channel, errors } = await startImporter(createParts, interceptors);
      await expect(get(channel, "k")).rejects.toMatchObject({
        code: "INVALID_ARGUMENT",
        message: "a row is empty",
        reason: "empty",
      });
      expect(errors).toEqual([]);
    });

    test("masks the error of a call that its generator makes", async () => {
      const bank = await startBank();
      const { channel } = await startImporter(async function* () {
        yield { Key: (await get(bank.channel, "k")).Value };
      }, interceptors);
      await expect(get(channel, "k")).rejects.toMatchObject(masked);
    });
  });

  test("masks an error that the channel's interceptor throws among the requests", async () => {
    const { channel } = await startImporter(() => keys("a"), [mapRequests(failingAsyncParts)]);
    await expect(get(channel, "k")).rejects.toMatchObject(masked);
  });
});
