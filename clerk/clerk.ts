import { EventEmitter } from "node:events";
import { existsSync } from "node:fs";
import { MprpcConfig } from "../config/mprpcConfig.js";
import { formatAddress, parseAddress } from "../lib/address.js";
import { setAsyncDispose } from "../lib/asyncDispose.js";
import { noBytes } from "../lib/bytes.js";
import { isClusterId } from "../lib/clusterId.js";
import { getErrorMessage, formatValue } from "../lib/errors.js";
import { realEnvironment, type ClerkEnvironment } from "../lib/environment.js";
import { toOptionNames, type OptionNames } from "../lib/optionNames.js";
import { KvMaintenanceMethods } from "../proto/index.js";
import { probeTimeoutMs } from "../proto/limits.js";
import type { NodeStatus } from "../proto/nodeStatus.js";
import type { ChannelCredentials } from "../rpc/authentication.js";
import { MprpcChannel, type ChannelOptions } from "../rpc/mprpcChannel.js";
import { rpcDefaults, resolveRpcOptions, type RpcOptions } from "../rpc/options.js";
import { callOptionNames, type CallOptions } from "./calls/call.js";
import { Calls, checkTimeout } from "./calls/calls.js";
import { KnownCluster } from "./calls/knownCluster.js";
import type { MemberList } from "./calls/memberList.js";
import { NodeTable, type ClerkNode, type KnownNode } from "./calls/nodeTable.js";
import type { ServerNode } from "./calls/serverNode.js";
import { bytes } from "./codecs.js";
import { ConnectionMonitor, eventNames, type ClerkEvents, type Emit } from "./connectionEvents.js";
import { checkInteger, checkOptions, ClerkError, invalidArgument } from "./clerkError.js";
import {
  checkCertificateOnly,
  createCredentials,
  mayConnect,
  resolveTls,
  type Security,
} from "./login.js";
import { LeaseManager } from "./locks/leaseManager.js";
import { ChangeCall, ClusterMembers } from "./clusterMembers.js";
import { Namespace } from "./namespace.js";
import { NodeChannels } from "./nodeChannels.js";
import { clerkDefaults, type ClerkOptions } from "./options.js";
import { RaftServerRpcUtil } from "./raftServerRpcUtil.js";
import { fetchStatus } from "./fetchStatus.js";
import { Updates } from "./updates.js";
import { View } from "./view.js";

export type { NodeStatus };

/**
 * Some or all nodes of the cluster: an array of "host:port" or `{ host, port }`, an object with such an array in
 * `nodes`, a string such as "10.0.0.1:29016,10.0.0.2:29016", or the path of a config file. The Clerk discovers the
 * remaining nodes automatically.
 */
export type ClerkNodes =
  | Addresses
  | {
      /** The addresses. `MprpcConfig` and a test cluster have this property. */
      readonly nodes: Addresses;
    }
  | string;

/** @inline */
type Addresses = readonly (ClerkNode | string)[];

/** Omitted or undefined options take their default values. */
export type Overrides<Options> = { readonly [Name in keyof Options]?: Options[Name] | undefined };

/** Options of the `Clerk` constructor. Timeouts and limits must be greater than 0. */
export interface ClerkSettings extends Overrides<ClerkOptions>, Security {
  /**
   * The only cluster to use: 32 hex digits, as in `members.list()`. A restore changes the ID, and is then not followed.
   * Default: `clusterId` in the config file; otherwise the first cluster that responds, and its later restores.
   */
  readonly clusterId?: string | undefined;
  /** If false, the Clerk calls only the given nodes, and not the other members that they list. Default: true. */
  readonly discover?: boolean | undefined;
  /** RPC channel options. `maxRequestBytes` also limits the combined size of a key and its value. */
  readonly rpc?: Overrides<RpcOptions> | undefined;
  /**
   * Creates the stub for one node. Default: a `RaftServerRpcUtil` over TCP. `node` is the node's first address, and
   * `addresses` returns all of its currently known addresses. Pass `credentials` to the channel: they check the
   * server's cluster ID and certificate, and log in. Such stubs emit no connection events.
   * @internal
   */
  readonly connect?:
    | ((
        node: ClerkNode,
        rpc: RpcOptions,
        addresses: () => readonly ClerkNode[],
        credentials: ChannelCredentials,
      ) => ServerNode)
    | undefined;
  /** @internal */
  readonly environment?: ClerkEnvironment | undefined;
}

const rpcOptionNames = toOptionNames(rpcDefaults);
const settingNames: OptionNames<ClerkSettings> = {
  ...toOptionNames(clerkDefaults),
  clusterId: true,
  discover: "boolean",
  tls: true,
  secret: true,
  login: true,
  rpc: true,
  connect: true,
  environment: true,
};

/** Options of `Clerk.status`. */
export interface StatusOptions {
  /** Query only the node with this ID. Default: all nodes. */
  readonly node?: number | undefined;
  /**
   * Let each node probe its peers and report the results in `status.links`, and detect C++ nodes (`cppRole`). If a node
   * is unresponsive, this takes up to 2 seconds longer than `timeoutMs`. Default: false.
   */
  readonly probe?: boolean | undefined;
  /** Timeout per node, in milliseconds. Default: the Clerk's `attemptTimeoutMs`. */
  readonly timeoutMs?: number | undefined;
}

/** The history's retention policy. A revision is compacted once it exceeds either limit. */
export interface Retention {
  /** How long a revision stays readable after the next one has replaced it: 1 ms to 366 days. */
  readonly maxAgeMs: number;
  /** The size of the history: 1 byte to 1 TiB. It gets less if the data leaves less of the storage quota. */
  readonly maxBytes: number;
}

const retentionNames: OptionNames<Retention> = { maxAgeMs: true, maxBytes: true };

/** @inline */
type Listener<Name extends keyof ClerkEvents> = (event: ClerkEvents[Name]) => void;

const statusOptionNames: OptionNames<StatusOptions> = {
  node: true,
  timeoutMs: true,
  probe: "boolean",
};

/** For `TestCluster.advanceTime` only; the package does not export it. */
export let getInternals: (clerk: Clerk) => { readonly calls: Calls; readonly leases: LeaseManager };

/**
 * Client of the key-value store. Up to `maxQueuedCalls` calls can be queued. Each write is applied at most once,
 * regardless of retries. Concurrent calls are unordered: await a put before starting a call that depends on it.
 *
 * ```ts
 * const clerk = new Clerk("nodes.conf");
 * await clerk.put("x", "1");
 * const value = await clerk.getString("x"); // undefined if the key does not exist
 * await clerk.close();
 * ```
 *
 * Keys and values are bytes; strings are encoded as UTF-8. Do not modify a byte array until its call has settled. Calls
 * fail with a `ClerkError`, whose `mayHaveHappened` reports whether a write may have been applied.
 *
 * Every write that modifies the store increments its revision. Revisions order all writes, detect concurrent
 * modifications, and mark the position from which a watch resumes:
 *
 * ```ts
 * const entry = await clerk.getEntry("x");
 * const changed = await clerk
 *   .transaction()
 *   .check("x", entry?.revision ?? null)
 *   .put("x", "2")
 *   .commit();
 * if (!changed.ok) console.log("x was modified concurrently");
 * ```
 *
 * A cluster in C++-compatible mode supports only single puts, appends and gets, and always reports revision 1. All
 * other calls fail with NOT_SUPPORTED.
 */
export class Clerk extends Namespace {
  /** Calls `close` at the end of an `await using` block. */
  declare readonly [Symbol.asyncDispose]: () => Promise<void>;
  /** Lists and changes the cluster's members. */
  readonly members: ClusterMembers;
  readonly #calls: Calls;
  readonly #leases: LeaseManager;
  readonly #events: EventEmitter;
  /** Connects without a password or a cluster ID check. Null with a custom `connect`. */
  readonly #connectForStatus: ((node: KnownNode) => ServerNode) | null;

  static {
    getInternals = (clerk) => ({ calls: clerk.#calls, leases: clerk.#leases });
    setAsyncDispose(this.prototype, function () {
      return this.close();
    });
  }

  /**
   * Connects lazily, on the first call.
   * @throws ConfigError if the config file can't be read.
   * @throws ClerkError INVALID_ARGUMENT for an empty list, an invalid address, or an unknown or out-of-range option.
   */
  constructor(nodes: ClerkNodes, settings: ClerkSettings = {}) {
    checkOptions("Clerk", settings, settingNames);
    checkOptions("rpc", settings.rpc, rpcOptionNames);
    const { rpc: overrides, environment = realEnvironment } = settings;
    const options = resolveClerkOptions(settings);
    const { minBackoffMs, maxBackoffMs } = options;
    const rpc = resolveChannelOptions({ minBackoffMs, maxBackoffMs }, overrides);
    const addresses = listNodes(nodes);
    const security = resolveTls(settings, addresses);
    const { login } = settings;
    const { tls } = security;
    const mayBeCpp = login === undefined && tls === undefined;
    const cluster = new KnownCluster(getPinnedId(nodes, settings.clusterId), () =>
      leases.onRestore(),
    );
    const events = new EventEmitter();
    // Listeners run on their own stack, so that they can neither reenter nor unwind the Clerk's.
    const emit: Emit = (name, event) => queueMicrotask(() => events.emit(name, event));
    const table = new NodeTable(
      addresses,
      (all, node) => {
        const onMembers = (list: MemberList): void => calls.updateMembers(node, list);
        const credentials = createCredentials(cluster, { login, mayBeCpp, node, onMembers });
        return (
          settings.connect?.(all()[0]!, rpc, all, credentials) ??
          connectOverTcp(all, { ...rpc, ...security, credentials }, emit)
        );
      },
      (address, isRemoved) =>
        (isRemoved || settings.discover !== false) && mayConnect(settings, address, isRemoved),
      cluster,
    );
    const calls: Calls = new Calls(table, options, rpc, environment);
    const leases: LeaseManager = new LeaseManager(calls);
    super(calls, leases, new Updates(calls), new View(noBytes, bytes));
    this.members = new ClusterMembers(calls);
    this.#calls = calls;
    this.#leases = leases;
    this.#events = events;
    const anonymous = { ...rpc, ...security, credentials: checkCertificateOnly(cluster) };
    this.#connectForStatus = settings.connect
      ? null
      : (node) => connectOverTcp(() => node.addresses, anonymous);
  }

  /**
   * Adds a listener for a connection event. The Clerk connects lazily, so there are none before the first call.
   *
   * ```ts
   * clerk.on("connectionError", ({ address, error }) => console.warn(address, error.message));
   * ```
   *
   * Listeners are optional: calls are retried regardless, and report their own errors. An exception in a listener
   * becomes an `uncaughtException`, and does not affect the Clerk.
   * @throws ClerkError INVALID_ARGUMENT for an unknown event.
   */
  on<Name extends keyof ClerkEvents>(name: Name, listener: Listener<Name>): this {
    this.#events.on(checkEventName(name), listener);
    return this;
  }

  /** Like `on`, for the next such event only. */
  once<Name extends keyof ClerkEvents>(name: Name, listener: Listener<Name>): this {
    this.#events.once(checkEventName(name), listener);
    return this;
  }

  /** Removes a listener that was added with `on` or `once`. */
  off<Name extends keyof ClerkEvents>(name: Name, listener: Listener<Name>): this {
    this.#events.off(checkEventName(name), listener);
    return this;
  }

  /**
   * Returns the status of each node, ordered by node ID. For diagnosis, this includes nodes that belong to another
   * cluster or to none, which are queried without logging in.
   */
  async status(options: StatusOptions = {}): Promise<NodeStatus[]> {
    checkStatusOptions(options);
    const { node: id, probe = false } = options;
    const waitMs = options.timeoutMs ?? this.#calls.options.attemptTimeoutMs;
    const timeoutMs = waitMs + (probe ? probeTimeoutMs : 0);
    const { table } = this.#calls;
    // Refresh the member list first, so that every member is queried. Best effort: some clusters don't support it.
    const learnMembers = (): Promise<unknown> => this.members.list({ timeoutMs }).catch(() => {});
    if (id !== undefined) {
      if (table.find(id) === undefined) await learnMembers();
      const node = table.find(id);
      if (node !== undefined) return [await this.#nodeStatus(node, timeoutMs, probe)];
      throw invalidArgument(`node ${id} is not a member of the cluster`);
    }
    const statuses = new Map<KnownNode, Promise<NodeStatus>>();
    const queryAll = (): Promise<NodeStatus>[] =>
      table.all.map((node) => {
        const status = statuses.get(node) ?? this.#nodeStatus(node, timeoutMs, probe);
        statuses.set(node, status);
        return status;
      });
    void queryAll();
    await learnMembers();
    // Read the IDs only now: the member list may have renumbered a node since it was queried.
    const ids = table.all.map((node) => node.id);
    const seeds = table.seeds.map((node) => this.#nodeStatus(node, timeoutMs, probe));
    const members = (await Promise.all(queryAll())).map((status, at) => ({
      ...status,
      id: ids[at]!,
    }));
    // If a configured address belongs to another cluster, the Clerk may have picked the wrong one.
    const clusterIds = new Set(["", ...members.map(({ status }) => status?.clusterId)]);
    const foreign = (await Promise.all(seeds)).flatMap((seed) =>
      seed.status === null || clusterIds.has(seed.status.clusterId)
        ? []
        : { ...seed, id: seed.status.nodeId },
    );
    return [...members, ...foreign].sort((a, b) => a.id - b.id);
  }

  /**
   * Changes the given fields of the cluster's retention policy, and returns the policy. Requires administrator
   * permissions; `status` also reports the policy. Fails with REJECTED if a field is out of range, and in
   * C++-compatible mode.
   */
  async setRetention(change: Overrides<Retention>, options?: CallOptions): Promise<Retention> {
    checkOptions("setRetention", change, retentionNames);
    checkOptions("setRetention", options, callOptionNames);
    for (const [name, value] of Object.entries(change))
      if (value !== undefined) checkInteger(value, 1, name);
    return this.#calls.run(() => {
      if (this.#calls.leader.stub.call === undefined)
        throw new ClerkError("NOT_SUPPORTED", "this cluster has no retention policy");
      return new ChangeCall(
        KvMaintenanceMethods.SetRetention,
        { max_age_ms: change.maxAgeMs ?? 0, max_bytes: change.maxBytes ?? 0 },
        (reply) => ({ maxAgeMs: reply.max_age_ms, maxBytes: reply.max_bytes }),
        options,
      );
    });
  }

  /**
   * Revokes all leases, which releases their locks immediately, and closes the connections. Pending calls reject with
   * CLOSED. Idempotent.
   */
  async close(): Promise<void> {
    if (!this.#leases.isIdle) await this.#leases.close();
    this.#calls.close();
  }

  async #nodeStatus(node: KnownNode, timeoutMs: number, probe: boolean): Promise<NodeStatus> {
    const { id, stub } = node;
    if (this.#calls.closing.aborted)
      return { id, address: stub.address, status: null, problem: "the Clerk is closed" };
    const result = await fetchStatus(stub, timeoutMs, probe);
    const isOutside = result.reason === "wrongCluster" || result.reason === "noCluster";
    if (this.#connectForStatus === null || !isOutside) return { id, ...result };
    const outsider = this.#connectForStatus(node);
    return {
      id,
      ...(await fetchStatus(outsider, timeoutMs, probe).finally(() => outsider.close())),
    };
  }
}

/** @throws ClerkError INVALID_ARGUMENT */
export function checkStatusOptions(options: StatusOptions): void {
  checkOptions("status", options, statusOptionNames);
  checkTimeout(options.timeoutMs ?? 0);
}

function checkEventName(name: string): string {
  if (Object.hasOwn(eventNames, name)) return name;
  const names = Object.keys(eventNames).join(", ");
  throw invalidArgument(`Clerk has no event ${formatValue(name)}; its events are ${names}`);
}

function connectOverTcp(
  addresses: () => readonly ClerkNode[],
  options: ChannelOptions & RpcOptions,
  emit?: Emit,
): ServerNode {
  const connect = (): MprpcChannel => new MprpcChannel({ ...options, addresses });
  const first = connect();
  const address = (): string => formatAddress(first.host, first.port);
  const channels = new NodeChannels(first, connect, options.maxStreams);
  return new RaftServerRpcUtil(address, channels, emit && new ConnectionMonitor(first, emit));
}

/**
 * @throws ConfigError if the config file can't be read.
 * @throws ClerkError INVALID_ARGUMENT for an empty list or an invalid address.
 */
export function listNodes(nodes: ClerkNodes): readonly ClerkNode[] {
  if (!nodes) throw invalidArgument("no nodes specified");
  if (typeof nodes === "string")
    return isConfigFile(nodes)
      ? MprpcConfig.loadFile(nodes).nodes
      : nodes.split(",").map(toClerkNode);
  const list = Array.isArray(nodes) ? nodes : unwrapNodes(nodes as { readonly nodes: Addresses });
  if (list.length === 0) throw invalidArgument("empty list of node addresses");
  return list.map(toClerkNode);
}

/**
 * Returns the cluster ID from `option` or else from the config file, if any.
 * @throws ClerkError INVALID_ARGUMENT if the ID is malformed.
 */
export function getPinnedId(nodes: ClerkNodes, option?: string): string | undefined {
  const hasFile = typeof nodes === "string" && isConfigFile(nodes);
  const id = option ?? ((hasFile && MprpcConfig.loadFile(nodes).load("clusterId")) || undefined);
  if (id === undefined || (typeof id === "string" && isClusterId(id))) return id;
  throw invalidArgument(`clusterId must be 32 hexadecimal digits, not ${formatValue(id)}`);
}

function isConfigFile(nodes: string): boolean {
  return !nodes.split(",").some((address) => /:\d+\s*$/.test(address)) || existsSync(nodes);
}

function unwrapNodes(owner: { readonly nodes: Addresses }): Addresses {
  if (!Array.isArray(owner.nodes))
    throw invalidArgument(`first argument must be a list of nodes, such as ["10.0.0.1:29016"]`);
  // Check only plain objects for misplaced settings: a class instance, such as a test cluster, may have any fields.
  const names = owner.constructor.name === "Object" ? Object.keys(owner) : [];
  const setting = names.find((name) => Object.hasOwn(settingNames, name));
  if (setting === undefined) return owner.nodes as Addresses;
  throw invalidArgument(`"${setting}" belongs in the second argument of the Clerk constructor`);
}

function toClerkNode(address: ClerkNode | string): ClerkNode {
  if (typeof address !== "object" || address === null) {
    const parsed = typeof address === "string" ? parseAddress(address.trim()) : null;
    if (parsed !== null) return parsed;
    throw invalidArgument(`invalid address ${formatValue(address)}: expected HOST:PORT`);
  }
  const { host, port } = address;
  const hasHost = typeof host === "string" && host !== "";
  if (hasHost && Number.isInteger(port) && port > 0 && port < 65_536) return address;
  throw invalidArgument(`invalid address ${host}:${formatValue(port)}`);
}

function resolveClerkOptions(overrides: Overrides<ClerkOptions>): ClerkOptions {
  const options: Record<keyof ClerkOptions, number> = { ...clerkDefaults };
  for (const name of Object.keys(clerkDefaults) as (keyof ClerkOptions)[]) {
    const value = overrides[name];
    if (value === undefined) continue;
    if (typeof value !== "number" || !(value > 0)) {
      throw invalidArgument(`${name} must be greater than 0, not ${formatValue(value)}`);
    }
    options[name] = value;
  }
  return options;
}

function resolveChannelOptions(
  defaults: Partial<RpcOptions>,
  overrides: Overrides<RpcOptions> = {},
): RpcOptions {
  const named = Object.entries(overrides).filter(([, value]) => value !== undefined);
  try {
    return resolveRpcOptions({ ...defaults, ...Object.fromEntries(named) });
  } catch (error) {
    throw new ClerkError("INVALID_ARGUMENT", getErrorMessage(error), { cause: error });
  }
}
