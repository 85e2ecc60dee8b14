import { realEnvironment, type RaftEnvironment } from "../lib/environment.js";
import { silentLogger, type Logger } from "../lib/logger.js";
import { ApplyChan } from "../raft/applyChan.js";
import type { LogEntry, SoftState } from "../raft/core/types.js";
import type { Persister } from "../raft/persister/persister.js";
import { nativeVersion } from "../raft/core/clusterVersions.js";
import type { Raft } from "../raft/raft.js";
import type { RpcService } from "../rpc/api/service.js";
import { AccessControl } from "./requests/accessControl.js";
import { AccessService } from "./api/native/accessService.js";
import { Audit } from "../cluster/auth/audit.js";
import { resolveCredential } from "./state/users/clients.js";
import { Passwords } from "./requests/passwords.js";
import { unrestrictedUser } from "./state/users/users.js";
import { decodeBoostOp, isBoostOp } from "./state/cpp/boostOp.js";
import { toTxn } from "./requests/mixedCluster.js";
import { ClusterService } from "../cluster/members/clusterService.js";
import { accessKind, decodeWrite, getWriteCredential, writeKind } from "./state/log/entries.js";
import { resolveKvOptions, type KvOptions } from "./options.js";
import { AppliedState } from "../cluster/replica/appliedState.js";
import { BusyKeys } from "./requests/busyKeys.js";
import { DataLimit } from "./requests/dataLimit.js";
import { LeaseExpiry } from "./requests/expiry.js";
import { ForwardingService } from "../cluster/replica/forwarding.js";
import { KeepAlives } from "./requests/keepAlives.js";
import { KeyValueService } from "./api/native/keyValueService.js";
import { KvServerRpcService } from "./api/cpp/kvServerRpcService.js";
import { LinearizableReads } from "../cluster/replica/linearizableReads.js";
import { MaintenanceService } from "../cluster/admin/maintenanceService.js";
import { LogClock } from "../cluster/replica/logClock.js";
import { PendingRequests } from "../cluster/replica/pendingRequests.js";
import { Proposals } from "../cluster/replica/proposals.js";
import { Redirects } from "../cluster/replica/redirects.js";
import { ReplicatedStore } from "./requests/replicatedStore.js";
import type { LoadReport, PortSecurity, ServiceParts } from "./requests/serviceParts.js";
import { StateChecks } from "../cluster/replica/stateChecks.js";
import type { KvStateMachine } from "./state/stateMachine.js";
import type { Store } from "./store.js";
import { WatchHub } from "./watch/watchHub.js";

export interface KvServerConfig {
  /** KvServer installs its own `onSoftState` handler on this instance. */
  readonly raft: Raft;
  /** Must be the instance that is passed to `raft.init`. */
  readonly persister: Persister;
  readonly options?: Partial<KvOptions>;
  readonly environment?: RaftEnvironment;
  readonly log?: Logger;
  /** The software version reported by Status. */
  readonly version?: string;
  /** Audit log for user changes, denied requests and failed logins. */
  readonly audit?: Logger;
  /** Returns the port's TLS state, for Status. */
  readonly security?: () => PortSecurity;
  /** Returns why the node does not belong to a cluster yet, for Status. */
  readonly waitingFor?: () => string;
}

const unprotected = { certificateExpiresAtMs: 0, caExpiresAtMs: 0, insecure: true };

/**
 * One node's key-value server: the replicated state machine and the client-facing services.
 *
 *     Write, PutAppend -> Store.txn -> Raft.start on the leader -> applyChan -> KvStateMachine -> waitApplyCh -> reply
 *     Read, Get        -> Store.range -> Raft.readIndex -> wait until applied -> KvStateMachine -> reply
 *
 * The caller starts and stops Raft:
 *
 *     const server = new KvServer({ raft, persister });
 *     for (const service of server.services) provider.notifyService(service);
 *     raft.init(peers, me, persister, server.applyChan);
 *     ...
 *     await raft.stop();
 *     await server.stop();
 */
export class KvServer {
  readonly options: KvOptions;
  readonly applyChan: ApplyChan;
  /** All services of the node's main port. Register them with one provider. */
  readonly services: readonly RpcService[];
  readonly kvServerRpc: KvServerRpcService;
  readonly keyValue: KeyValueService;
  readonly cluster: ClusterService;
  readonly maintenance: MaintenanceService;
  readonly forwarding: ForwardingService;
  /** The interface for all front ends. */
  readonly store: Store;
  /** Permission checks, shared with the node's other services. */
  readonly access: AccessControl;
  /** Lets the node's other services wait until the local state is up to date. */
  readonly reads: LinearizableReads;
  /** Watch streams never complete on their own, so stop them first during shutdown. */
  readonly watches: WatchHub;
  readonly dataLimit: DataLimit;
  readonly busyKeys: BusyKeys;
  /** Called if a command could not be applied. No requests are served afterwards. */
  onFailure: (error: Error) => void = () => {};
  /** Returns recent load metrics for Status, or null if load is not being measured. */
  load: () => LoadReport | null = () => null;
  readonly #raft: Raft;
  readonly #environment: RaftEnvironment;
  readonly #requests: PendingRequests;
  readonly #proposals: Proposals;
  readonly #clock: LogClock;
  readonly #redirects: Redirects;
  readonly #state: AppliedState;
  readonly #expiry: LeaseExpiry;
  readonly #checks: StateChecks;
  readonly #audit: Audit;
  readonly #applying: Promise<void>;

  constructor(config: KvServerConfig) {
    const { raft, persister, environment = realEnvironment, log = silentLogger } = config;
    const options = resolveKvOptions(config.options ?? {});
    this.options = options;
    this.#raft = raft;
    this.#environment = environment;
    const clock = new LogClock(() => environment.now());
    const redirects = new Redirects(raft, environment);
    const space = () => persister.space;
    const requests = new PendingRequests(environment, options.requestTimeoutMs);
    const proposals: Proposals = new Proposals({
      raft,
      persister,
      environment,
      clock,
      redirects,
      requests,
      getLastApplied: () => state.lastApplied,
      checkQuota: (command) => this.#checkQuota(command),
    });
    const state = new AppliedState({
      raft,
      options,
      log,
      environment,
      proposals,
      space,
      clock,
      onProgress: () => this.#applied(),
    });
    this.#requests = requests;
    this.#proposals = proposals;
    this.#clock = clock;
    this.#redirects = redirects;
    this.#state = state;
    this.dataLimit = new DataLimit(options.maxDataBytes, () => raft.status().lastLogIndex);
    this.busyKeys = new BusyKeys(environment);
    this.#expiry = new LeaseExpiry({ raft, environment, clock, state });
    const everyMs = options.stateCheckMs;
    this.#checks = new StateChecks({ raft, environment, clock, state, log, everyMs });
    state.onCheck = (...check) => this.#checks.applied(...check);
    const reads = new LinearizableReads(raft, state, () => environment.now());
    this.reads = reads;
    this.watches = new WatchHub({ raft, environment, options, state, reads });
    const audit = new Audit(config.audit ?? log, environment);
    this.#audit = audit;
    const passwords = new Passwords(environment);
    const { watches } = this;
    this.access = new AccessControl({
      raft,
      options,
      environment,
      state,
      usersLoggedAt: findLastAccessIndex(persister.recovered.entries),
      isCatchingUp:
        persister.recovered.hardState.joining === true && raft.knownVersion >= nativeVersion,
      watches,
      passwords,
      audit,
    });
    const parts: ServiceParts = {
      raft,
      persister,
      options,
      environment,
      state,
      clock,
      dataLimit: this.dataLimit,
      redirects,
      proposals,
      requests,
      reads,
      access: this.access,
      checks: this.#checks,
      security: config.security ?? (() => unprotected),
      waitingFor: config.waitingFor ?? (() => ""),
      busyKeys: this.busyKeys,
      load: () => this.load(),
      backups: () => this.maintenance,
    };
    const forwarding = new ForwardingService({
      raft,
      proposals,
      getServices: () => this.services,
      holdsSession: (name) => this.kvServerRpc.sessions.holds(name),
    });
    const keepAlives = new KeepAlives(parts);
    const store = new ReplicatedStore({ ...parts, keepAlives, watches, forwarding });
    this.store = store;
    this.forwarding = forwarding;
    this.kvServerRpc = new KvServerRpcService(parts, store);
    this.keyValue = new KeyValueService(parts, store);
    this.cluster = new ClusterService({ ...parts, audit });
    this.maintenance = new MaintenanceService({ ...parts, audit, version: config.version ?? "" });
    this.services = [
      this.kvServerRpc,
      this.keyValue,
      new AccessService({ ...parts, passwords, audit }),
      this.cluster,
      this.maintenance,
      forwarding,
    ];
    raft.onSoftState = (soft) => this.#roleChanged(soft);
    this.applyChan = new ApplyChan(raft.options);
    this.#applying = this.applyChan
      .consume((batch) => state.apply(batch))
      .catch((error: unknown) => this.onFailure(error as Error));
  }

  /** Called after each command and each installed snapshot, with its index. */
  set onApplied(listener: (index: number, machine: KvStateMachine) => void) {
    this.#state.onApplied = listener;
  }

  /** Builds this node's status report. */
  get status(): MaintenanceService["status"] {
    return this.maintenance.status;
  }

  get machine(): KvStateMachine {
    return this.#state.machine;
  }

  /** Index of the last entry applied to `machine`, or 0 while a snapshot is being installed. */
  get lastApplied(): number {
    return this.#state.lastApplied;
  }

  /** Fails in-flight requests. Stop Raft first. */
  async stop(): Promise<void> {
    this.applyChan.close();
    await this.#applying;
    this.#expiry.stop();
    this.#checks.stop();
    this.watches.stop();
    this.#requests.stop();
    this.#redirects.release();
    this.#audit.flush();
  }

  #checkQuota(command: Uint8Array): string | null {
    const state = this.#state;
    if (this.dataLimit.hasCapacity(state)) return null;
    if (command[0] === writeKind) {
      const { read } = resolveCredential(getWriteCredential(command), state.machine.users);
      return this.dataLimit.checkWrite(state, decodeWrite(command), read);
    }
    if (!isBoostOp(command)) return null;
    return this.dataLimit.checkWrite(state, toTxn(decodeBoostOp(command)), unrestrictedUser.read);
  }

  #roleChanged({ role }: SoftState): void {
    const isLeader = role === "leader";
    this.#redirects.roleChanged(isLeader);
    this.#clock.roleChanged(isLeader);
    this.#expiry.roleChanged(isLeader);
    this.#checks.roleChanged(isLeader);
    this.#proposals.roleChanged();
    this.forwarding.leaderChanged();
  }

  #applied(): void {
    const { lastApplied } = this.#state;
    if (this.#raft.putTimes.waitsFor(lastApplied))
      this.#raft.putTimes.applied(this.#environment.now());
    this.#expiry.applied();
    // Update permissions first, because revoking one may cancel watches.
    this.access.applied();
    this.watches.applied();
  }
}

/** Returns the index of the last entry that changes users or roles, or 0. */
function findLastAccessIndex(entries: readonly LogEntry[]): number {
  const last = entries.findLast(
    ({ command, type }) => type === undefined && command[0] === accessKind,
  );
  return last?.index ?? 0;
}
