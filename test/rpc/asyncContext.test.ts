/** Code that belongs to a call runs in that call's async context. transports.test.ts covers handlers on every protocol. */

import { AsyncLocalStorage } from "node:async_hooks";
import { afterAll, describe, expect, test, vi } from "vitest";
import { inBackground } from "../../lib/background.js";
import { realEnvironment } from "../../lib/environment.js";
import { Scheduler } from "../../lib/scheduler.js";
import { Tick } from "../../lib/tick.js";
import { MprpcController, type Interceptor } from "../../rpc/index.js";
import { channelTypes, clientTypes, startAllKinds } from "./channelTypes.js";
import { join, keys } from "./requestSupport.js";
import { collect, Feed, get, getMethod, texts, watch, watchMethod } from "./streamSupport.js";
import { closeLater, openChannel, text, until } from "./support.js";

const user = new AsyncLocalStorage<string>();
afterAll(() => user.disable());

const getUser = (): string => user.getStore() ?? "nobody";
const loginAs =
  (name: string): Interceptor =>
  (next) =>
  (call) =>
    user.run(name, next, call);

const appendUser: Interceptor = (next) => async (call) => {
  const reply = await next(call);
  async function* messages() {
    if (reply.kind === "server_stream") yield* reply.messages;
    yield* texts(getUser());
  }
  return { kind: "server_stream", messages: messages() };
};

const expired = () => new MprpcController({ timeoutMs: 0 });
function* requests() {
  yield* keys(getUser());
}

/** Calls `start` as `name`, and resolves with the user that its callback sees. */
function getCallbackUser(name: string, start: (callback: () => void) => unknown): Promise<string> {
  return new Promise((resolve) => void user.run(name, start, () => resolve(getUser())));
}

test.each(
  Object.entries<(task: () => void) => void>({
    "a tick": (task) => new Tick().work(task),
    "an early tick": (task) => new Tick().work(task, true),
    "the scheduler": (task) => new Scheduler(realEnvironment).wait(task),
    "a nested background task": (task) => inBackground(() => user.run("bob", inBackground, task)),
  }),
)("%s does not inherit the context that started it", async (_, start) => {
  expect(await getCallbackUser("alice", start)).toBe("nobody");
});

test("a handler does not see the request in which the package was first imported", async () => {
  vi.resetModules();
  const feed = new Feed();
  feed.get = () => ({ Value: Buffer.from(getUser()) });
  const { port } = await user.run("alice", async () => {
    const provider = new (await import("../../rpc/index.js")).RpcProvider();
    closeLater(() => provider.close(0));
    provider.notifyService(feed);
    const address = await provider.run("127.0.0.1", 0);
    expect(getUser()).toBe("alice");
    return address;
  });
  expect(text((await get(openChannel(port), "k")).Value)).toBe("nobody");
});

describe.each(channelTypes)("%s", (_, open) => {
  test("callbacks and request streams run in their caller's context", async () => {
    const { channel, feed } = await startAllKinds(open);
    feed.watch = () => texts("a");
    const ignored = { onMessage() {}, onEnd() {} };
    const seen = await Promise.all([
      getCallbackUser("a", (done) =>
        channel.callMethod(getMethod, new MprpcController(), {}, done),
      ),
      getCallbackUser("b", (done) => channel.callMethod(getMethod, expired(), {}, done)),
      getCallbackUser("c", (onEnd) =>
        channel.callStream(watchMethod, expired(), {}, { ...ignored, onEnd }),
      ),
      getCallbackUser("d", (onMessage) =>
        channel.callStream(watchMethod, new MprpcController(), {}, { ...ignored, onMessage }),
      ),
      user.run("e", () => join(channel, requests())),
    ]);
    expect(seen.join("")).toBe("abcde");
  });
});

describe.each(clientTypes)("a server called by %s", (_, open) => {
  test("the generator of an interceptor sees the interceptors before it", async () => {
    const interceptors = [loginAs("outer"), appendUser, loginAs("inner")];
    const { channel, feed } = await startAllKinds(open, { interceptors });
    feed.watch = async function* () {
      yield* texts(getUser());
    };
    expect((await collect(watch(channel))).values).toEqual(["inner", "outer"]);
  });

  test("a canceled handler cleans up in its own context", async () => {
    const { channel, feed } = await startAllKinds(open, { interceptors: [loginAs("alice")] });
    const seen: string[] = [];
    const record = (): void => void seen.push(getUser());
    feed.watch = async function* (_request, controller) {
      controller.notifyOnCancel(record);
      controller.abortSignal.addEventListener("abort", record);
      try {
        for (;;) yield { Value: new Uint8Array(10_000) };
      } finally {
        record();
      }
    };
    const stream = watch(channel);
    await stream.next();
    stream.cancel();
    await until(() => seen.length === 3, "the clean-up");
    expect(seen).toEqual(["alice", "alice", "alice"]);
  });
});
