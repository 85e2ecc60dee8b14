import { checkOptionNames, type OptionNames } from "../../lib/optionNames.js";
import { rpcLimits } from "../options.js";
import type { RpcProvider } from "../rpcProvider.js";
import { Listener, type Address } from "../server/listener.js";
import { serverTlsOptionNames, type ServerTlsOptions } from "../tls/tlsOptions.js";
import { GrpcConnection, type GrpcConnectionOwner } from "./grpcConnection.js";

export interface GrpcServerOptions {
  /** Default: as the provider. `null`: plain TCP, which clients must use without asking (h2c). */
  readonly tls?: ServerTlsOptions | null;
  /**
   * The provider for whose `maxConnections` the clients count, together with its own. Default: the one whose
   * services are offered.
   */
  readonly countsWith?: RpcProvider;
}

const optionNames: OptionNames<GrpcServerOptions> = { tls: true, countsWith: true };

/**
 * Offers the services of an `RpcProvider` to gRPC clients, on a port of its own. The provider's
 * interceptors, limits and `onError` apply; it need not listen itself.
 */
export class GrpcServer {
  readonly #listener: Listener<GrpcConnection>;

  /** @throws Error for invalid TLS credentials. */
  constructor(provider: RpcProvider, options: GrpcServerOptions = {}) {
    checkOptionNames("GrpcServer", options, optionNames);
    const { tls, countsWith = provider } = options;
    checkOptionNames("tls", tls ?? undefined, serverTlsOptionNames);
    const { shared } = provider;
    const owner: GrpcConnectionOwner = {
      ...shared,
      onConnectionClosed: (connection) => this.#listener.forget(connection),
    };
    this.#listener = new Listener(
      {
        options: { ...shared.options, maxConnections: countsWith.maxConnections },
        group: countsWith.shared.group,
        authenticates: false,
        serve: (socket) => new GrpcConnection(socket, owner),
        onError: shared.onError,
      },
      tls === undefined ? shared.tls : tls,
      ["h2"],
    );
    shared.listeners.push(this.#listener);
  }

  /** How many clients are connected. */
  get connections(): number {
    return this.#listener.connections.size;
  }

  /**
   * Listens, and resolves with the address; for port 0 it contains the port that the system chose.
   * @throws RpcError with UNAVAILABLE when the address is in use or not this machine's.
   */
  listen(host: string, port: number): Promise<Address> {
    return this.#listener.listen(host, port);
  }

  /** As `RpcProvider.reloadTls`. */
  reloadTls(): void {
    this.#listener.reloadTls();
  }

  /**
   * Accepts no more connections and calls, waits up to `graceMs` until the running calls are
   * answered, and closes. The provider stays open.
   */
  close(graceMs: number = rpcLimits.closeGraceMs): Promise<void> {
    return this.#listener.close(graceMs);
  }
}
