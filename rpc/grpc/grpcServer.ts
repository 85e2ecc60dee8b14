import { checkOptionNames, rejectExtraArguments, type OptionNames } from "../../lib/optionNames.js";
import { HttpConnection, type HttpConnectionOwner } from "../http/httpConnection.js";
import { HttpSettings, type HttpOptions } from "../http/httpGateway.js";
import { rpcLimits } from "../options.js";
import type { RpcProvider } from "../rpcProvider.js";
import { Listener } from "../server/listener.js";
import type { Address } from "../tcpPort.js";
import { checkTlsOptions, serverTlsOptionNames, type ServerTlsOptions } from "../tls/tlsOptions.js";

/** Options of the `GrpcServer` constructor. All other options come from its provider. */
export interface GrpcServerOptions {
  /** Default: the provider's TLS options. `null` selects cleartext, in which HTTP/2 requires prior knowledge (h2c). */
  readonly tls?: ServerTlsOptions | null;
  /** Options for the requests that are not gRPC, such as Connect calls. */
  readonly http?: HttpOptions;
  /** For a port with health checks: only HTTP/1.1, and a few brief connections beyond `maxConnections`. @internal */
  readonly pagesOnly?: boolean;
}

const optionNames: OptionNames<GrpcServerOptions> = { tls: true, http: true, pagesOnly: "boolean" };

/**
 * Serves an `RpcProvider`'s services to gRPC and Connect clients on a separate port. The provider's interceptors, limits and
 * `onError` apply; the provider itself need not be listening.
 */
export class GrpcServer {
  readonly #listener: Listener<HttpConnection>;

  /**
   * Creates a server for the services of `provider`. It accepts no connections until `listen` is called.
   * @throws Error for invalid TLS credentials, RangeError for an invalid origin, TypeError for a page that bypasses
   *   the interceptors and is not in `http.publicPages`.
   */
  constructor(provider: RpcProvider, options: GrpcServerOptions = {}) {
    checkOptionNames("GrpcServer", options, optionNames);
    const { tls, http, pagesOnly = false } = options;
    checkTlsOptions(tls ?? undefined, serverTlsOptionNames);
    const { shared } = provider;
    const owner: HttpConnectionOwner = {
      ...shared,
      pagesOnly,
      http: new HttpSettings(http, shared.interceptors.length > 0),
      onConnectionClosed: (connection) => this.#listener.remove(connection),
    };
    this.#listener = new Listener(
      {
        options: shared.options,
        limits: shared.limits,
        authenticates: pagesOnly,
        serve: (socket) => new HttpConnection(socket, owner),
        onError: shared.onError,
      },
      tls === undefined ? shared.tls : tls,
      // HTTP/2 is preferred, because a gRPC client may offer both.
      pagesOnly ? ["http/1.1"] : ["h2", "http/1.1"],
    );
    shared.listeners.push(this.#listener);
  }

  /** Number of connected clients. */
  get connections(): number {
    return this.#listener.connections.size;
  }

  /**
   * Starts listening and resolves with the bound address. Port 0 selects a free port.
   * @throws TypeError unless `host` is a host name or an IP address, and `port` is given.
   * @throws RpcError with UNAVAILABLE if the address is in use or not local.
   */
  async listen(host: string, port: number): Promise<Address> {
    rejectExtraArguments(arguments, 2, "pass options such as tls to the GrpcServer constructor");
    return this.#listener.listen(host, port);
  }

  /** See `RpcProvider.reloadTls`. */
  reloadTls(): void {
    this.#listener.reloadTls();
  }

  /**
   * Stops accepting connections and calls, waits up to `graceMs` for in-flight calls to complete, then closes. The
   * provider stays open.
   * @param graceMs in milliseconds. Default: 5,000.
   */
  close(graceMs: number = rpcLimits.closeGraceMs): Promise<void> {
    return this.#listener.close(graceMs);
  }
}
