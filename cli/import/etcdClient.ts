/** A gRPC client for the unary, read-only calls that an import makes to etcd. */
import { connect, type ClientHttp2Session, type IncomingHttpHeaders } from "node:http2";
import { setTimeout as sleep } from "node:timers/promises";
import type { ConnectionOptions } from "node:tls";
import type { Login } from "../../clerk/login.js";
import { AuthMethods, KVMethods } from "../../kvserver/api/etcd/gen/services.js";
import { MiB } from "../../lib/bytes.js";
import { getErrorMessage } from "../../lib/errors.js";
import type { MethodDescriptor } from "../../rpc/api/service.js";
import { RpcError, RpcStatus, statusFromNumber } from "../../rpc/api/status.js";
import { prefixBytes } from "../../rpc/grpc/messageFrames.js";
import { encodeMessage } from "../../rpc/protobuf/byteWriter.js";

export interface EtcdClientOptions {
  /** Members of one cluster, as http:// or https:// URLs. */
  readonly endpoints: readonly string[];
  readonly tls: ConnectionOptions;
  readonly login: Login | undefined;
  /** Timeout of each attempt of a call. */
  readonly timeoutMs: number;
  readonly signal: AbortSignal;
}

/** A larger response fails with RESOURCE_EXHAUSTED. */
export const maxResponseBytes = 64 * MiB;
const windowBytes = 4 * MiB;
const maxAttemptsPerEndpoint = 4;
/** The pause after all endpoints have failed. All pauses together outlast an election. */
const retryDelayMs = 1_000;
/** A token can expire during an import, so UNAUTHENTICATED is retried with a new login. */
const retriedStatuses: readonly RpcStatus[] = [
  RpcStatus.UNAVAILABLE,
  RpcStatus.DEADLINE_EXCEEDED,
  RpcStatus.UNAUTHENTICATED,
];

interface Connection {
  readonly session: ClientHttp2Session;
  /** Resolves to the auth token, which is empty without a login, once the member can be used. */
  readonly ready: Promise<string>;
}

/** Uses one member at a time, and fails over to the next. */
export class EtcdClient {
  readonly #options: EtcdClientOptions;
  #connection: Connection | null = null;
  #connectionCount = 0;
  #clusterId: bigint | undefined;
  #isClosed = false;

  constructor(options: EtcdClientOptions) {
    this.#options = options;
  }

  /** @throws RpcError with etcd's status, or with that of the last attempt. */
  async call<Req, Res>(method: MethodDescriptor<Req, Res>, request: Partial<Req>): Promise<Res> {
    const { endpoints, signal } = this.#options;
    for (let attempt = 1; ; attempt++) {
      const connection = (this.#connection ??= this.#connect());
      try {
        return await this.#send(connection.session, await connection.ready, method, request);
      } catch (error) {
        const isLast = this.#isClosed || attempt === maxAttemptsPerEndpoint * endpoints.length;
        if (isLast || !hasStatus(error, ...retriedStatuses)) throw error;
      }
      connection.session.destroy();
      if (this.#connection === connection) this.#connection = null;
      if (attempt % endpoints.length === 0) await sleep(retryDelayMs, undefined, { signal });
      if (this.#isClosed) throw new RpcError(RpcStatus.CANCELLED, "the etcd client is closed");
    }
  }

  close(): void {
    this.#isClosed = true;
    this.#connection?.session.destroy();
  }

  #connect(): Connection {
    const { endpoints, tls } = this.#options;
    const endpoint = endpoints[this.#connectionCount++ % endpoints.length]!;
    const session = connect(endpoint, { ...tls, settings: { initialWindowSize: windowBytes } });
    // The session's streams report its errors.
    session.on("error", () => {});
    session.once("connect", () => session.destroyed || session.setLocalWindowSize(windowBytes));
    const ready = this.#prepare(session).catch((cause: unknown) => {
      const status = cause instanceof RpcError ? cause.status : RpcStatus.UNKNOWN;
      throw new RpcError(status, `${endpoint}: ${getErrorMessage(cause)}`, { cause });
    });
    return { session, ready };
  }

  async #prepare(session: ClientHttp2Session): Promise<string> {
    const token = await this.#logIn(session);
    // etcd lists leases from a member's local state. After a linearizable read, that state is up to date.
    const probe = { key: Uint8Array.of(0), count_only: true };
    const { header } = await this.#send(session, token, KVMethods.Range, probe);
    if (header!.cluster_id !== (this.#clusterId ??= header!.cluster_id!))
      throw new Error("this endpoint belongs to another cluster than the previous one");
    return token;
  }

  async #logIn(session: ClientHttp2Session): Promise<string> {
    const { login } = this.#options;
    if (login === undefined) return "";
    const request = { name: login.user, password: login.password };
    try {
      return (await this.#send(session, "", AuthMethods.Authenticate, request)).token;
    } catch (error) {
      if (isAuthDisabledError(error)) return "";
      throw error;
    }
  }

  async #send<Req, Res>(
    session: ClientHttp2Session,
    token: string,
    method: MethodDescriptor<Req, Res>,
    request: Partial<Req>,
  ): Promise<Res> {
    const path = `/etcdserverpb.${method.serviceName}/${method.name}`;
    const message = encodeMessage(method.request, request as Req);
    const { fields, body } = await post(session, path, token, message, this.#options);
    const { "grpc-status": code, "grpc-message": text = "" } = fields;
    if (code === "0") return method.response.decode(body.subarray(prefixBytes));
    if (code === undefined) throw new RpcError(RpcStatus.UNAVAILABLE, "no gRPC response");
    throw new RpcError(statusFromNumber(Number(code)), decodeURIComponent(String(text)));
  }
}

export function hasStatus(error: unknown, ...statuses: readonly RpcStatus[]): error is RpcError {
  return error instanceof RpcError && statuses.includes(error.status);
}

export function isAuthDisabledError(error: unknown): boolean {
  return (
    hasStatus(error, RpcStatus.FAILED_PRECONDITION) &&
    error.message.endsWith("authentication is not enabled")
  );
}

/** Sends one gRPC message. Resolves to the response's headers and trailers, and its body. */
function post(
  session: ClientHttp2Session,
  path: string,
  token: string,
  message: Uint8Array,
  { timeoutMs, signal }: EtcdClientOptions,
): Promise<{ fields: IncomingHttpHeaders; body: Buffer }> {
  return new Promise((resolve, reject) => {
    signal.throwIfAborted();
    if (session.closed || session.destroyed)
      throw new RpcError(RpcStatus.UNAVAILABLE, "the connection was closed");
    const headers = { "content-type": "application/grpc", te: "trailers", ...(token && { token }) };
    const stream = session.request({ ":method": "POST", ":path": path, ...headers }, { signal });
    const fail = (status: RpcStatus, text: string): void => {
      reject(new RpcError(status, text));
      stream.destroy();
    };
    const onTimeout = (): void =>
      fail(RpcStatus.DEADLINE_EXCEEDED, `no response within ${timeoutMs} ms (--timeout)`);
    const timer = setTimeout(onTimeout, timeoutMs);
    const fields: IncomingHttpHeaders = {};
    const chunks: Buffer[] = [];
    let bytes = 0;
    stream.on("response", (received) => Object.assign(fields, received));
    stream.on("trailers", (received) => Object.assign(fields, received));
    stream.on("data", (chunk: Buffer) => {
      chunks.push(chunk);
      if ((bytes += chunk.length) > maxResponseBytes)
        fail(RpcStatus.RESOURCE_EXHAUSTED, `a response exceeds ${maxResponseBytes} bytes`);
    });
    stream.on("error", (error) =>
      fail(RpcStatus.UNAVAILABLE, getErrorMessage(error.cause ?? error)),
    );
    stream.on("close", () => {
      clearTimeout(timer);
      resolve({ fields, body: Buffer.concat(chunks) });
    });
    const prefix = Buffer.alloc(prefixBytes);
    prefix.writeUInt32BE(message.length, 1);
    stream.end(Buffer.concat([prefix, message]));
  });
}
