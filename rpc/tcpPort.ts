import { once } from "node:events";
import { createServer, type AddressInfo, type Server, type Socket } from "node:net";
import { formatAddress } from "../lib/address.js";
import { unavailable } from "./connection/systemError.js";

/** Listen backlog. The kernel may cap it (`net.core.somaxconn`). */
const maxBacklogConnections = 4_096;
/** Connections that may wait for the next acceptor. Further ones are reset. */
export const maxWaitingConnections = 64;

/** The endpoint that a server is listening on. */
export interface Address {
  /** The local address that was bound. */
  readonly host: string;
  /** The bound port. If 0 was requested, the one that the operating system chose. */
  readonly port: number;
}

export interface Acceptor {
  accept(socket: Socket): void;
}

/** A listening socket. It can pass from one server to the next, without a moment in which another program could bind it. */
export class TcpPort {
  readonly #address: Address;
  readonly #onError: (error: Error) => void;
  readonly #waiting: Socket[] = [];
  #acceptor: Acceptor | undefined;
  #server: Promise<Server> | undefined;

  /** @param onError called if a connection can't be accepted. */
  constructor(address: Address, onError: (error: Error) => void) {
    this.#address = address;
    this.#onError = onError;
  }

  /**
   * Gives the waiting and all new connections to `acceptor`. The first call binds the port.
   * @throws RpcError with UNAVAILABLE if the address is in use or not local.
   */
  async serve(acceptor: Acceptor): Promise<Address> {
    this.#acceptor = acceptor;
    for (const socket of this.#waiting.splice(0))
      if (socket.destroyed || socket.readableEnded) socket.destroy();
      else acceptor.accept(socket.resume());
    this.#server ??= this.#listen();
    const { address, port } = (await this.#server).address() as AddressInfo;
    return { host: address, port };
  }

  /** Lets new connections wait for the next call of `serve`. */
  pause(): void {
    this.#acceptor = undefined;
  }

  /** Releases the port, and resolves once the acceptors have closed their connections. */
  async close(): Promise<void> {
    // A server can't be closed while it is resolving its host name.
    const server = await this.#server?.catch(() => undefined);
    for (const socket of this.#waiting.splice(0)) socket.resetAndDestroy();
    if (server?.listening === true) await new Promise((resolve) => server.close(resolve));
  }

  async #listen(): Promise<Server> {
    const { host, port } = this.#address;
    const server = createServer({ allowHalfOpen: true });
    server.on("connection", (socket) => this.#accept(socket));
    try {
      await once(server.listen({ host, port, backlog: maxBacklogConnections }), "listening");
    } catch (error) {
      throw unavailable("listening on", formatAddress({ host, port }), error);
    }
    return server.on("error", this.#onError);
  }

  #accept(socket: Socket): void {
    if (this.#acceptor !== undefined) return this.#acceptor.accept(socket);
    // An unhandled socket error would crash the process.
    socket.on("error", () => {});
    if (this.#waiting.length < maxWaitingConnections) this.#waiting.push(socket.pause());
    else socket.resetAndDestroy();
  }
}
