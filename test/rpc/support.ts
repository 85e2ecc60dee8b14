import { connect, createServer, type Server, type Socket } from "node:net";
import {
  MprpcChannel,
  RpcProvider,
  type MprpcChannelOptions,
  type MprpcController,
  type RpcProviderOptions,
  type RpcService,
} from "../../rpc/index.js";
import { bytes } from "../support/bytes.js";
import { closeLater } from "../support/cleanup.js";
import { waitTimeoutMs } from "../support/eventually.js";
import {
  kvServerRpc,
  kvServerRpc_Stub,
  type GetArgs,
  type GetReply,
  type PutAppendArgs,
  type PutAppendReply,
} from "../support/kvServerRpc.js";
import { listenOnLoopback } from "../support/listen.js";

export { closeAll, closeLater } from "../support/cleanup.js";

export const text = (value: Uint8Array): string => Buffer.from(value).toString();
export const hex = (value: string): Buffer => Buffer.from(value, "hex");

/** Captured early, so that it works while a test uses fake timers. */
const realSetTimeout = setTimeout;

/** Polls until `condition` is true, and fails after a timeout. */
export async function until(condition: () => boolean, what: string): Promise<void> {
  const deadline = performance.now() + waitTimeoutMs;
  while (!condition()) {
    if (performance.now() > deadline) throw new Error(`timed out waiting for: ${what}`);
    await new Promise((resolve) => realSetTimeout(resolve, 1));
  }
}

/** Waits long enough for data in flight on loopback to arrive. */
export async function settled(): Promise<void> {
  for (let ticks = 0; ticks < 50; ticks++) await new Promise((resolve) => setImmediate(resolve));
}

export interface Deferred {
  readonly promise: Promise<void>;
  readonly resolve: () => void;
}

/** A promise that the test resolves. */
export function deferred(): Deferred {
  let resolve: (() => void) | undefined;
  const promise = new Promise<void>((settle) => {
    resolve = settle;
  });
  return { promise, resolve: () => resolve?.() };
}

/** A key-value service whose Get and PutAppend handlers tests can replace. */
export class TestService extends kvServerRpc {
  get: (request: GetArgs, controller: MprpcController) => unknown = (request) => ({
    Err: bytes("OK"),
    Value: request.Key,
  });
  put: (request: PutAppendArgs, controller: MprpcController) => unknown = () => ({
    Err: bytes("OK"),
  });

  override async Get(request: GetArgs, controller: MprpcController): Promise<GetReply.$Properties> {
    return (await this.get(request, controller)) as GetReply.$Properties;
  }
  override async PutAppend(
    request: PutAppendArgs,
    controller: MprpcController,
  ): Promise<PutAppendReply.$Properties> {
    return (await this.put(request, controller)) as PutAppendReply.$Properties;
  }
}

/** A handler whose error must not reach the client. */
export function throwSecret(): never {
  throw new Error("a secret of this server");
}

type Handler = (request: never, controller: MprpcController) => unknown;

interface HeldCalls {
  /** The controller of every started call, including those that are not held. */
  readonly controllers: readonly MprpcController[];
  /** Unblocks the held calls and all later ones. */
  readonly release: () => void;
}

/**
 * Blocks the handler `name` of a `TestService` or `Feed` until `release` is called. With `key`, only calls with that
 * key are blocked.
 */
export function hold<Name extends "get" | "put">(
  service: Record<Name, Handler>,
  name: Name,
  key?: string,
): HeldCalls {
  const { promise, resolve } = deferred();
  const controllers: MprpcController[] = [];
  const handler = service[name];
  service[name] = async (request, controller) => {
    controllers.push(controller);
    if (key === undefined || text((request as GetArgs).Key) === key) await promise;
    return handler(request, controller);
  };
  return { controllers, release: resolve };
}

export type Running = Awaited<ReturnType<typeof startProvider>>;

/** Serves `services` until the test finishes. `channel` connects to them on its first call. */
export async function serve(
  services: readonly RpcService[],
  options: RpcProviderOptions = {},
  at = 0,
) {
  const errors: Error[] = [];
  const provider = new RpcProvider({ onError: (error) => errors.push(error), ...options });
  for (const service of services) provider.notifyService(service);
  const { port } = await provider.run("127.0.0.1", at);
  closeLater(() => provider.close(0));
  return { provider, port, errors, channel: openChannel(port) };
}

export async function startProvider(
  options: RpcProviderOptions = {},
  port = 0,
  service = new TestService(),
) {
  const running = await serve([service], options, port);
  return { ...running, service, stub: new kvServerRpc_Stub(running.channel) };
}

export function openChannel(
  port: number,
  options: Partial<MprpcChannelOptions> = {},
): MprpcChannel {
  const channel = new MprpcChannel({ host: "127.0.0.1", port, ...options });
  closeLater(() => channel.close());
  return channel;
}

export function connectKv(port: number, options: Partial<MprpcChannelOptions> = {}) {
  const channel = openChannel(port, options);
  return { channel, stub: new kvServerRpc_Stub(channel) };
}

/** A socket that records the received chunks and how the connection was closed. */
export class RawSocket {
  readonly socket: Socket;
  readonly chunks: Buffer[] = [];
  ending: "open" | "FIN" | "RST" = "open";

  constructor(socket: Socket) {
    this.socket = socket;
    socket.setNoDelay(true);
    socket.on("data", (chunk: Buffer) => this.chunks.push(chunk));
    socket.on("end", () => {
      if (this.ending === "open") this.ending = "FIN";
    });
    socket.on("error", (error: NodeJS.ErrnoException) => {
      if (error.code === "ECONNRESET") this.ending = "RST";
    });
    closeLater(() => socket.destroy());
  }

  get received(): Buffer {
    return Buffer.concat(this.chunks);
  }

  get receivedBytes(): number {
    return this.chunks.reduce((sum, chunk) => sum + chunk.length, 0);
  }

  send(data: Uint8Array): void {
    this.socket.write(data);
  }

  /** Waits for the first `count` bytes and returns them. */
  async receive(count: number): Promise<Buffer> {
    await until(() => this.receivedBytes >= count || this.ending !== "open", `${count} bytes`);
    return this.received;
  }

  async ended(): Promise<"FIN" | "RST"> {
    await until(() => this.ending !== "open", "the end of the connection");
    return this.ending === "FIN" ? "FIN" : "RST";
  }
}

/** Connects a raw TCP client. */
export async function rawClient(port: number): Promise<RawSocket> {
  const client = new RawSocket(connect({ host: "127.0.0.1", port }));
  await until(() => !client.socket.connecting || client.ending !== "open", "a connection");
  return client;
}

export interface RawServer {
  readonly server: Server;
  readonly port: number;
  readonly connections: RawSocket[];
  close(): Promise<void>;
}

/** Starts a raw TCP server. */
export async function rawServer(
  onConnection: (connection: RawSocket) => void = () => {},
  port = 0,
): Promise<RawServer> {
  const connections: RawSocket[] = [];
  const server = createServer((socket) => {
    const connection = new RawSocket(socket);
    connections.push(connection);
    onConnection(connection);
  });
  const close = async (): Promise<void> => {
    for (const { socket } of connections) socket.destroy();
    if (server.listening) await new Promise((resolve) => server.close(resolve));
  };
  closeLater(close);
  return { server, port: await listenOnLoopback(server, port), connections, close };
}

/** Returns a port that refuses connections. */
export async function deadPort(): Promise<number> {
  const server = await rawServer();
  await server.close();
  return server.port;
}
