/** Tests per-connection authentication and the limit exemptions for privileged clients. */

import { once } from "node:events";
import { connect, createServer, type AddressInfo, type Socket } from "node:net";
import { join } from "node:path";
import { describe, expect, onTestFinished, test } from "vitest";
import {
  MprpcController,
  RpcError,
  RpcStatus,
  type ChannelCredentials,
  type MethodDescriptor,
  type MprpcChannelOptions,
  type Principal,
  type RpcProviderOptions,
  type RpcService,
} from "../../rpc/index.js";
import { maxSurplusConnections } from "../../rpc/server/listener.js";
import { HealthMethods } from "../../rpc/services/gen/services.js";
import { HealthService } from "../../rpc/services/index.js";
import { callUnary, rejectCall } from "../../rpc/stub.js";
import { bytes } from "../support/bytes.js";
import { kvServerRpc_Stub, kvServerRpcMethods } from "../support/kvServerRpc.js";
import { rejectionOf } from "../support/rejection.js";
import { tempDir } from "../support/tempDir.js";
import {
  connectKv,
  deferred,
  hold,
  openChannel,
  rawClient,
  startProvider,
  text,
  until,
  type RawSocket,
} from "./support.js";
import { frame } from "./wireFrames.js";

class Name implements Principal {
  readonly privileged: boolean;
  readonly name: string;

  constructor(name: string) {
    this.name = name;
    this.privileged = name === "node";
  }
}

const showPass: MethodDescriptor = {
  ...(kvServerRpcMethods.Get as MethodDescriptor),
  serviceName: "door",
  serviceFullName: "door",
  name: "ShowPass",
};

/** Accepts every name except "nobody". */
class AuthService implements RpcService {
  readonly descriptor = { name: "door", fullName: "door", methods: [showPass] };
  readonly authenticates = true;
  passes = 0;

  callMethod(
    _: MethodDescriptor,
    controller: MprpcController,
    request: unknown,
    done: (response: unknown) => void,
  ): void {
    this.passes++;
    const name = text((request as { Key: Uint8Array }).Key);
    if (name === "nobody")
      return rejectCall(controller, done, RpcStatus.PERMISSION_DENIED, "nobody is not on the list");
    controller.origin.authenticate?.(new Name(name));
    done({});
  }
}

function pass(name: string): ChannelCredentials {
  return {
    authenticate: async (connection) => {
      await callUnary(connection, showPass, { Key: bytes(name) });
    },
  };
}

type Guarded = Awaited<ReturnType<typeof startGuarded>>;

async function startGuarded(options: RpcProviderOptions = {}) {
  const running = await startProvider(options);
  const { provider, service, port } = running;
  const door = new AuthService();
  provider.notifyService(door);
  provider.notifyService(new HealthService());
  // Replies with the client's name.
  service.get = (_request, { origin }) => ({
    Value: bytes((origin.principal as Name | undefined)?.name ?? "anonymous"),
  });
  /** `name` is the pass that the channel shows, or null for none. */
  const stub = (name: string | null, more: Partial<MprpcChannelOptions> = {}) =>
    connectKv(port, { ...more, credentials: name === null ? undefined : pass(name) }).stub;
  return { ...running, door, stub };
}

async function callerOf(stub: kvServerRpc_Stub): Promise<string> {
  return text((await stub.Get({})).Value);
}

/** An encoded request to the authentication service. */
const authRequest = frame(
  { service_name: bytes("door"), method_name: bytes("ShowPass"), call_id: 1 },
  Buffer.from("\x0a\x04node"),
);

describe("a channel with credentials", () => {
  test("authenticates once per connection, before all other calls", async () => {
    const { provider, door, stub } = await startGuarded();
    const alice = stub("alice");
    const callers = await Promise.all([1, 2, 3].map(() => callerOf(alice)));
    expect(callers).toEqual(["alice", "alice", "alice"]);
    expect(await callerOf(stub(null))).toBe("anonymous");
    expect(door.passes).toBe(1);
    expect(provider.connections).toBe(2);
  });

  test("authenticates again after its connection was closed", async () => {
    const { door, stub } = await startGuarded({ clientIdleTimeoutMs: 40 });
    const alice = stub("alice");
    expect(await callerOf(alice)).toBe("alice");
    await until(
      () => (alice.channel as { state?: string }).state === "idle",
      "the server has closed the idle connection",
    );
    expect(await callerOf(alice)).toBe("alice");
    expect(door.passes).toBe(2);
  });

  test("fails queued calls with the reason and backs off when the credentials are rejected", async () => {
    const { port, door, stub } = await startGuarded();
    const nobody = stub("nobody", { minBackoffMs: 60_000, maxBackoffMs: 60_000 });
    const errors = await Promise.all([1, 2, 3].map(() => rejectionOf<RpcError>(nobody.Get({}))));
    const message = `authenticating with 127.0.0.1:${port}: nobody is not on the list`;
    for (const error of errors) expect(error).toMatchObject({ code: "UNAUTHENTICATED", message });
    expect((await rejectionOf<RpcError>(nobody.Get({}))).message).toBe(message);
    expect(door.passes).toBe(1);
  });

  test("fails with UNAUTHENTICATED if the server has no authentication, and with UNAVAILABLE if it does not respond", async () => {
    const { port } = await startProvider();
    const credentials = pass("alice");
    const plain = new kvServerRpc_Stub(openChannel(port, { credentials }));
    expect(await rejectionOf<RpcError>(plain.Get({}))).toMatchObject({
      code: "UNAUTHENTICATED",
      message: `authenticating with 127.0.0.1:${port}: unknown service door`,
    });
    const silent = await startGuarded();
    const never = deferred();
    silent.service.get = () => never.promise;
    const slow: ChannelCredentials = {
      authenticate: async (connection) => {
        await callUnary(connection, kvServerRpcMethods.Get, {});
      },
    };
    const channel = openChannel(silent.port, { credentials: slow, connectTimeoutMs: 30 });
    expect(await rejectionOf<RpcError>(new kvServerRpc_Stub(channel).Get({}))).toMatchObject({
      code: "UNAVAILABLE",
    });
    never.resolve();
  });

  test("authenticates again when the server returns UNAUTHENTICATED", async () => {
    const { service, door, stub } = await startGuarded();
    const alice = stub("alice");
    expect(await callerOf(alice)).toBe("alice");
    const { get } = service;
    service.get = () => {
      throw new RpcError(RpcStatus.UNAUTHENTICATED, "the pass has expired");
    };
    expect((await rejectionOf<RpcError>(alice.Get({}))).message).toBe("the pass has expired");
    service.get = get;
    expect(await callerOf(alice)).toBe("alice");
    expect(door.passes).toBe(2);
  });

  test("stops authenticating when the channel is closed", async () => {
    const { port, provider } = await startGuarded();
    const begun = deferred();
    const credentials: ChannelCredentials = {
      authenticate: () => {
        begun.resolve();
        return new Promise(() => {});
      },
    };
    const channel = openChannel(port, { credentials });
    const call = rejectionOf<RpcError>(new kvServerRpc_Stub(channel).Get({}));
    await begun.promise;
    expect(channel.state).toBe("connecting");
    channel.close();
    expect((await call).code).toBe("CANCELLED");
    await until(() => provider.connections === 0, "the connection is closed");
  });
});

describe("a privileged client", () => {
  test("may send larger requests than others", async () => {
    const { stub } = await startGuarded({ maxRequestBytes: 1_000, maxPeerRequestBytes: 5_000 });
    const Value = Buffer.alloc(4_000);
    const rejected = { code: "RESOURCE_EXHAUSTED" };
    await stub("node").PutAppend({ Value });
    expect(await rejectionOf<RpcError>(stub("alice").PutAppend({ Value }))).toMatchObject(rejected);
    expect(await rejectionOf<RpcError>(stub(null).PutAppend({ Value }))).toMatchObject(rejected);
    const tooLarge = stub("node").PutAppend({ Value: Buffer.alloc(6_000) });
    expect(await rejectionOf<RpcError>(tooLarge)).toMatchObject(rejected);
  });

  test("is served when others have reached maxTotalCallsInFlight, even on a new connection", async () => {
    const { service, stub } = await startGuarded({ maxTotalCallsInFlight: 3 });
    const { controllers, release } = hold(service, "put");
    const old = stub("node");
    expect(await callerOf(old)).toBe("node");
    const waiting = Promise.all([1, 2, 3].map(() => stub(null).PutAppend({})));
    await until(() => controllers.length === 3, "all calls are in flight");
    expect((await rejectionOf<RpcError>(stub(null).Get({}))).code).toBe("RESOURCE_EXHAUSTED");
    expect(await callerOf(old)).toBe("node");
    expect(await callerOf(stub("node"))).toBe("node");
    // Calls from privileged clients do not count toward the shared call limit.
    const own = Promise.all([1, 2, 3].map(() => old.PutAppend({})));
    await until(() => controllers.length === 6, "the privileged calls are in flight");
    release();
    await Promise.all([waiting, own]);
    expect(await callerOf(stub(null))).toBe("anonymous");
  });
});

test("open streams don't count towards maxTotalCallsInFlight, but have a separate limit", async () => {
  const { port, stub } = await startGuarded({ maxTotalCallsInFlight: 4 });
  const watchers = openChannel(port);
  const seen: unknown[] = [];
  const sink = { onMessage: (message: unknown) => seen.push(message), onEnd: () => {} };
  for (let i = 0; i < 4; i++)
    watchers.callStream(HealthMethods.Watch, new MprpcController(), {}, sink);
  await until(() => seen.length === 4, "all streams are open");
  expect(await callerOf(stub(null))).toBe("anonymous");
  const ends: MprpcController[] = [];
  const fifth = new MprpcController();
  watchers.callStream(HealthMethods.Watch, fifth, {}, { ...sink, onEnd: () => ends.push(fifth) });
  await until(() => ends.length === 1, "the excess stream is rejected");
  expect(fifth.status).toBe(RpcStatus.RESOURCE_EXHAUSTED);
});

async function startFull(): Promise<Guarded> {
  const guarded = await startGuarded({ maxConnections: 1 });
  await rawClient(guarded.port);
  await until(() => guarded.provider.connections === 1, "the connection limit is reached");
  return guarded;
}

async function enter(port: number): Promise<RawSocket> {
  const node = await rawClient(port);
  node.send(authRequest);
  await node.receive(1);
  return node;
}

describe("when maxConnections is reached", () => {
  test("a privileged client is accepted, and stays connected however many others connect", async () => {
    const { provider, port, stub } = await startFull();
    const node = await enter(port);
    expect(await callerOf(stub("node"))).toBe("node");
    const others = [];
    for (let i = 0; i < maxSurplusConnections + 4; i++) others.push(await rawClient(port));
    expect(await others[0]!.ended()).toBe("RST");
    expect(node.ending).toBe("open");
    const most = 3 + maxSurplusConnections;
    await until(() => provider.connections <= most, "the excess connections are closed");
  });

  test("any other client is disconnected at its first call", async () => {
    const { provider, stub } = await startFull();
    expect((await rejectionOf<RpcError>(stub(null).Get({}))).message).toMatch(/reset/i);
    expect((await rejectionOf<RpcError>(stub("alice").Get({}))).message).toMatch(/reset/i);
    await until(() => provider.connections === 1, "the excess connections are closed");
  });

  test("a client that does not authenticate is disconnected after a few seconds", async () => {
    const { port, provider } = await startGuarded({
      maxConnections: 1,
      firstRequestTimeoutMs: 60_000,
    });
    const first = await rawClient(port);
    await until(() => provider.connections === 1, "the connection limit is reached");
    expect(await (await rawClient(port)).ended()).toBe("RST");
    expect(first.ending).toBe("open");
  });

  test("idle excess connections are evicted in favor of one that authenticates", async () => {
    const { provider, port } = await startFull();
    for (let i = 0; i < maxSurplusConnections; i++) await rawClient(port);
    await until(
      () => provider.connections === 1 + maxSurplusConnections,
      "the excess connection limit is reached",
    );
    expect((await enter(port)).ending).toBe("open");
  });
});

test("clients need not authenticate once the count drops below the limit", async () => {
  const { provider, port, stub } = await startGuarded({ maxConnections: 1 });
  const first = await rawClient(port);
  await until(() => provider.connections === 1, "the connection limit is reached");
  first.socket.destroy();
  await until(() => provider.connections === 0, "the connection is closed");
  expect(await callerOf(stub(null))).toBe("anonymous");
});

test.each([
  { transport: "TCP", path: undefined, expected: "ECONNRESET" },
  { transport: "a Unix socket", path: "socket", expected: "FIN" },
])("credentials can close a connection over $transport", async ({ path, expected }) => {
  const address = path ? { path: join(tempDir(), path) } : { host: "127.0.0.1", port: 0 };
  const server = createServer().listen(address);
  onTestFinished(() => void server.close());
  await once(server, "listening");
  const accepted = once(server, "connection").then(([socket]) => socket as Socket);
  const ending = accepted
    .then((socket) => once(socket.resume(), "end"))
    .then(
      () => "FIN",
      (error: NodeJS.ErrnoException) => error.code,
    );
  const credentials: ChannelCredentials = {
    async authenticate(connection) {
      await accepted;
      connection.close("no longer trusted");
    },
  };
  const { port = 1 } = server.address() as Partial<AddressInfo>;
  const createSocket = (): Socket => connect({ ...address, port });
  const call = callUnary(openChannel(port, { credentials, createSocket }), showPass, {});
  await expect(call).rejects.toThrow("no longer trusted");
  expect(await ending).toBe(expected);
});
