import { createServer, type Server, type Socket } from "node:net";
import type { CallOrigin } from "../mprpcController.js";
import { unavailable } from "../connection/systemError.js";
import type { RpcOptions } from "../options.js";
import { TlsAcceptor } from "../tls/tlsAcceptor.js";
import type { ServerTlsOptions } from "../tls/tlsOptions.js";
import type { ServerErrorContext } from "./serverErrors.js";

/** Listen backlog. The kernel may cap it (`net.core.somaxconn`). */
const maxBacklogConnections = 4_096;
/** Connections above `maxConnections` that may still authenticate as peers. The oldest is evicted first. */
export const maxSurplusConnections = 64;
/** Time that a surplus connection has to authenticate. */
const surplusConnectionMs = 5_000;
/** At the connection limit, a TLS handshake older than this is dropped in favor of a new client. */
const tlsHandshakeMsWhenFull = 2_000;

export interface Address {
  readonly host: string;
  readonly port: number;
}

/** What one client has done since it connected. */
export interface ClientLoad {
  /** The same object for the whole life of the connection. */
  readonly origin: CallOrigin;
  readonly calls: number;
  readonly receivedBytes: number;
  readonly sentBytes: number;
}

/** The server's end of one connection, whatever its wire format. */
export interface AcceptedConnection {
  readonly load: ClientLoad;
  /** See `Principal.privileged`. */
  readonly privileged: boolean;
  /** Takes no more calls, and closes once the running calls are answered. */
  end(): void;
  /** Closes at once. */
  reset(): void;
}

export interface ListenerTraffic {
  /** The load of each open connection. */
  readonly clients: readonly ClientLoad[];
  readonly receivedBytes: number;
  readonly sentBytes: number;
}

/** The connections of one port, without privileged ones. */
export interface Counted {
  readonly clients: number;
  /** Connections whose TLS handshake has not ended yet. */
  readonly handshakes: number;
}

export interface ListenerOwner<C extends AcceptedConnection> {
  readonly options: RpcOptions;
  /** All listeners whose clients count together for `maxConnections`. A new listener adds itself. */
  readonly group: Counted[];
  /** Whether clients can authenticate as privileged ones. */
  readonly authenticates: boolean;
  /** Serves a client; the owner calls `forget` when its connection is closed. */
  serve(socket: Socket, surplus: boolean): C;
  readonly onError: (error: Error, context: ServerErrorContext) => void;
}

/** Accepts connections on one port, within `maxConnections`, with or without TLS. */
export class Listener<C extends AcceptedConnection> {
  readonly #owner: ListenerOwner<C>;
  readonly #connections = new Set<C>();
  /** The traffic of all connections that have been closed. */
  readonly #closed = { receivedBytes: 0, sentBytes: 0 };
  /** Connections over the limit that have not authenticated yet, oldest first, and their timers. */
  readonly #surplus = new Map<C, NodeJS.Timeout>();
  /** How many of `#connections` are privileged, and so don't count for `maxConnections`. */
  #privileged = 0;
  readonly #tls: TlsAcceptor | null;
  #server: Server | null = null;
  /** Resolves when the attempt to listen has ended, also after an error. */
  #listenEnded: Promise<unknown> = Promise.resolve();
  #closing: Promise<void> | null = null;
  #onEmpty: () => void = () => {};

  /**
   * `tls` null: plain TCP only. `protocols`: those that TLS clients may ask for (ALPN).
   * @throws Error for invalid TLS credentials.
   */
  constructor(
    owner: ListenerOwner<C>,
    tls: ServerTlsOptions | null,
    protocols: readonly string[] = [],
  ) {
    this.#owner = owner;
    this.#tls = tls === null ? null : this.#tlsAcceptor(tls, protocols);
    owner.group.push(this);
  }

  get connections(): ReadonlySet<C> {
    return this.#connections;
  }

  /** Clients that count for `maxConnections`. */
  get clients(): number {
    return this.#connections.size - this.#privileged;
  }

  get handshakes(): number {
    return this.#tls?.pending ?? 0;
  }

  /** What all clients have sent and received, also those that have gone. */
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
   * Listens, and resolves with the address; for port 0 it contains the port that the system chose.
   * @throws RpcError with UNAVAILABLE when the address is in use or not this machine's, or when
   * `close` was called meanwhile.
   */
  async listen(host: string, port: number): Promise<Address> {
    if (this.#closing !== null) throw new Error("the server was closed");
    if (this.#server !== null) throw new Error("the server listens already");
    const server = createServer({ allowHalfOpen: true });
    this.#server = server;
    server.on("connection", (socket) => this.#accept(socket));
    const listened = listening(server, host, port);
    this.#listenEnded = listened.catch(() => {});
    try {
      await listened;
    } catch (error) {
      this.#server = null;
      throw unavailable(`listening on ${host}:${port}`, error);
    }
    if (this.#closing !== null) throw unavailable(`listening on ${host}:${port}`, "closed");
    server.on("error", (error) => this.#owner.onError(error, { peer: "", method: "" }));
    const address = server.address();
    if (address === null || typeof address === "string") throw new Error("not a TCP server");
    return { host: address.address, port: address.port };
  }

  /** @throws Error when the new TLS credentials are invalid; the old ones then stay in use. */
  reloadTls(): void {
    this.#tls?.reload();
  }

  /**
   * Accepts no more connections and calls, waits up to `graceMs` until the running calls are
   * answered, and closes. Further calls of `close` return the same promise.
   */
  close(graceMs: number): Promise<void> {
    this.#closing ??= this.#close(graceMs);
    return this.#closing;
  }

  async #close(graceMs: number): Promise<void> {
    const server = this.#server;
    const closed = server === null ? Promise.resolve() : this.#stopListening(server);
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

  /** Waits for `listen` first: a server that still looks up its host can't be closed. */
  async #stopListening(server: Server): Promise<void> {
    await this.#listenEnded;
    if (server.listening) await closing(server);
  }

  #accept(socket: Socket): void {
    while (this.#isFull && this.#tls?.destroyOldest(tlsHandshakeMsWhenFull) === true) continue;
    if (this.#closing !== null || (this.#isFull && !this.#makeRoomForSurplus())) {
      // Without a listener an error of this socket would end the process.
      socket.on("error", () => {});
      socket.resetAndDestroy();
    } else if (this.#tls === null) {
      this.#serve(socket);
    } else {
      this.#tls.accept(socket);
    }
  }

  /** The connections that count for `maxConnections`, also before the end of their TLS handshake. */
  get #counted(): number {
    return this.#owner.group.reduce(
      (sum, { clients, handshakes }) => sum + clients + handshakes,
      0,
    );
  }

  get #isFull(): boolean {
    return this.#counted >= this.#owner.options.maxConnections;
  }

  /**
   * The other nodes of a cluster must be able to connect however many clients there are. So if
   * clients can authenticate, a few connections over the limit may try to. When there are too many
   * of these, the oldest is closed. Returns false when there is no room.
   */
  #makeRoomForSurplus(): boolean {
    if (!this.#owner.authenticates) return false;
    const { maxConnections } = this.#owner.options;
    if (this.#counted < maxConnections + maxSurplusConnections) return true;
    const [oldest] = this.#surplus.keys();
    if (oldest === undefined) return this.#tls?.destroyOldest(0) === true;
    oldest.reset();
    this.forget(oldest);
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

  /** The client has authenticated as a privileged one. */
  onPrivileged(connection: C): void {
    this.#privileged++;
    this.#forgetSurplus(connection);
  }

  #forgetSurplus(connection: C): void {
    clearTimeout(this.#surplus.get(connection));
    this.#surplus.delete(connection);
  }

  /** The connection is closed. Safe to repeat. */
  forget(connection: C): void {
    if (!this.#connections.delete(connection)) return;
    const { receivedBytes, sentBytes } = connection.load;
    this.#closed.receivedBytes += receivedBytes;
    this.#closed.sentBytes += sentBytes;
    this.#forgetSurplus(connection);
    if (connection.privileged) this.#privileged--;
    if (this.#connections.size === 0) this.#onEmpty();
  }

  #tlsAcceptor(tls: ServerTlsOptions, protocols: readonly string[]): TlsAcceptor {
    return new TlsAcceptor(tls, protocols, this.#owner.options, {
      onAccepted: (socket) => {
        if (this.#closing === null) this.#serve(socket);
        else socket.destroy();
      },
      onError: (error, peer) => this.#owner.onError(error, { peer, method: "" }),
    });
  }
}

function listening(server: Server, host: string, port: number): Promise<void> {
  return new Promise((resolve, reject) => {
    server.once("error", reject);
    server.listen({ host, port, backlog: maxBacklogConnections }, () => {
      server.off("error", reject);
      resolve();
    });
  });
}

function closing(server: Server): Promise<void> {
  return new Promise((resolve) => {
    server.close(() => resolve());
  });
}
