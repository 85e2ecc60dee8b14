import { Socket } from "node:net";
import fc from "fast-check";
import { afterEach, describe, expect, test, vi } from "vitest";
import { MprpcController, RpcError, RpcProvider, RpcStatus } from "../../rpc/index.js";
import { bytes } from "../support/bytes.js";
import { kvServerRpc_Stub, kvServerRpcMethods } from "../support/kvServerRpc.js";
import {
  closeAll,
  closeLater,
  connectKv,
  deadPort,
  deferred,
  hold,
  openChannel,
  rawClient,
  rawServer,
  settled,
  startProvider,
  TestService,
  text,
  until,
} from "./support.js";
import { kvFrame } from "./wireFrames.js";

afterEach(() => void vi.restoreAllMocks());

/** Makes every connection attempt hang, as if the remote host dropped all packets. */
function neverConnect(): void {
  vi.spyOn(Socket.prototype, "connect").mockReturnThis();
}

const countListeners = (): number =>
  process.getActiveResourcesInfo().filter((name) => name === "TCPServerWrap").length;

describe("RpcProvider", () => {
  test("port 0 lets the system choose a port", async () => {
    const provider = new RpcProvider();
    const { host, port } = await provider.run("127.0.0.1", 0);
    expect(host).toBe("127.0.0.1");
    expect(port).toBeGreaterThan(0);
    await provider.close();
  });

  test("run fails with a clear error for a port in use or a non-local address", async () => {
    const { port } = await startProvider();
    const inUse = new RpcProvider().run("127.0.0.1", port);
    await expect(inUse).rejects.toBeInstanceOf(RpcError);
    await expect(inUse).rejects.toThrow(`listening on 127.0.0.1:${port}: listen EADDRINUSE`);
    await expect(new RpcProvider().run("192.0.2.1", 0)).rejects.toThrow(/EADDRNOTAVAIL/);
  });

  test.each(["127.0.0.1", "localhost"])(
    "may be closed while it is starting to listen on %s",
    async (host) => {
      const others = countListeners();
      const provider = new RpcProvider();
      const running = provider.run(host, 0);
      const closing = provider.close();
      await expect(running).rejects.toMatchObject({ code: "UNAVAILABLE" });
      await closing;
      await expect(provider.run(host, 0)).rejects.toThrow("the server was closed");
      // A leaked listener would show up among the active resources.
      await until(() => countListeners() <= others, "no listener remains");
    },
  );

  test("rejects a second service with the same name", () => {
    const provider = new RpcProvider();
    provider.notifyService(new TestService());
    expect(() => provider.notifyService(new TestService())).toThrow(/kvServerRpc/);
  });

  test("close waits for running calls, and accepts no new ones", async () => {
    const { port, provider, service, stub } = await startProvider();
    await stub.Get({});
    const { controllers, release } = hold(service, "get");
    const inFlight = stub.Get({ Key: bytes("in time") });
    await until(() => controllers.length === 1, "the call is running");
    const closed = provider.close(10_000);
    await expect(stub.Get({})).rejects.toMatchObject({ code: "UNAVAILABLE" });
    const late = new kvServerRpc_Stub(openChannel(port));
    await expect(late.Get({})).rejects.toMatchObject({ code: "UNAVAILABLE" });
    release();
    expect(text((await inFlight).Value)).toBe("in time");
    await closed;
    expect(provider.connections).toBe(0);
  });

  test("close sends a FIN to protocol v2 clients", async () => {
    const { port, provider } = await startProvider();
    const client = await rawClient(port);
    client.send(kvFrame("PutAppend", 1));
    await client.receive(1);
    await provider.close();
    expect(await client.ended()).toBe("FIN");
  });

  test("close waits no longer than graceMs, and then cancels the handlers", async () => {
    const { provider, service, stub } = await startProvider();
    const { controllers } = hold(service, "get");
    const stuck = stub.Get({});
    await until(() => controllers.length === 1, "the call is running");
    await Promise.all([
      expect(stuck).rejects.toMatchObject({ code: "UNAVAILABLE" }),
      provider.close(20),
    ]);
    expect(controllers[0]!.isCanceled()).toBe(true);
  });

  test("cancels the calls of a client whose connection is closed", async () => {
    const { service, channel } = await startProvider();
    const { controllers } = hold(service, "get");
    const call = new kvServerRpc_Stub(channel).Get({});
    await until(() => controllers.length === 1, "the call is running");
    const notified = deferred();
    controllers[0]!.notifyOnCancel(notified.resolve);
    channel.close();
    await expect(call).rejects.toMatchObject({ code: "CANCELLED" });
    await notified.promise;
    expect(controllers[0]!.isCanceled()).toBe(true);
  });
});

describe("MprpcChannel", () => {
  test("connects lazily on the first call", async () => {
    const server = await startProvider();
    const channel = openChannel(server.port);
    await settled();
    expect(channel.state).toBe("idle");
    expect(server.provider.connections).toBe(0);
    await new kvServerRpc_Stub(channel).Get({});
    expect(channel.state).toBe("ready");
    expect(server.provider.connections).toBe(1);
  });

  test.each([0, -1, 65_536, 1.5, Number.NaN])("rejects port %d", (port) => {
    expect(() => openChannel(port)).toThrow(RangeError);
  });

  test("accepts a port above 32,767 (C++ original: treats it as negative)", async () => {
    let port = 0;
    for (let tries = 0; port <= 32_767 && tries < 50; tries++) ({ port } = await startProvider());
    expect(port).toBeGreaterThan(32_767);
    expect(
      text((await new kvServerRpc_Stub(openChannel(port)).Get({ Key: bytes("k") })).Value),
    ).toBe("k");
  });

  test("without a server, calls fail with UNAVAILABLE and the cause, and fail fast during the backoff", async () => {
    const port = await deadPort();
    const { channel, stub } = connectKv(port, { minBackoffMs: 60_000, maxBackoffMs: 60_000 });
    const failures: RpcError[] = [];
    channel.onConnectFailed = (error) => failures.push(error);
    for (const state of ["idle", "backoff"]) {
      expect(channel.state).toBe(state);
      const controller = new MprpcController();
      await expect(stub.Get({}, controller)).rejects.toMatchObject({
        code: "UNAVAILABLE",
        message: expect.stringContaining("ECONNREFUSED") as string,
      });
      expect(controller.notSent).toBe(true);
    }
    expect(failures).toHaveLength(1);
  });

  test("connectNow skips the backoff", async () => {
    const port = await deadPort();
    const { channel, stub } = connectKv(port, { minBackoffMs: 60_000, maxBackoffMs: 60_000 });
    await expect(stub.Get({})).rejects.toThrow(/ECONNREFUSED/);
    await startProvider({}, port);
    await expect(stub.Get({})).rejects.toThrow(/ECONNREFUSED/);
    channel.connectNow();
    expect(channel.state).toBe("connecting");
    expect(text((await stub.Get({ Key: bytes("k") })).Value)).toBe("k");
  });

  test("calls wait for the connection, up to their deadline", async () => {
    neverConnect();
    const { channel, stub } = connectKv(1, { connectTimeoutMs: 60_000 });
    const controller = new MprpcController({ timeoutMs: 30 });
    await expect(stub.Get({}, controller)).rejects.toMatchObject({ code: "DEADLINE_EXCEEDED" });
    expect(controller.notSent).toBe(true);
    expect(channel.state).toBe("connecting");
  });

  test("a connection attempt times out after connectTimeoutMs, and fails the queued calls", async () => {
    neverConnect();
    const { stub } = connectKv(1, { connectTimeoutMs: 30 });
    const calls = [stub.Get({}), stub.Get({})].map((call) =>
      expect(call).rejects.toMatchObject({
        code: "UNAVAILABLE",
        message: "connecting to 127.0.0.1:1: timed out after 30 ms",
      }),
    );
    await Promise.all(calls);
  });

  test("a connection that was established while this process was blocked is used", async () => {
    const { port } = await startProvider();
    const connectTimeoutMs = 20;
    const { stub } = connectKv(port, { connectTimeoutMs });
    const reply = stub.Get({ Key: bytes("k") });
    const blockEventLoop = (): void => {
      const end = performance.now() + 3 * connectTimeoutMs;
      while (performance.now() < end);
    };
    // The socket starts connecting in the first tick.
    process.nextTick(() => process.nextTick(blockEventLoop));
    expect(text((await reply).Value)).toBe("k");
  });

  test("reconnects to a server that was restarted", async () => {
    const first = await startProvider();
    const { channel, stub } = connectKv(first.port);
    const lost: RpcError[] = [];
    channel.onConnectionLost = (error) => lost.push(error);
    await stub.Get({});
    await first.provider.close(0);
    await until(() => lost.length === 1, "the channel detects the disconnect");
    expect(lost[0]!.code).toBe("UNAVAILABLE");
    expect(channel.protocolVersion).toBeUndefined();
    await startProvider({}, first.port);
    expect(text((await stub.Get({ Key: bytes("again") })).Value)).toBe("again");
    expect(channel.protocolVersion).toBe(2);
  });

  test("when the connection is lost, in-flight calls fail and queued calls use the next connection", async () => {
    const { port, service } = await startProvider();
    const { stub } = connectKv(port, { maxCallsInFlight: 1 });
    await stub.Get({});
    let arrived = 0;
    service.get = (request) => {
      arrived++;
      return text(request.Key) === "sent" ? new Promise(() => {}) : { Value: request.Key };
    };
    const controller = new MprpcController();
    const sent = stub.Get({ Key: bytes("sent") }, controller);
    const waiting = stub.Get({ Key: bytes("waiting") });
    await until(() => arrived === 1, "the first call is running");
    dropConnections(port);
    await expect(sent).rejects.toMatchObject({ code: "UNAVAILABLE" });
    expect(controller.notSent).toBe(false);
    expect(text((await waiting).Value)).toBe("waiting");
  });

  test("a call whose request was still in the output buffer fails with notSent", async () => {
    const { channel, stub } = await startProvider();
    await stub.Get({});
    const controller = new MprpcController();
    const call = stub.Get({}, controller);
    // Still in the same tick, so nothing has been written.
    channel.close();
    await expect(call).rejects.toMatchObject({ code: "CANCELLED" });
    expect(controller.notSent).toBe(true);
  });

  test("close cancels running calls and closes the connection", async () => {
    const { provider, service, channel, stub } = await startProvider();
    service.get = () => new Promise(() => {});
    const calls = Array.from({ length: 5 }, () => stub.Get({}).catch((error: RpcError) => error));
    await until(() => provider.connections === 1, "connected");
    channel.close();
    channel.close();
    for (const error of await Promise.all(calls))
      expect(error).toMatchObject({ code: "CANCELLED" });
    await until(() => provider.connections === 0, "the socket is closed");
    await expect(stub.Get({})).rejects.toMatchObject({ status: RpcStatus.UNAVAILABLE });
    channel.connectNow();
    expect(channel.state).toBe("closed");
  });

  test("backs off from a server that closes the connection before its first reply", async () => {
    const server = await rawServer(({ socket }) => socket.destroy());
    const { channel, stub } = connectKv(server.port, {
      minBackoffMs: 60_000,
      maxBackoffMs: 60_000,
    });
    await expect(stub.Get({})).rejects.toMatchObject({ code: "UNAVAILABLE" });
    expect(channel.state).toBe("backoff");
  });

  test("queued calls fail during that backoff, instead of each reconnecting", async () => {
    const server = await rawServer(({ socket }) => socket.destroy());
    const { stub } = connectKv(server.port);
    const calls = Array.from({ length: 5 }, () => stub.Get({}).catch((error: RpcError) => error));
    for (const error of await Promise.all(calls)) {
      expect(error).toMatchObject({ code: "UNAVAILABLE" });
    }
    expect(server.connections).toHaveLength(1);
  });

  test("a malformed reply only closes the connection", async () => {
    await fc.assert(
      fc.asyncProperty(fc.uint8Array({ minLength: 1, maxLength: 60 }), async (garbage) => {
        const server = await rawServer(({ socket }) => {
          socket.once("data", () => socket.end(garbage));
        });
        const channel = openChannel(server.port);
        const done: unknown[] = [];
        const controller = new MprpcController({ timeoutMs: 5_000 });
        channel.callMethod(kvServerRpcMethods.Get, controller, {}, (reply) => done.push(reply));
        await until(() => done.length > 0, "the call has completed");
        await settled();
        expect(done).toHaveLength(1);
        channel.close();
        await server.close();
      }),
      { numRuns: 30 },
    );
  });

  test("keeps the process alive only while a call runs", async () => {
    const { service, stub } = await startProvider();
    const before = activeSockets();
    // The provider's side of the connection is always active.
    const [idle, busy] = [before + 1, before + 2];
    for (let round = 0; round < 2; round++) {
      const { release } = hold(service, "get");
      const calls = [stub.Get({}), stub.Get({})];
      const canceled = stub.Get({}, { timeoutMs: 20 });
      await expect(canceled).rejects.toMatchObject({ code: "DEADLINE_EXCEEDED" });
      expect(activeSockets()).toBe(busy);
      release();
      await Promise.all(calls);
      await until(() => activeSockets() === idle, "the connection is idle");
    }
  });

  test("does not keep the process alive before its first call", async () => {
    const { provider, channel } = await startProvider();
    const before = activeSockets();
    channel.connectNow();
    await until(() => channel.state === "ready" && provider.connections === 1, "a connection");
    expect(activeSockets()).toBe(before + 1);
  });

  test("thousands of calls may share one AbortSignal without a warning from Node", async () => {
    const warnings: Error[] = [];
    const onWarning = (warning: Error): void => void warnings.push(warning);
    process.on("warning", onWarning);
    closeLater(() => process.off("warning", onWarning));
    const { service, stub } = await startProvider();
    const controller = new AbortController();
    const { signal } = controller;
    await Promise.all(Array.from({ length: 2_000 }, () => stub.Get({}, { signal })));
    service.get = () => new Promise(() => {});
    const calls = Array.from({ length: 2_000 }, () => stub.Get({}, { signal }));
    await settled();
    controller.abort();
    const codes = calls.map((call) => call.catch((error: RpcError) => error.code));
    expect(new Set(await Promise.all(codes))).toEqual(new Set(["CANCELLED"]));
    expect(warnings).toEqual([]);
  });
});

function activeSockets(): number {
  return process.getActiveResourcesInfo().filter((name) => name === "TCPSocketWrap").length;
}

/** Resets every connection of this process to `port`, like a failing network. */
function dropConnections(port: number): void {
  const handles: unknown = Reflect.get(process, "_getActiveHandles").call(process);
  for (const handle of handles as unknown[]) {
    if (handle instanceof Socket && handle.localPort === port) handle.resetAndDestroy();
  }
}

describe("each call completes exactly once", () => {
  test("under random disconnects, deadlines, cancellations and restarts", async () => {
    const step = fc.oneof(
      { weight: 10, arbitrary: fc.record({ kind: fc.constant("call"), n: fc.nat(20) }) },
      { weight: 2, arbitrary: fc.record({ kind: fc.constant("drop"), n: fc.nat() }) },
      { weight: 2, arbitrary: fc.record({ kind: fc.constant("cancel"), n: fc.nat(20) }) },
      { weight: 1, arbitrary: fc.record({ kind: fc.constant("connectNow"), n: fc.nat() }) },
      { weight: 4, arbitrary: fc.record({ kind: fc.constant("turns"), n: fc.nat(10) }) },
    );
    await fc.assert(
      fc.asyncProperty(fc.array(step, { minLength: 5, maxLength: 40 }), async (steps) => {
        const { port, service } = await startProvider({ maxCallsInFlight: 8 });
        service.get = async (request) => {
          const delay = request.Key[0]! % 8;
          for (let tick = 0; tick < delay; tick++) {
            await new Promise((resolve) => setImmediate(resolve));
          }
          return delay === 7 ? new Promise(() => {}) : { Value: request.Key };
        };
        const channel = openChannel(port, {
          maxCallsInFlight: 6,
          minBackoffMs: 1,
          maxBackoffMs: 2,
        });
        const outcomes: number[] = [];
        const controllers: MprpcController[] = [];
        const call = (): void => {
          const index = outcomes.push(0) - 1;
          const controller = new MprpcController({ timeoutMs: 30 });
          controllers.push(controller);
          const Key = Uint8Array.of(index);
          channel.callMethod(kvServerRpcMethods.Get, controller, { Key }, (reply) => {
            outcomes[index]!++;
            expect(reply === null).toBe(controller.failed());
            expect(reply?.Value[0] ?? index % 256).toBe(index % 256);
          });
        };
        for (const { kind, n } of steps) {
          if (kind === "call") for (let i = 0; i <= n; i++) call();
          else if (kind === "drop") dropConnections(port);
          else if (kind === "cancel") controllers.at(-1 - n)?.startCancel();
          else if (kind === "connectNow") channel.connectNow();
          else for (let i = 0; i < n; i++) await new Promise((resolve) => setImmediate(resolve));
        }
        await until(() => !outcomes.includes(0), "every call has completed");
        channel.close();
        await settled();
        expect(outcomes.every((count) => count === 1)).toBe(true);
        await closeAll();
      }),
      { numRuns: 25 },
    );
  });
});
