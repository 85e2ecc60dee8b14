import type { Socket } from "node:net";
import { TLSSocket } from "node:tls";
import { formatAddress, parseHost } from "../../lib/address.js";
import { clearTimeout, setTimeout } from "../../lib/timers.js";
import { unavailable } from "../connection/systemError.js";
import type { CallOrigin } from "../mprpcController.js";
import type { RpcOptions } from "../options.js";
import { TcpPort, type Address } from "../tcpPort.js";
import { RevokedKeys } from "../tls/revokedKeys.js";
import { TlsAcceptor } from "../tls/tlsAcceptor.js";
import type { ServerTlsOptions } from "../tls/tlsOptions.js";
import type { SharedLimits } from "./admission.js";
import type { ServerErrorContext } from "./serverErrors.js";

/** Connections above `maxConnections` that may still authenticate as peers. The oldest is evicted first. */
export const maxSurplusConnections = 64;
/** Time that a surplus connection has to authenticate. */
const surplusConnectionMs = 5_000;
/**
 * At the connection limit, a TLS handshake or unauthenticated connection is dropped in favor of a new client if it is
 * older than this, or if there are too many to wait for.
 */
const graceMsWhenFull = 2_000;
const maxInGrace = 2 * maxSurplusConnections;

/** Cumulative statistics of one client connection. */
export interface ClientLoad {
  /** The same object for the lifetime of the connection. */
  readonly origin: CallOrigin;
  readonly calls: number;
  readonly receivedBytes: number;
  readonly sentBytes: number;
}

/** A server-side connection of any protocol. */
export interface AcceptedConnection {
  readonly load: ClientLoad;
  /** See `Principal.privileged`. */
  readonly privileged: boolean;
  /** Stops accepting calls, and closes once the in-flight calls complete. */
  end(): void;
  /** Closes immediately. */
  reset(): void;
}

export interface ListenerTraffic {
  /** Statistics of each open connection. */
  readonly clients: readonly ClientLoad[];
  readonly receivedBytes: number;
  readonly sentBytes: number;
}

export interface ListenerOwner<C extends AcceptedConnection> {
  readonly options: RpcOptions;
  /** A new listener adds itself to `limits.listeners`. */
  readonly limits: SharedLimits;
  /** True if clients can become privileged by authenticating. */
  readonly authenticates: boolean;
  /** Creates the connection for a socket. The owner calls `Listener.remove` when it closes. */
  serve(socket: Socket, surplus: boolean): C;
  readonly onError: (error: Error, context: ServerErrorContext) => void;
}

/** Accepts plaintext or TLS connections on one port, up to `maxConnections`. */
export class Listener<C extends AcceptedConnection> {
  readonly #owner: ListenerOwner<C>;
  readonly #connections = new Set<C>();
  /** Accumulated traffic of closed connections. */
  readonly #closed = { receivedBytes: 0, sentBytes: 0 };
  /** Unauthenticated connections over the limit, oldest first, with their timers. */
  readonly #surplus = new Map<C, NodeJS.Timeout>();
  /** Number of privileged connections, which are exempt from `maxConnections`. */
  #privileged = 0;
  readonly #tls: TlsAcceptor | null;
  #port: TcpPort | null = null;
  #closing: Promise<void> | null = null;
  #onEmpty: () => void = () => {};

  /**
   * A null `tls` means plaintext only. `protocols` lists the accepted ALPN protocols.
   * @throws Error for invalid TLS credentials.
   */
  constructor(
    owner: ListenerOwner<C>,
    tls: ServerTlsOptions | null,
    protocols: readonly string[] = [],
  ) {
    this.#owner = owner;
    this.#tls = tls === null ? null : this.#tlsAcceptor(tls, protocols);
    owner.limits.listeners.push(this);
  }

  get connections(): ReadonlySet<C> {
    return this.#connections;
  }

  /** Number of clients counted toward `maxConnections`. */
  get clients(): number {
    return this.#connections.size - this.#privileged;
  }

  get handshakes(): number {
    return this.#tls?.pending ?? 0;
  }

  evictHandshake(ms: number): boolean {
    return this.#tls?.destroyOldest(ms) === true;
  }

  /** Total traffic of all clients, including disconnected ones. */
  get traffic(): ListenerTraffic {
    const clients = Array.from(this.#connections, ({ load }) => load);
    const { receivedBytes, sentBytes } = this.#closed;
    return {
      clients,
      receivedBytes: clients.reduce((sum, client) => sum + client.receivedBytes, receivedBytes),
      sentBytes: clients.reduce((sum, client) => sum + client.sentBytes, sentBytes),
    };
  }

  /**
   * Starts listening and resolves with the bound address. Port 0 selects a free port.
   * @throws RpcError with UNAVAILABLE if the address is in use or not local, or if `close` is called first.
   */
  async listen(host: string, port: number): Promise<Address> {
    if (typeof host !== "string" || parseHost(host) !== host || port === undefined)
      throw new TypeError(
        'invalid address: pass a host and a port as two arguments, such as ("127.0.0.1", 7788), or ("0.0.0.0", 7788) for all interfaces',
      );
    if (this.#closing !== null) throw new Error("the server was closed");
    if (this.#port !== null) throw new Error("server is already listening");
    const onError = (error: Error): void => this.#owner.onError(error, { peer: "", method: "" });
    this.#port = new TcpPort({ host, port }, onError);
    const address = await this.#port.serve(this).catch((error: unknown) => {
      this.#port = null;
      throw error;
    });
    if (this.#closing !== null)
      throw unavailable("listening on", formatAddress({ host, port }), "closed");
    return address;
  }

  /** @throws Error if the new TLS credentials are invalid; the old ones stay in use. */
  reloadTls(): void {
    this.#tls?.reload();
  }

  /**
   * Stops accepting connections and calls, waits up to `graceMs` for in-flight calls to complete, then closes. Repeated
   * calls return the same promise.
   */
  close(graceMs: number): Promise<void> {
    this.#closing ??= this.#close(graceMs);
    return this.#closing;
  }

  async #close(graceMs: number): Promise<void> {
    const closed = this.#port?.close();
    const empty = new Promise<void>((resolve) => {
      this.#onEmpty = resolve;
    });
    this.#tls?.destroyAll();
    for (const connection of this.#connections) connection.end();
    const timer = setTimeout(() => {
      for (const connection of this.#connections) connection.reset();
    }, graceMs);
    if (this.#connections.size > 0) await empty;
    clearTimeout(timer);
    await closed;
  }

  accept(socket: Socket): void {
    while (this.#isFull && this.#evictUnauthenticated()) continue;
    if (this.#closing !== null || (this.#isFull && !this.#admitSurplus())) {
      // An unhandled socket error would crash the process.
      socket.on("error", () => {});
      socket.resetAndDestroy();
    } else if (this.#tls === null) {
      this.#serve(socket);
    } else {
      this.#tls.accept(socket);
    }
  }

  /** Frees a connection slot, on any port. Returns false if there is nothing to evict. */
  #evictUnauthenticated(): boolean {
    const { limits } = this.#owner;
    const { size } = limits.evictable;
    return (
      limits.listeners.some((port) => port.evictHandshake(getGraceMs(port.handshakes))) ||
      limits.evictOldest(getGraceMs(size))
    );
  }

  /** Connections counted toward `maxConnections`, including pending TLS handshakes. */
  get #counted(): number {
    return this.#owner.limits.listeners.reduce(
      (sum, { clients, handshakes }) => sum + clients + handshakes,
      0,
    );
  }

  get #isFull(): boolean {
    return this.#counted >= this.#owner.limits.options.maxConnections;
  }

  /**
   * Cluster peers must be able to connect regardless of the number of clients. If authentication is enabled, a few
   * connections over the limit are therefore admitted to authenticate, evicting the oldest when needed. Returns false
   * if the connection can't be admitted.
   */
  #admitSurplus(): boolean {
    if (!this.#owner.authenticates) return false;
    const { maxConnections } = this.#owner.limits.options;
    if (this.#counted < maxConnections + maxSurplusConnections) return true;
    // Each port has its own allowance, so that the surplus connections of another port can't block this one.
    if (this.#surplus.size + this.handshakes < maxSurplusConnections) return true;
    const [oldest] = this.#surplus.keys();
    if (oldest === undefined) return this.evictHandshake(0);
    oldest.reset();
    this.remove(oldest);
    return true;
  }

  #serve(socket: Socket): void {
    const surplus = this.#isFull;
    const connection = this.#owner.serve(socket, surplus);
    this.#connections.add(connection);
    if (!surplus) return;
    const timer = setTimeout(() => connection.reset(), surplusConnectionMs);
    this.#surplus.set(connection, timer.unref());
  }

  /** Called when a client authenticates as privileged. */
  onPrivileged(connection: C): void {
    this.#privileged++;
    this.#clearSurplus(connection);
  }

  #clearSurplus(connection: C): void {
    clearTimeout(this.#surplus.get(connection));
    this.#surplus.delete(connection);
  }

  /** Unregisters a closed connection. Idempotent. */
  remove(connection: C): void {
    if (!this.#connections.delete(connection)) return;
    const { receivedBytes, sentBytes } = connection.load;
    this.#closed.receivedBytes += receivedBytes;
    this.#closed.sentBytes += sentBytes;
    this.#clearSurplus(connection);
    if (connection.privileged) this.#privileged--;
    if (this.#connections.size === 0) this.#onEmpty();
  }

  #tlsAcceptor(tls: ServerTlsOptions, protocols: readonly string[]): TlsAcceptor {
    const revoked = tls.readRevokedKeys && new RevokedKeys(tls.readRevokedKeys);
    return new TlsAcceptor(tls, protocols, this.#owner.options, {
      onAccepted: (socket) => {
        if (socket instanceof TLSSocket) revoked?.check(socket);
        if (this.#closing === null) this.#serve(socket);
        else socket.destroy();
      },
      onError: (error, peer) => this.#owner.onError(error, { peer, method: "" }),
    });
  }
}

function getGraceMs(count: number): number {
  return count > maxInGrace ? 0 : graceMsWhenFull;
}
