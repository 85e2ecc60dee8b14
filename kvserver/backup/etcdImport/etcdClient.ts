/** A client for the unary, read-only calls that an import makes to etcd. */
import { setTimeout as sleep } from "node:timers/promises";
import { parseAddress } from "../../../lib/address.js";
import { AuthMethods, KVMethods } from "../../api/etcd/gen/services.js";
import { MiB } from "../../../lib/bytes.js";
import { getErrorMessage } from "../../../lib/errors.js";
import type { MethodDescriptor } from "../../../rpc/service.js";
import { RpcError, RpcStatus } from "../../../rpc/status.js";
import { callUnary } from "../../../rpc/stub.js";
import { GrpcChannel } from "../../../rpc/grpc/index.js";
import type { ClientTlsOptions } from "../../../rpc/index.js";

export interface EtcdClientOptions {
  /** Members of one cluster, as http:// or https:// URLs. */
  readonly endpoints: readonly string[];
  readonly tls: ClientTlsOptions;
  readonly login: { readonly user: string; readonly password: string } | undefined;
  /** Timeout of each attempt of a call. */
  readonly timeoutMs: number;
  readonly signal: AbortSignal;
}

/** A larger response fails with RESOURCE_EXHAUSTED. */
export const maxResponseBytes = 64 * MiB;
const maxAttemptsPerEndpoint = 4;
/** The pause after all endpoints have failed. All pauses together outlast an election. */
const retryDelayMs = 1_000;
/**
 * A token can expire during an import, so UNAUTHENTICATED is retried with a new login. CANCELLED means that another
 * call has failed over and closed the channel.
 */
const retriedStatuses: readonly RpcStatus[] = [
  RpcStatus.CANCELLED,
  RpcStatus.UNAVAILABLE,
  RpcStatus.DEADLINE_EXCEEDED,
  RpcStatus.UNAUTHENTICATED,
];

interface Connection {
  readonly channel: GrpcChannel;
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
        return await this.#send(connection.channel, await connection.ready, method, request);
      } catch (error) {
        const isLast = this.#isClosed || attempt === maxAttemptsPerEndpoint * endpoints.length;
        if (isLast || !hasStatus(error, ...retriedStatuses)) throw error;
      }
      connection.channel.close();
      if (this.#connection === connection) this.#connection = null;
      if (attempt % endpoints.length === 0) await sleep(retryDelayMs, undefined, { signal });
      if (this.#isClosed) throw new RpcError(RpcStatus.CANCELLED, "the etcd client is closed");
    }
  }

  close(): void {
    this.#isClosed = true;
    this.#connection?.channel.close();
  }

  #connect(): Connection {
    const { endpoints, tls, timeoutMs } = this.#options;
    const endpoint = endpoints[this.#connectionCount++ % endpoints.length]!;
    const [scheme, address] = endpoint.split("://");
    const { host, port } = parseAddress(address!)!;
    const channel = new GrpcChannel({
      host,
      port,
      ...(scheme === "https" && { tls }),
      connectTimeoutMs: timeoutMs,
      maxReplyBytes: maxResponseBytes,
      streamWindowBytes: 4 * MiB,
    });
    const ready = this.#prepare(channel).catch((cause: unknown) => {
      const status = cause instanceof RpcError ? cause.status : RpcStatus.UNKNOWN;
      throw new RpcError(status, `${endpoint}: ${getErrorMessage(cause)}`, { cause });
    });
    return { channel, ready };
  }

  async #prepare(channel: GrpcChannel): Promise<string> {
    const token = await this.#logIn(channel);
    // etcd lists leases from a member's local state. After a linearizable read, that state is up to date.
    const probe = { key: Uint8Array.of(0), count_only: true };
    const { header } = await this.#send(channel, token, KVMethods.Range, probe);
    if (header!.cluster_id !== (this.#clusterId ??= header!.cluster_id))
      throw new Error("this endpoint belongs to another cluster than the previous one");
    return token;
  }

  async #logIn(channel: GrpcChannel): Promise<string> {
    const { login } = this.#options;
    if (login === undefined) return "";
    const request = { name: login.user, password: login.password };
    try {
      return (await this.#send(channel, "", AuthMethods.Authenticate, request)).token;
    } catch (error) {
      if (isAuthDisabledError(error)) return "";
      throw error;
    }
  }

  async #send<Req, Res>(
    channel: GrpcChannel,
    token: string,
    method: MethodDescriptor<Req, Res>,
    request: Partial<Req>,
  ): Promise<Res> {
    const { timeoutMs, signal } = this.#options;
    signal.throwIfAborted();
    const metadata = { token: token || undefined };
    try {
      return await callUnary(channel, method, request as Req, { timeoutMs, signal, metadata });
    } catch (error) {
      if (!hasStatus(error, RpcStatus.DEADLINE_EXCEEDED)) throw error;
      throw new RpcError(error.status, `no response within ${timeoutMs} ms (--timeout)`);
    }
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
