/** A controller reports the outcome of its latest call, and a call that has failed stays failed. */

import { describe, expect, test } from "vitest";
import { toRequestSource } from "../../rpc/client/requestSource.js";
import {
  interceptChannel,
  MprpcController,
  RpcError,
  RpcStatus,
  type Interceptor,
  type RpcChannel,
} from "../../rpc/index.js";
import { callUnary } from "../../rpc/stub.js";
import { bytes } from "../support/bytes.js";
import { echo, join, joinMethod, startUpload } from "./requestSupport.js";
import { collect, get, getMethod, startFeed, texts, watch, watchMethod } from "./streamSupport.js";
import { deferred, openChannel, settled, text } from "./support.js";

const denied = new RpcError(RpcStatus.PERMISSION_DENIED, "not you");
const late = new RpcError(RpcStatus.DEADLINE_EXCEEDED, "too slow");
const passing: Interceptor = (next) => next;
const hedging: Interceptor = (next) => (call) => Promise.any([next(call), next(call)]);

function openClosedChannel(): RpcChannel {
  const channel = openChannel(1);
  channel.close();
  return channel;
}

/** Returns a controller whose last call was never sent. */
async function createFailedController(): Promise<MprpcController> {
  const controller = new MprpcController();
  await expect(get(openClosedChannel(), "k", controller)).rejects.toThrow("closed");
  expect(controller.notSent).toBe(true);
  return controller;
}

/** Waits until the replies to the earlier calls on `channel` have been handled. */
async function drain(channel: RpcChannel): Promise<void> {
  await get(channel, "last");
  await settled();
}

async function* failAfterOne() {
  yield* texts("one");
  throw denied;
}

async function* rejectFirst(messages: AsyncIterable<unknown>): AsyncGenerator {
  for await (const _ of messages) yield Promise.reject(denied);
}

const rejecting: Interceptor = (next) => async (call) => {
  const reply = await next(call);
  if (reply.kind === "unary") return reply;
  return { ...reply, messages: rejectFirst(reply.messages) };
};

describe.each([
  ["a channel", (channel: RpcChannel) => channel],
  ["an intercepted channel", (channel: RpcChannel) => interceptChannel(channel, passing)],
])("on %s", (_name, wrap) => {
  async function connect() {
    const { feed, port } = await startFeed();
    const channel = wrap(openChannel(port));
    await get(channel, "first");
    return { feed, channel };
  }

  async function connectToFailingUpload(): Promise<RpcChannel> {
    const { upload, port } = await startUpload();
    upload.join = () => Promise.reject(denied);
    upload.echo = failAfterOne;
    return wrap(openChannel(port));
  }

  test.each<[string, (channel: RpcChannel, controller: MprpcController) => unknown]>([
    ["a unary call", (channel, controller) => get(channel, "k", controller)],
    ["a one-way call", (channel, controller) => channel.notify(getMethod, {}, controller)],
    [
      "a stream",
      async (channel, controller) => {
        for await (const _ of watch(channel, controller)) expect(controller.notSent).toBe(false);
      },
    ],
    [
      "callMethod",
      (channel, controller) =>
        new Promise((done) => channel.callMethod(getMethod, controller, {}, done)),
    ],
    [
      "callStream",
      (channel, controller) =>
        new Promise<void>((onEnd) => {
          const flow = channel.callStream(
            watchMethod,
            controller,
            {},
            {
              onMessage: (_message, cost) => flow.grant(cost),
              onEnd,
            },
          );
        }),
    ],
  ])("%s clears the failure of the previous call", async (_kind, call) => {
    const { channel } = await connect();
    const controller = await createFailedController();
    await call(channel, controller);
    await drain(channel);
    expect([controller.status, controller.notSent]).toEqual([RpcStatus.OK, false]);
  });

  test("every failed stream throws, although concurrent calls share its controller", async () => {
    const { feed, channel } = await connect();
    feed.watch = ({ Key }) => (text(Key) === "fail" ? failAfterOne() : texts("one"));
    const controller = new MprpcController();
    const failing = Array.from({ length: 50 }, () => {
      void collect(watch(channel, controller));
      return collect(watch(channel, controller, "fail"));
    });
    for (const { error } of await Promise.all(failing))
      expect(error?.code).toBe("PERMISSION_DENIED");
  });

  test("a call that fails at once stays failed if the next one starts before it reports that", async () => {
    const { channel } = await connect();
    const closed = wrap(openClosedChannel());
    const controller = new MprpcController();
    const stream = collect(watch(closed, controller));
    const unary = get(closed, "k", controller).catch((error: unknown) => error);
    await get(channel, "k", controller);
    expect((await stream).error?.code).toBe("UNAVAILABLE");
    expect(await unary).toMatchObject({ code: "UNAVAILABLE" });
  });

  test.each(["a single reply", "streamed replies"])(
    "a failed call with %s stays failed if closing its requests starts another",
    async (kind) => {
      const channel = await connectToFailingUpload();
      const { channel: other } = await connect();
      const controller = new MprpcController();
      let isClosed = false;
      function* requests() {
        try {
          for (;;) yield { Key: new Uint8Array(1_000) };
        } finally {
          isClosed = true;
          other.notify(getMethod, {}, controller);
        }
      }
      const error =
        kind === "a single reply"
          ? await join(channel, requests(), controller).catch((thrown: unknown) => thrown)
          : (await collect(echo(channel, requests(), controller))).error;
      expect([error, isClosed]).toMatchObject([{ code: denied.code }, true]);
    },
  );

  test.each(["a single reply", "streamed replies"])(
    "a failed call with %s has closed its requests when the caller resumes",
    async (kind) => {
      const channel = await connectToFailingUpload();
      let isClosed = false;
      async function* requests() {
        try {
          // Larger than the window, so that the generator is suspended at its yield.
          for (;;) yield { Key: new Uint8Array(1_000_000) };
        } finally {
          isClosed = true;
        }
      }
      let wasClosed = false;
      try {
        if (kind === "a single reply")
          await callUnary<unknown, unknown>(
            channel,
            joinMethod,
            toRequestSource(joinMethod, requests()),
          );
        else for await (const _ of echo(channel, requests()));
      } catch {
        wasClosed = isClosed;
      }
      expect(wasClosed).toBe(true);
    },
  );

  test("the caller's own reason for a cancellation is kept", async () => {
    const { channel } = await connect();
    const controller = new MprpcController();
    const call = get(channel, "k", controller);
    controller.startCancel();
    controller.setFailed(late.message, late.status);
    await expect(call).rejects.toMatchObject({ code: late.code });
    await drain(channel);
    expect(controller.status).toBe(late.status);
  });
});

describe("a call that ends later does not change the outcome", () => {
  test("of a stream that the caller has failed", async () => {
    const { feed, port } = await startFeed();
    const controller = new MprpcController();
    const canEnd = deferred();
    feed.watch = async function* () {
      yield* texts("one");
      await canEnd.promise;
    };
    const stream = watch(openChannel(port), controller);
    await stream.next();
    controller.setFailed("bad message", RpcStatus.DATA_LOSS);
    canEnd.resolve();
    await expect(stream.next()).rejects.toMatchObject({ code: "DATA_LOSS" });
  });

  test.each([
    { name: "throws", cancels: false, reply: late, status: late.status },
    { name: "cancels and throws", cancels: true, reply: late, status: late.status },
    {
      name: "cancels and replies",
      cancels: true,
      reply: { Value: bytes("cached") },
      status: RpcStatus.OK,
    },
  ])(
    "of an interceptor that $name while its attempt is in flight",
    async ({ cancels, reply, status }) => {
      const channel = openChannel((await startFeed()).port);
      const ended = deferred();
      const impatient: Interceptor = (next) => async (call) => {
        next(call).then(ended.resolve, ended.resolve);
        if (cancels) call.controller.startCancel();
        if (reply instanceof RpcError) throw reply;
        return { kind: "unary", message: reply };
      };
      const controller = new MprpcController();
      const outcome = await get(interceptChannel(channel, impatient), "k", controller).then(
        () => RpcStatus.OK,
        (error: RpcError) => error.status,
      );
      await ended.promise;
      expect([outcome, controller.status]).toEqual([status, status]);
    },
  );

  test("of a stream whose message an interceptor has rejected", async () => {
    const { feed, port } = await startFeed();
    feed.streamEndlessly(1_000);
    const channel = openChannel(port);
    const controller = new MprpcController();
    const { error } = await collect(watch(interceptChannel(channel, rejecting), controller));
    await drain(channel);
    expect([error?.status, controller.status]).toEqual([denied.status, denied.status]);
  });

  test.each<[string, (channel: RpcChannel, controller: MprpcController) => unknown]>([
    ["a failed one-way call", (_, it) => openClosedChannel().notify(getMethod, {}, it)],
    ["a canceled stream", (channel, it) => watch(channel, it).cancel()],
  ])("of the call that follows %s and a reset", async (_name, fail) => {
    const channel = openChannel((await startFeed()).port);
    await get(channel, "first");
    const controller = new MprpcController();
    fail(channel, controller);
    expect(controller.failed()).toBe(true);
    controller.reset();
    channel.notify(getMethod, {}, controller);
    await drain(channel);
    expect([controller.status, controller.notSent]).toEqual([RpcStatus.OK, false]);
  });
});

test("a stub clears the previous failure for a channel of the application, too", async () => {
  const controller = await createFailedController();
  const reply = { Err: bytes(""), Value: bytes("v") };
  await callUnary(
    { callMethod: (_method, _controller, _request, done) => setImmediate(done, reply as never) },
    getMethod,
    {},
    controller,
  );
  expect([controller.status, controller.notSent]).toEqual([RpcStatus.OK, false]);
});

test("an interceptor may start another attempt while one is in flight", async () => {
  const { feed, port } = await startFeed();
  let attempts = 0;
  feed.get = ({ Key }) => (++attempts === 1 ? Promise.reject(denied) : { Value: Key });
  const { Value } = await get(interceptChannel(openChannel(port), hedging), "k");
  expect([text(Value), attempts]).toEqual(["k", 2]);
});
