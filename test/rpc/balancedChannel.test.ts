import { describe, expect, test } from "vitest";
import { kvServerRpc_Stub } from "../support/kvServerRpc.js";
import {
  BalancedChannel,
  MprpcController,
  RpcStatus,
  type BalancedChannelOptions,
} from "../../rpc/index.js";
import { startFeed, watch } from "./streamSupport.js";
import {
  bytes,
  closeLater,
  deadPort,
  deferred,
  rawServer,
  settled,
  startProvider,
  text,
  until,
  type Running,
  throwSecret,
} from "./support.js";

/** Starts providers that reply to Get with their index. */
async function startAll(count: number): Promise<Running[]> {
  const all = [];
  for (let n = 0; n < count; n++) {
    const running = await startProvider();
    running.service.get = () => ({ Value: bytes(`${n}`) });
    all.push(running);
  }
  return all;
}

function balance(
  ports: readonly number[],
  options: Partial<BalancedChannelOptions> = {},
): { channel: BalancedChannel; stub: kvServerRpc_Stub } {
  const addresses = ports.map((port) => ({ host: "127.0.0.1", port }));
  const channel = new BalancedChannel({ addresses, ...options });
  closeLater(() => channel.close());
  return { channel, stub: new kvServerRpc_Stub(channel) };
}

async function callWithRetries(stub: kvServerRpc_Stub, times: number): Promise<string> {
  const responses = [];
  for (let i = 0; i < times; i++) responses.push(text((await stub.Get({})).Value));
  return responses.join("");
}

describe("pick_first", () => {
  test("uses the first server until its connection is lost, then the next one", async () => {
    const all = await startAll(3);
    const { stub } = balance(all.map(({ port }) => port));
    expect(await callWithRetries(stub, 3)).toBe("000");
    await all[0]!.provider.close(0);
    expect(await callWithRetries(stub, 3)).toBe("111");
    await all[1]!.provider.close(0);
    expect(await callWithRetries(stub, 2)).toBe("22");
  });

  test("skips unreachable servers", async () => {
    const [only] = await startAll(1);
    const { stub } = balance([await deadPort(), await deadPort(), only!.port]);
    expect(await callWithRetries(stub, 2)).toBe("00");
  });

  test("fails with the last server's error when no server can be reached", async () => {
    const ports = [await deadPort(), await deadPort()];
    const { stub } = balance(ports);
    const controller = new MprpcController({ timeoutMs: 5_000 });
    await expect(stub.Get({}, controller)).rejects.toMatchObject({
      code: "UNAVAILABLE",
      message: expect.stringContaining(`127.0.0.1:${ports[1]}`) as string,
    });
    expect(controller.notSent).toBe(true);
    expect(controller.timeoutMs).toBe(5_000);
  });

  test("uses a server again after it was restarted", async () => {
    const [first] = await startAll(1);
    const { stub } = balance([first!.port, await deadPort()], { minBackoffMs: 1, maxBackoffMs: 2 });
    expect(await callWithRetries(stub, 1)).toBe("0");
    await first!.provider.close(0);
    await expect(stub.Get({})).rejects.toMatchObject({ code: "UNAVAILABLE" });
    const again = await startProvider({}, first!.port);
    again.service.get = () => ({ Value: bytes("again") });
    await expect.poll(() => callWithRetries(stub, 1).catch(() => "")).toBe("again");
  });
});

describe("round_robin", () => {
  test("rotates calls over all connected servers", async () => {
    const all = await startAll(3);
    const { channel, stub } = balance(
      all.map(({ port }) => port),
      { policy: "round_robin" },
    );
    await stub.Get({});
    await until(
      () => channel.channels.every(({ state }) => state === "ready"),
      "all servers are connected",
    );
    const responses = await callWithRetries(stub, 9);
    for (const n of ["0", "1", "2"]) expect(responses.split(n)).toHaveLength(4);
  });

  test("skips a disconnected server until it is restarted", async () => {
    const all = await startAll(2);
    const options = { policy: "round_robin", minBackoffMs: 1, maxBackoffMs: 2 } as const;
    const ports = all.map(({ port }) => port);
    const { channel, stub } = balance(ports, options);
    await stub.Get({});
    await all[0]!.provider.close(0);
    expect(await callWithRetries(stub, 4)).toBe("1111");
    const again = await startProvider({}, ports[0]);
    again.service.get = () => ({ Value: bytes("0") });
    await until(() => {
      void stub.Get({});
      return channel.channels[0]!.state === "ready";
    }, "the first server is reconnected");
    expect((await callWithRetries(stub, 4)).split("0")).toHaveLength(3);
  });

  test("sends few calls to a server that accepts connections but does not respond", async () => {
    let waiting = new MprpcController();
    let pending = 0;
    const hung = await rawServer(({ socket }) => {
      socket.on("data", () => {
        pending++;
        waiting.startCancel();
      });
    });
    const [{ port }] = (await startAll(1)) as [Running];
    const { stub } = balance([hung.port, port], { policy: "round_robin" });
    for (let call = 0; call < 40; call++) {
      waiting = new MprpcController();
      await stub.Get({}, waiting).catch(() => {});
      // Allow time to reconnect to the server.
      await settled();
    }
    expect(pending).toBe(2);
  });
});

describe("a call", () => {
  test("that may have been executed is not sent to another server", async () => {
    const all = await startAll(2);
    let runs = 0;
    const gate = deferred();
    for (const { service } of all)
      service.put = async () => {
        runs++;
        await gate.promise;
        return {};
      };
    const { stub } = balance(all.map(({ port }) => port));
    await stub.Get({});
    const call = stub.PutAppend({});
    await until(() => runs === 1, "the call runs");
    const lost = call.catch((error: unknown) => error);
    await all[0]!.provider.close(0);
    expect(await lost).toMatchObject({ status: RpcStatus.UNAVAILABLE });
    gate.resolve();
    expect(runs).toBe(1);
  });

  test("whose request is invalid is not sent to another server", async () => {
    const all = await startAll(2);
    const { stub } = balance(all.map(({ port }) => port));
    const huge = { Key: new Uint8Array(100_000) };
    const strict = balance(
      all.map(({ port }) => port),
      { maxRequestBytes: 1024 },
    );
    await expect(strict.stub.Get(huge)).rejects.toMatchObject({ code: "RESOURCE_EXHAUSTED" });
    all[0]!.service.put = throwSecret;
    await expect(stub.PutAppend({})).rejects.toMatchObject({ code: "INTERNAL" });
    expect(all[1]!.provider.connections).toBe(0);
  });

  test("has one deadline for all its attempts", async () => {
    const all = await startAll(1);
    const gate = deferred();
    let remaining = 0;
    all[0]!.service.get = async (_request, controller) => {
      remaining = controller.remainingMs();
      await gate.promise;
      return {};
    };
    const { stub } = balance([await deadPort(), all[0]!.port]);
    await expect(stub.Get({}, { timeoutMs: 300 })).rejects.toMatchObject({
      code: "DEADLINE_EXCEEDED",
    });
    expect(remaining).toBeLessThan(300);
    gate.resolve();
  });

  test("that is canceled is not sent to another server", async () => {
    const all = await startAll(1);
    const { stub } = balance([await deadPort(), all[0]!.port]);
    const controller = new MprpcController();
    const call = stub.Get({}, controller);
    controller.startCancel();
    await expect(call).rejects.toMatchObject({ code: "CANCELLED" });
    expect(all[0]!.provider.connections).toBe(0);
  });
});

test("a stream fails over to the next server when the first is unreachable", async () => {
  const { port } = await startFeed();
  const { channel } = balance([await deadPort(), port]);
  const seen: string[] = [];
  for await (const { Value } of watch(channel)) seen.push(text(Value));
  expect(seen).toEqual(["one", "two"]);
});

test("calls on a closed channel fail, and an empty address list is rejected", async () => {
  const [one] = await startAll(1);
  const { channel, stub } = balance([one!.port, one!.port]);
  await stub.Get({});
  channel.close();
  await expect(stub.Get({})).rejects.toMatchObject({
    code: "UNAVAILABLE",
    message: "the channel is closed",
  });
  expect(() => balance([])).toThrow("at least one address is required");
});
