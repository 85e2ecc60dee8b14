import { describe, expect, test } from "vitest";
import {
  interceptChannel,
  MprpcController,
  type CallOptions,
  type RpcChannel,
} from "../../rpc/index.js";
import { collect, get, getMethod, startFeed, watch } from "./streamSupport.js";
import { deferred, openChannel, until } from "./support.js";

const channels: [string, (port: number) => RpcChannel][] = [
  ["MprpcChannel", (port) => openChannel(port, { callTimeoutMs: 50 })],
  [
    "an intercepted channel",
    (port) =>
      interceptChannel(openChannel(port, { callTimeoutMs: 50 }), (next) => (call) => next(call)),
  ],
];

describe.each(channels)("timeoutMs on %s", (_name, open) => {
  test.each([0, -5, Number.NaN])("%d fails the call without sending it", async (timeoutMs) => {
    const { feed, port } = await startFeed();
    const channel = open(port);
    await get(channel, "connects", { timeoutMs: 10_000 });
    let calls = 0;
    feed.get = () => {
      calls++;
      return {};
    };
    const controller = new MprpcController({ timeoutMs });
    const late = { code: "DEADLINE_EXCEEDED" };
    await expect(get(channel, "k", controller)).rejects.toMatchObject(late);
    expect(controller.notSent).toBe(true);
    expect((await collect(watch(channel, { timeoutMs }))).error).toMatchObject(late);
    const oneWay = new MprpcController({ timeoutMs });
    channel.notify(getMethod, {}, oneWay);
    await until(() => oneWay.failed(), "the one-way call failed");
    expect(oneWay.error()).toMatchObject(late);
    await get(channel, "after them", { timeoutMs: 10_000 });
    expect([calls, feed.controllers.length]).toEqual([1, 0]);
  });

  test("Infinity means no limit, even when callTimeoutMs is short", async () => {
    const { feed, port } = await startFeed();
    const channel = open(port);
    const deadlines: number[] = [];
    const gate = deferred();
    feed.get = async ({ Key }, { deadline }) => {
      deadlines.push(deadline);
      if (Key.length === 0) return {};
      await gate.promise;
      return {};
    };
    await get(channel, "", { timeoutMs: 10_000 });
    const endless = get(channel, "endless", { timeoutMs: Infinity });
    // This call has the default timeout, and fails long before the first one completes.
    await expect(get(channel, "default")).rejects.toMatchObject({ code: "DEADLINE_EXCEEDED" });
    gate.resolve();
    await endless;
    expect(deadlines[1]).toBe(Infinity);
  });
});

test("a handler can propagate remainingMs(), even when it is 0", async () => {
  const { feed: inner, port: innerPort } = await startFeed();
  const { feed: outer, port: outerPort } = await startFeed();
  const onward = openChannel(innerPort);
  await get(onward, "connects");
  let calls = 0;
  inner.get = () => {
    calls++;
    return {};
  };
  let ended: Promise<unknown> | undefined;
  outer.get = async (_request, controller) => {
    await new Promise<void>((resolve) => controller.notifyOnCancel(resolve));
    const options: CallOptions = { timeoutMs: controller.remainingMs() };
    ended = get(onward, "too late", options).catch((error: unknown) => error);
    return {};
  };
  const call = get(openChannel(outerPort), "k", { timeoutMs: 30 });
  await expect(call).rejects.toMatchObject({ code: "DEADLINE_EXCEEDED" });
  await until(() => ended !== undefined, "the handler made its call");
  expect(await ended).toMatchObject({ code: "DEADLINE_EXCEEDED" });
  expect(calls).toBe(0);
});
