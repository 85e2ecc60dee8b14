import { checkOptionNames, toOptionNames, type OptionNames } from "../lib/optionNames.js";
import type { Interceptor } from "./api/interceptor.js";
import { rpcDefaults, rpcLimits, resolveRpcOptions, type RpcOptions } from "./options.js";
import type { ProviderContext } from "./server/callRunner.js";
import { interceptService } from "./server/interceptService.js";
import {
  Listener,
  type Address,
  type Counted,
  type ListenerOwner,
  type ListenerTraffic,
} from "./server/listener.js";
import { MethodTable } from "./server/methodTable.js";
import { CallLoad } from "./server/serverCall.js";
import { ServerConnection, type ServerConnectionOwner } from "./server/serverConnection.js";
import { TickBudget } from "./server/tickBudget.js";
import type { ServerErrorContext } from "./server/serverErrors.js";
import type { MethodDescriptor, RpcService, ServiceDescriptor } from "./api/service.js";
import { serverTlsOptionNames, type ServerTlsOptions } from "./tls/tlsOptions.js";

export type { Address } from "./server/listener.js";

export interface RpcProviderOptions extends Partial<RpcOptions> {
  /** Called when a handler fails because of a bug, or a client violates the protocol or a limit. */
  readonly onError?: (error: Error, context: ServerErrorContext) => void;
  /** Accepts TLS connections only, unless it has `allowPlain`. Default: plain TCP only. */
  readonly tls?: ServerTlsOptions;
  /** They run around every call of every service. The first in the list sees each call first. */
  readonly interceptors?: readonly Interceptor[];
}

const optionNames: OptionNames<RpcProviderOptions> = {
  onError: true,
  tls: true,
  interceptors: true,
  ...toOptionNames(rpcDefaults),
};

export interface ProviderLoad extends ListenerTraffic {
  /** Calls that a limit of the provider has refused. */
  readonly refused: number;
  /** `ended`: how many calls have ended with each `RpcStatus`. */
  readonly methods: readonly { readonly method: MethodDescriptor; readonly ended: Float64Array }[];
}

/** What a provider has in common with servers of other wire formats. */
export interface SharedProvider extends ProviderContext {
  readonly tls: ServerTlsOptions | null;
  readonly interceptors: readonly Interceptor[];
  /** One for each port on which clients can call the services. */
  readonly listeners: { readonly traffic: ListenerTraffic }[];
  /** The ports whose clients count for `maxConnections`. */
  readonly group: Counted[];
}

/** Offers services on a port: the server of the RPC framework. */
export class RpcProvider {
  /** What other servers need to offer the same services: see `GrpcServer`. */
  readonly shared: SharedProvider;
  readonly #listener: Listener<ServerConnection>;

  /** @throws RangeError for an option that is out of range; TypeError for an unknown one; Error for invalid TLS credentials. */
  constructor(given: RpcProviderOptions = {}) {
    checkOptionNames("RpcProvider", given, optionNames);
    checkOptionNames("tls", given.tls ?? undefined, serverTlsOptionNames);
    const { onError = () => {}, tls = null, interceptors = [], ...limits } = given;
    const options = resolveRpcOptions(limits);
    this.shared = {
      options,
      methods: new MethodTable(),
      load: new CallLoad(options.maxTotalCallsInFlight),
      budget: new TickBudget(),
      onError,
      tls,
      interceptors,
      listeners: [],
      group: [],
    };
    this.#listener = new Listener(this.#listenerOwner, tls);
    this.shared.listeners.push(this.#listener);
  }

  /** How many clients are connected. */
  get connections(): number {
    return this.#listener.connections.size;
  }

  /** Clients that count for `maxConnections`, also those of gRPC. */
  get clients(): number {
    return this.shared.group.reduce((sum, { clients }) => sum + clients, 0);
  }

  get maxConnections(): number {
    return this.shared.options.maxConnections;
  }

  /** What has been done since the provider was made, also for gRPC clients. */
  get load(): ProviderLoad {
    const { listeners, load, methods } = this.shared;
    const traffic = listeners.map((listener) => listener.traffic);
    return {
      clients: traffic.flatMap(({ clients }) => clients),
      receivedBytes: traffic.reduce((sum, { receivedBytes }) => sum + receivedBytes, 0),
      sentBytes: traffic.reduce((sum, { sentBytes }) => sum + sentBytes, 0),
      refused: load.refused,
      methods: methods.methods.map(({ method, ended }) => ({ method, ended })),
    };
  }

  /** The services, in the order of `notifyService`. */
  get services(): readonly ServiceDescriptor[] {
    return this.shared.methods.services;
  }

  /**
   * Offers a service.
   * @throws Error when a service of the same name is offered already. Packages count only for services that were
   * generated with `--full-names`.
   */
  notifyService(service: RpcService): void {
    const { methods, interceptors } = this.shared;
    methods.add(interceptService(service, interceptors));
  }

  /**
   * Listens, and resolves with the address; for port 0 it contains the port that the system chose.
   * @throws RpcError with UNAVAILABLE when the address is in use or not this machine's, or when
   * `close` was called meanwhile.
   */
  run(host: string, port: number): Promise<Address> {
    return this.#listener.listen(host, port);
  }

  /**
   * Uses the current TLS credentials for new connections. The provider does this by itself at each
   * new connection; calling it tells whether the new credentials are valid.
   * @throws Error when they are invalid; the old ones then stay in use.
   */
  reloadTls(): void {
    this.#listener.reloadTls();
  }

  /**
   * Accepts no more connections and calls, waits up to `graceMs` until the running calls are
   * answered, and closes. Further calls of `close` return the same promise.
   */
  close(graceMs: number = rpcLimits.closeGraceMs): Promise<void> {
    return this.#listener.close(graceMs);
  }

  get #listenerOwner(): ListenerOwner<ServerConnection> {
    const { options, group, methods, onError } = this.shared;
    const owner: ServerConnectionOwner = {
      ...this.shared,
      onPrivileged: (connection) => this.#listener.onPrivileged(connection),
      onConnectionClosed: (connection) => this.#listener.forget(connection),
    };
    return {
      options,
      group,
      get authenticates() {
        return methods.authenticates;
      },
      serve: (socket, surplus) => new ServerConnection(socket, owner, surplus),
      onError,
    };
  }
}
