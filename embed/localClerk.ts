import type { Socket } from "node:net";
import {
  checkStatusOptions,
  Clerk,
  getInternals,
  type ClerkSettings,
  type StatusOptions,
} from "../clerk/clerk.js";
import { invalidArgument } from "../clerk/clerkError.js";
import { callMethod } from "../clerk/clusterMembers.js";
import { NodeChannels } from "../clerk/connection/nodeChannels.js";
import { clerkDefaults } from "../clerk/options.js";
import { RaftServerRpcUtil } from "../clerk/raftServerRpcUtil.js";
import { ConfigError } from "../lib/configError.js";
import { realEnvironment } from "../lib/environment.js";
import { dateNow } from "../lib/timers.js";
import { LocalNodeMethods, type mprpc } from "../proto/index.js";
import { probeTimeoutMs } from "../proto/limits.js";
import { measureClock, toStatus, type NodeStatus } from "../proto/nodeStatus.js";
import type { ChannelCredentials } from "../rpc/authentication.js";
import { MprpcChannel, type ChannelOptions } from "../rpc/mprpcChannel.js";
import { RpcError, RpcStatus } from "../rpc/status.js";
import { callUnary } from "../rpc/stub.js";
import { createSecretTlsAsync, type SharedSecret } from "../rpc/tls/sharedSecret.js";
import type { ClientTlsOptions } from "../rpc/tls/tlsOptions.js";
import { FallbackChannel, type FallbackConfig, type Membership } from "./fallbackChannel.js";
import {
  checkSameStore,
  connectToOwner,
  localProtocolVersion,
  readOwnerFile,
  type OwnerFile,
} from "./ownerFile.js";
import { localRpcOptions, unrefForever } from "./portSocket.js";
import { decodeError } from "./workerData.js";

/** A placeholder: `LocalRoute` opens the connections. */
export const localAddress = { host: "localhost", port: 1 };

/** Connects to the node in a directory, whichever process owns it at the moment. */
export class LocalRoute {
  /** Set while this process is the owner. */
  thread: { connect(): Socket; stop(): void } | undefined;
  /** While this is true, no call is sent, because the directory may turn out to belong to another node. */
  isStarting = false;
  /** What is delaying the node or this process's takeover, if anything: see `findShortage`. */
  shortage = "";
  /** The `NodeState.store_id` of the owners so far. */
  storeId = "";
  /** The highest `NodeState.commit_index` of the owners so far. */
  commitIndex = 0;
  /** From the last node that was running. Undefined if that has reported a split brain. */
  membership: Membership | undefined;
  /** Identifies the owner that has sent `storeId`. */
  #storeProof = "";
  readonly #dataDir: string;
  #owner: OwnerFile | undefined;

  constructor(dataDir: string) {
    this.#dataDir = dataDir;
  }

  /** For error messages. */
  get name(): string {
    if (this.thread !== undefined || this.#owner === undefined)
      return `the node in ${this.#dataDir}`;
    return `the owner of ${this.#dataDir} (process ${this.#owner.pid} on ${this.#owner.host})`;
  }

  readonly connect = (): Socket =>
    unrefForever(
      this.thread?.connect() ??
        connectToOwner(this.#dataDir, (this.#owner = readOwnerFile(this.#dataDir))),
    );

  /**
   * Returns whether the node that has sent `state` is the owner.
   * @throws ConfigError if it is incompatible, StorageError if the store that this process has been using is lost.
   */
  verify(state: mprpc.embedded.v1.NodeState): boolean {
    const { proof, protocol_version } = state;
    if (this.thread === undefined && proof !== this.#owner?.proof) return false;
    if (protocol_version !== localProtocolVersion) {
      const versions = `protocol version ${protocol_version}, but this process uses ${localProtocolVersion}`;
      throw new ConfigError("dataDir", 0, `${this.name} uses ${versions}: stop it first`);
    }
    this.followStore(state);
    return true;
  }

  /** @throws StorageError MISSING if the owner has lost its files, or has a different store than the previous owner. */
  followStore({ proof, store_id, data_loss, commit_index }: mprpc.embedded.v1.NodeState): void {
    if (data_loss !== "") throw decodeError(data_loss)!;
    this.commitIndex = Math.max(this.commitIndex, commit_index);
    // Ignore an outdated state of the same owner. Its states arrive on several connections, so they may be out of order.
    if (proof === this.#storeProof && this.storeId.startsWith(store_id)) return;
    checkSameStore(store_id, this.storeId, this.#dataDir);
    this.storeId = store_id;
    this.#storeProof = proof;
  }

  followMembership(state: mprpc.embedded.v1.NodeState): void {
    const { cluster_id: clusterId, id, address, members, split_brain } = state;
    if (clusterId === "") return;
    const peers = Object.values(members).filter((it) => it !== "" && it !== members[id]);
    this.membership = split_brain === "" ? { clusterId, id, address, peers } : undefined;
  }
}

/**
 * A Clerk that talks to the node in a directory, which forwards to the leader. Given the cluster's `secret`, which makes it
 * the same user on every member, it calls the leader itself while that node can't serve.
 */
export class LocalClerk extends Clerk {
  constructor(route: LocalRoute, settings: ClerkSettings = {}, secret?: SharedSecret) {
    super([localAddress], {
      ...settings,
      // A short timeout would expire whenever the application blocks.
      attemptTimeoutMs: clerkDefaults.timeoutMs,
      discover: false,
      connect(_address, rpc, credentials, endpoint) {
        const pool = (open: () => MprpcChannel) => new NodeChannels(open(), open, rpc.maxStreams);
        const local = pool(() =>
          openLocalChannel(route, { ...rpc, ...localRpcOptions, credentials }),
        );
        const getTls = deriveInBackground(secret!);
        const connect: FallbackConfig["connect"] = (peer, checked) =>
          pool(() => new MprpcChannel({ ...rpc, ...peer, tls: getTls()!, credentials: checked }));
        const config = {
          local,
          route,
          prepare: () => getTls() !== undefined,
          connect,
          credentials,
          endpoint,
          environment: realEnvironment,
        };
        const fallback = secret === undefined ? undefined : new FallbackChannel(config);
        const describe = (): string => {
          const name = route.name + (route.shortage && ` (${route.shortage})`);
          const leader = fallback?.leaderAddress;
          return leader === undefined ? name : `${name}, or ${leader} in its place`;
        };
        return Object.assign(new RaftServerRpcUtil("", fallback ?? local), { describe });
      },
    });
  }

  /** The node queries its peers, because this Clerk may have no credentials for them. */
  override async status(options: StatusOptions = {}): Promise<NodeStatus[]> {
    checkStatusOptions(options);
    const { node, probe = false, timeoutMs = clerkDefaults.attemptTimeoutMs } = options;
    const { calls } = getInternals(this);
    const timeout_ms = timeoutMs + (probe ? probeTimeoutMs : 0);
    const shared = calls.withSharedDeadline({
      timeoutMs: timeout_ms + clerkDefaults.attemptTimeoutMs,
    });
    const { members } = await callMethod(calls, LocalNodeMethods.Describe, {}, shared, false);
    const ids = Object.keys(members)
      .map(Number)
      .filter((id) => id === (node ?? id));
    if (ids.length === 0) throw invalidArgument(`node ${node} is not a member of the cluster`);
    const fetch = async (id: number): Promise<NodeStatus> => {
      const [address, sentMs] = [members[id]!, dateNow()];
      const reply = await callMethod(
        calls,
        LocalNodeMethods.MemberStatus,
        { id, probe, timeout_ms },
        shared,
        false,
      );
      if (!reply.status)
        return {
          id,
          address,
          status: null,
          problem: reply.problem,
          reason: reply.reason || undefined,
        };
      const status = toStatus(reply.status);
      return { id, address, status, problem: null, ...measureClock(status, sentMs) };
    };
    return Promise.all(ids.map(fetch));
  }
}

/** Returns a getter that starts the derivation, and returns undefined until that has finished. It retries after a failure. */
function deriveInBackground(secret: SharedSecret): () => ClientTlsOptions | undefined {
  let tls: ClientTlsOptions | undefined;
  let deriving: Promise<unknown> | undefined;
  return () => {
    deriving ??= createSecretTlsAsync(secret).then(
      ({ client }) => (tls = client),
      () => (deriving = undefined),
    );
    return tls;
  };
}

/** Opens a channel to the node in a directory. It verifies the owner before it sends `options.credentials`. */
export function openLocalChannel(
  route: LocalRoute,
  options: ChannelOptions = localRpcOptions,
): MprpcChannel {
  const credentials = verifyOwner(route, options.credentials);
  return new MprpcChannel({
    ...options,
    ...localAddress,
    credentials,
    createSocket() {
      if (route.isStarting) throw new Error("the node is starting");
      return route.connect();
    },
  });
}

function verifyOwner(route: LocalRoute, next?: ChannelCredentials): ChannelCredentials {
  return {
    async authenticate(connection) {
      // No timeout: if the owner hangs, reconnecting would not help, and would fill its socket's backlog.
      const state = await callUnary(
        connection,
        LocalNodeMethods.Describe,
        {},
        { timeoutMs: Infinity },
      );
      if (!route.verify(state)) throw new RpcError(RpcStatus.UNAVAILABLE, "the owner has changed");
      await next?.authenticate(connection);
    },
  };
}
