import type { Socket } from "node:net";
import { checkStatusOptions, Clerk, type NodeStatus, type StatusOptions } from "../clerk/clerk.js";
import { invalidArgument } from "../clerk/clerkError.js";
import { loginTimeoutMs, type Login } from "../clerk/login.js";
import { NodeChannels } from "../clerk/nodeChannels.js";
import { clerkDefaults, type ClerkOptions } from "../clerk/options.js";
import { RaftServerRpcUtil } from "../clerk/raftServerRpcUtil.js";
import type { SettingsOf } from "../cluster/settings.js";
import type { kvTables } from "../kvserver/settings.js";
import { AccessMethods } from "../proto/index.js";
import type { ChannelCredentials } from "../rpc/authentication.js";
import { callUnary } from "../rpc/stub.js";
import { MprpcChannel } from "../rpc/mprpcChannel.js";
import { NodeWorker } from "./nodeWorker.js";
import { checkOptions, embedOptionNames, type EmbedOptions } from "./options.js";
import { localRpcOptions } from "./portSocket.js";

/**
 * The settings of a key-value node. Names that end in `Ms` are in milliseconds, and those that end in `Bytes` in bytes.
 * An embedded node has the defaults of `mprpc-raft server`, except for `adminPort`, `heartbeatMs`, `maxConnections` and
 * `maxDataBytes`: see `EmbedOptions.settings`.
 *
 * Some settings constrain each other, and `maxRequestBytes` must be below 32 MiB. A violation is a `ConfigError`.
 */
export interface StoreSettings extends SettingsOf<typeof kvTables> {}

/** Options of `startNode`. Only `dataDir` is required. */
export interface StartNodeOptions extends EmbedOptions<StoreSettings> {
  /** Options of `node.clerk`. */
  readonly clerk?:
    | (Partial<Pick<ClerkOptions, "timeoutMs" | "maxCallsInFlight" | "maxQueuedCalls">> & {
        /** Once users exist, the Clerk acts as this user. Default: `root`, which must then exist, as for any holder of the secret. */
        readonly login?: Login | undefined;
      })
    | undefined;
}

const clerkOptionNames = {
  timeoutMs: true,
  maxCallsInFlight: true,
  maxQueuedCalls: true,
  login: true,
} as const;

/**
 * Starts a node of the key-value store inside this process, in a worker thread.
 *
 * ```ts
 * const peers = ["app-1:7000", "app-2:7000", "app-3:7000"];
 * const node = await startNode({ dataDir: "data", address: "app-1:7000", peers, secret });
 * await node.clerk.withLock("migrations", migrate);
 * await node.close();
 * ```
 *
 * The promise resolves once the node has opened its directory and its port, without waiting for the other instances.
 * Calls of `node.clerk` wait for a leader until their timeout, and `node.ready()` waits indefinitely.
 *
 * With only `dataDir`, the node is a durable cluster of one that opens no port. To grow it, restart it with `address`,
 * `peers` and `secret`, and start the other instances with empty directories, in any order.
 *
 * @throws ConfigError for an invalid option, or one that contradicts the contents of `dataDir`.
 * @throws StorageError if `dataDir` is in use (`LOCKED`), unusable or corrupt. If the other members have a quorum,
 *   move a corrupt directory away and start again: the node then copies their data.
 * @throws RpcError UNAVAILABLE if the port can't be opened.
 */
export async function startNode(options: StartNodeOptions): Promise<EmbeddedNode> {
  checkOptions("startNode", options, { ...embedOptionNames, clerk: true });
  checkOptions("clerk", options.clerk ?? {}, clerkOptionNames);
  return EmbeddedNode.start(options);
}

/**
 * A node of the key-value store that runs inside the application. See `startNode`. It is an `EventEmitter` of
 * `NodeEvents`, and keeps the process alive until it is closed.
 */
export class EmbeddedNode extends NodeWorker {
  /**
   * A client that talks to this node in memory; the node forwards to the leader. It is closed with the node, which
   * releases its locks. If the node fails, its calls reject with CLOSED.
   *
   * Leases and locks are renewed from the application's thread, so they expire if it blocks for about their TTL.
   */
  readonly clerk: Clerk;

  /** @internal */
  constructor(options: StartNodeOptions) {
    // Created first, so that an invalid option leaves no thread behind.
    const clerk = new LocalClerk(options, {
      connect: () => this.connect(),
      status: (query) => this.call("status", query),
    });
    super(options, { kind: "kv" });
    this.clerk = clerk;
  }

  protected override closeClients(): Promise<void> {
    return this.clerk.close();
  }
}

interface LocalNode {
  readonly connect: () => Socket;
  readonly status: (options: StatusOptions) => Promise<NodeStatus[]>;
}

/** Only appears in error messages. */
const localAddress = { host: "embedded-node", port: 1 };

class LocalClerk extends Clerk {
  readonly #node: LocalNode;

  constructor({ clerk = {}, settings }: StartNodeOptions, node: LocalNode) {
    const { login, ...options } = clerk;
    const credentials: ChannelCredentials | undefined = login && {
      async authenticate(connection) {
        await callUnary(connection, AccessMethods.Login, login, { timeoutMs: loginTimeoutMs });
      },
    };
    super([localAddress], {
      ...options,
      // There is no other node to try, and a short timeout would expire whenever the application blocks.
      attemptTimeoutMs: clerkDefaults.timeoutMs,
      discover: false,
      rpc: { ...localRpcOptions, maxRequestBytes: settings?.maxRequestBytes },
      connect(address, rpc) {
        const open = (): MprpcChannel =>
          new MprpcChannel({ ...rpc, ...address, credentials, createSocket: node.connect });
        const channels = new NodeChannels(open(), open, rpc.maxStreams);
        return new RaftServerRpcUtil(`${address.host}:${address.port}`, channels);
      },
    });
    this.#node = node;
  }

  /** The node queries its peers, because this Clerk has no credentials for them. */
  override async status(options: StatusOptions = {}): Promise<NodeStatus[]> {
    checkStatusOptions(options);
    const statuses = await this.#node.status(options);
    if (statuses.length > 0) return statuses;
    throw invalidArgument(`node ${options.node} is not a member of the cluster`);
  }
}
