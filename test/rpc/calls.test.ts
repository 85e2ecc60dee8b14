import { afterEach, describe, expect, test, vi } from "vitest";
import { MprpcController, type CallOptions, type RpcProviderOptions } from "../../rpc/index.js";
import { bytes } from "../support/bytes.js";
import { kvServerRpcMethods, type kvServerRpc_Stub, type GetArgs } from "../support/kvServerRpc.js";
import {
  connectKv,
  deferred,
  settled,
  startProvider,
  text,
  until,
  type openChannel,
  type Deferred,
  type Running,
} from "./support.js";

afterEach(() => void vi.restoreAllMocks());

async function pair(
  providerOptions: RpcProviderOptions = {},
  channelOptions: Parameters<typeof openChannel>[1] = {},
): Promise<Running> {
  const running = await startProvider(providerOptions);
  return { ...running, ...connectKv(running.port, channelOptions) };
}

/** Makes every Get wait until the test resolves the promise of its key. */
function hold({ service }: Running) {
  const held = new Map<string, Deferred>();
  const controllers = new Map<string, MprpcController>();
  service.get = async (request: GetArgs, controller) => {
    const key = text(request.Key);
    const gate = deferred();
    held.set(key, gate);
    controllers.set(key, controller);
    await gate.promise;
    return { Err: bytes("OK"), Value: request.Key };
  };
  return { held, controllers };
}

const get = (stub: kvServerRpc_Stub, key: string, options?: CallOptions | MprpcController) =>
  stub.Get({ Key: bytes(key) }, options);

describe("a call", () => {
  test("receives its reply, and both sides learn the protocol version", async () => {
    const running = await pair();
    let seen: MprpcController | undefined;
    running.service.get = (request, controller) => {
      seen = controller;
      return { Err: bytes("OK"), Value: request.Key };
    };
    const reply = await get(running.stub, "key");
    expect(text(reply.Err)).toBe("OK");
    expect(text(reply.Value)).toBe("key");
    expect(seen?.protocolVersion).toBe(2);
    expect(seen?.peer).toMatch(/^127\.0\.0\.1:\d+$/);
    expect(running.stub.channel).toMatchObject({ protocolVersion: 2, state: "ready" });
  });

  test("carries empty, binary and large values", async () => {
    const { stub } = await pair();
    const everyByte = Uint8Array.from({ length: 256 }, (_, index) => index);
    for (const value of [new Uint8Array(0), everyByte, new Uint8Array(4 << 20).fill(0x80)]) {
      const { Value } = await stub.Get({ Key: value });
      expect(Buffer.from(Value).equals(value)).toBe(true);
    }
  });

  test("may complete out of order", async () => {
    const running = await pair();
    await get(running.stub, "first, to learn the protocol version");
    const { held } = hold(running);
    const keys = Array.from({ length: 300 }, (_, index) => `key ${index}`);
    const order: string[] = [];
    const calls = keys.map(async (key) => {
      const reply = await get(running.stub, key);
      order.push(key);
      expect(text(reply.Value)).toBe(key);
    });
    await until(() => held.size === keys.length, "all calls are running concurrently");
    const shuffled = keys.map((key, index) => [(index * 7919) % 300, key] as const);
    shuffled.sort(([a], [b]) => a - b);
    for (const [, key] of shuffled) held.get(key)!.resolve();
    await Promise.all(calls);
    expect(order).toEqual(shuffled.map(([, key]) => key));
  });

  test("is not delayed by a slow handler of another call (C++ original: is delayed)", async () => {
    const running = await pair();
    await get(running.stub, "first");
    const { held } = hold(running);
    const slow = get(running.stub, "slow");
    await until(() => held.has("slow"), "the slow call is running");
    running.service.get = (request) => ({ Value: request.Key });
    expect(text((await get(running.stub, "quick")).Value)).toBe("quick");
    held.get("slow")!.resolve();
    await slow;
  });

  test("carries metadata in both directions", async () => {
    const { stub, service } = await pair();
    service.get = (_request, controller) => {
      for (const [name, value] of controller.metadata)
        controller.replyMetadata.append(`${name}-back`, value);
      return {};
    };
    const controller = new MprpcController({
      metadata: { trace: ["abc", ""] },
    });
    await get(stub, "k", controller);
    expect([...controller.replyMetadata]).toEqual([
      ["trace-back", "abc"],
      ["trace-back", ""],
    ]);
  });

  test("may have an empty reply", async () => {
    const { stub, service } = await pair();
    service.put = () => ({});
    expect((await stub.PutAppend({})).Err).toHaveLength(0);
  });
});

describe("a call fails", () => {
  test("without being sent, with INVALID_ARGUMENT and the field name, when the request can't be encoded", async () => {
    const { stub } = await pair();
    const controller = new MprpcController();
    await expect(stub.Get({ RequestId: 2 ** 60 }, controller)).rejects.toMatchObject({
      code: "INVALID_ARGUMENT",
      message: expect.stringContaining("GetArgs.RequestId") as string,
    });
    expect(controller.notSent).toBe(true);
    expect(text((await get(stub, "next")).Value)).toBe("next");
  });

  test("without being sent when the request exceeds the channel's limit", async () => {
    const { stub } = await pair({}, { maxRequestBytes: 100 });
    const controller = new MprpcController();
    await expect(get(stub, "x".repeat(101), controller)).rejects.toMatchObject({
      code: "RESOURCE_EXHAUSTED",
    });
    expect(controller.notSent).toBe(true);
  });

  test("with RESOURCE_EXHAUSTED when the reply exceeds the channel's limit", async () => {
    const { stub, service } = await pair({}, { maxReplyBytes: 1000 });
    service.get = () => ({ Value: new Uint8Array(100_000) });
    await expect(get(stub, "k")).rejects.toMatchObject({ code: "RESOURCE_EXHAUSTED" });
    service.get = () => ({ Value: new Uint8Array(10) });
    expect((await get(stub, "k")).Value).toHaveLength(10);
    expect(stub.channel).toMatchObject({ state: "ready" });
  });
});

describe("deadlines and cancellation", () => {
  test("a late reply to a completed call is ignored", async () => {
    const running = await pair();
    await get(running.stub, "first");
    const { held } = hold(running);
    await expect(get(running.stub, "late", { timeoutMs: 20 })).rejects.toThrow(
      /no reply from .*timed out/,
    );
    const next = get(running.stub, "next");
    await until(() => held.has("next"), "the next call is running");
    held.get("late")!.resolve();
    await settled();
    held.get("next")!.resolve();
    expect(text((await next).Value)).toBe("next");
  });

  test.each([
    [
      "startCancel",
      (): [MprpcController, () => void] => {
        const controller = new MprpcController();
        return [controller, () => controller.startCancel()];
      },
    ],
    [
      "an AbortSignal",
      (): [MprpcController, () => void] => {
        const abort = new AbortController();
        return [new MprpcController({ signal: abort.signal }), () => abort.abort()];
      },
    ],
  ])("%s cancels the call and its handler", async (_name, make) => {
    const running = await pair();
    await get(running.stub, "first");
    const { controllers } = hold(running);
    const [controller, cancel] = make();
    const call = get(running.stub, "k", controller);
    await until(() => controllers.has("k"), "the call is running");
    cancel();
    await expect(call).rejects.toMatchObject({ code: "CANCELLED" });
    expect(controller.notSent).toBe(false);
    await until(() => controllers.get("k")!.isCanceled(), "the handler is canceled");
    expect(running.stub.channel).toMatchObject({ state: "ready" });
  });

  test("a call that is canceled before it starts is never sent", async () => {
    const { stub, service } = await pair();
    const calls = vi.spyOn(service, "get");
    const early = new MprpcController();
    early.startCancel();
    const signal = AbortSignal.abort();
    for (const options of [early, { signal }]) {
      await expect(get(stub, "k", options)).rejects.toMatchObject({ code: "CANCELLED" });
    }
    expect(early.notSent).toBe(true);
    await get(stub, "another");
    expect(calls).toHaveBeenCalledTimes(1);
  });

  test("a completed call leaves no listener on its signal", async () => {
    const { stub } = await pair();
    const { signal } = new AbortController();
    const added = vi.spyOn(signal, "addEventListener");
    const removed = vi.spyOn(signal, "removeEventListener");
    await get(stub, "k", { signal });
    expect(added).toHaveBeenCalledTimes(1);
    expect(removed.mock.calls[0]?.[1]).toBe(added.mock.calls[0]?.[1]);
  });

  test("done is never called before callMethod returns", async () => {
    const { channel } = await startProvider();
    const outcomes: string[] = [];
    const call = (name: string, request: object, controller = new MprpcController()) => {
      let returned = false;
      channel.callMethod(kvServerRpcMethods.Get, controller, request, () => {
        outcomes.push(`${name}: ${returned ? "later" : "at once"}`);
      });
      returned = true;
    };
    const canceled = new MprpcController();
    canceled.startCancel();
    call("canceled", {}, canceled);
    call("invalid", { RequestId: 0.5 });
    await until(() => outcomes.length === 2, "both have failed");
    channel.close();
    call("closed", {});
    await until(() => outcomes.length === 3, "all have failed");
    expect(outcomes.toSorted()).toEqual(["canceled: later", "closed: later", "invalid: later"]);
  });
});
