import { realEnvironment, type RaftEnvironment } from "../lib/environment.js";
import { silentLogger, type Logger } from "../lib/logger.js";
import { ApplyChan } from "../raft/applyChan.js";
import type { ApplyMsg } from "../raft/applyMsg.js";
import type { LogEntry, SoftState } from "../raft/core/types.js";
import type { Persister } from "../raft/persister/persister.js";
import type { Raft } from "../raft/raft.js";
import { AccessControl } from "./access/accessControl.js";
import { AccessService, type AccessServiceConfig } from "./access/accessService.js";
import { Audit } from "./access/audit.js";
import { Passwords } from "./access/passwords.js";
import { ClusterService } from "./members/clusterService.js";
import { accessKind } from "./op/entries.js";
import { resolveKvOptions, type KvOptions } from "./options.js";
import { AppliedState } from "./service/appliedState.js";
import { BusyKeys } from "./service/busyKeys.js";
import { DataLimit } from "./service/dataLimit.js";
import { LeaseExpiry } from "./service/expiry.js";
import { KeepAlives } from "./service/keepAlives.js";
import { KeyValueService } from "./service/keyValueService.js";
import { KvServerRpcService } from "./service/kvServerRpcService.js";
import { LinearizableReads } from "./service/linearizableReads.js";
import { MaintenanceService } from "./service/maintenanceService.js";
import { LogClock } from "./service/logClock.js";
import { NewLeader } from "./service/newLeader.js";
import { Proposals } from "./service/proposals.js";
import { Redirects } from "./service/redirects.js";
import type { LoadReport, PortSecurity, ServiceParts } from "./service/serviceParts.js";
import { SlicedReads } from "./service/slicedReads.js";
import { StateChecks } from "./service/stateChecks.js";
import { WaitApplyCh } from "./service/waitApplyCh.js";
import type { PackedOutcome } from "./state/packedOutcome.js";
import type { KvStateMachine } from "./state/stateMachine.js";
import { WatchHub } from "./watch/watchHub.js";

export interface KvServerConfig {
  /** The KvServer sets its `onSoftState`. */
  readonly raft: Raft;
  /** The same that `raft.init` gets. */
  readonly persister: Persister;
  readonly options?: Partial<KvOptions>;
  readonly environment?: RaftEnvironment;
  readonly log?: Logger;
  /** Shown by Status. */
  readonly version?: string;
  /** Gets a line for each change of users, each refused request and each failed login. */
  readonly audit?: Logger;
  /** How the node's port is protected, for Status. */
  readonly security?: () => PortSecurity;
}

const unprotected = { certificateExpiresAtMs: 0, caExpiresAtMs: 0, insecure: true };

/**
 * The key-value store of one node: the state that the log has brought it to, and the services for clients.
 *
 *     Write, PutAppend -> Raft.start -> log -> applyChan -> KvStateMachine -> waitApplyCh[index] -> reply
 *     Read, Get        -> Raft.readIndex -> applied that far? -> KvStateMachine -> reply
 *
 * The owner starts and stops Raft:
 *
 *     const server = new KvServer({ raft, persister });
 *     for (const service of server.services) provider.notifyService(service);
 *     raft.init(peers, me, persister, server.applyChan);
 *     ...
 *     await raft.stop();
 *     await server.stop();
 */
export class KvServer {
  readonly applyChan: ApplyChan;
  /** `kvServerRpc`, `KeyValue`, `Access`, `Cluster` and `Maintenance`, for one provider. */
  readonly services: readonly [
    KvServerRpcService,
    KeyValueService,
    AccessService,
    ClusterService,
    MaintenanceService,
  ];
  /** Answers what clients may do, also for other services of the node. */
  readonly access: AccessControl;
  /** Tells other services of the node when its state is up to date. */
  readonly reads: LinearizableReads;
  /** A node that stops must stop its watches first: they never end by themselves. */
  readonly watches: WatchHub;
  readonly dataLimit: DataLimit;
  readonly busyKeys: BusyKeys;
  /** Called when a command could not be applied; no request is answered after it. */
  onFailure: (error: Error) => void = () => {};
  /** What the node has done in the last seconds, for Status. Null when nobody measures it. */
  load: () => LoadReport | null = () => null;
  readonly #raft: Raft;
  readonly #environment: RaftEnvironment;
  readonly #waitApplyCh = new WaitApplyCh<PackedOutcome>();
  readonly #clock: LogClock;
  readonly #redirects: Redirects;
  readonly #state: AppliedState;
  readonly #newLeader: NewLeader;
  readonly #expiry: LeaseExpiry;
  readonly #checks: StateChecks;
  readonly #applying: Promise<void>;

  constructor(config: KvServerConfig) {
    const { raft, persister, environment = realEnvironment, log = silentLogger } = config;
    const options = resolveKvOptions(config.options ?? {});
    this.#raft = raft;
    this.#environment = environment;
    const waitApplyCh = this.#waitApplyCh;
    const clock = new LogClock(() => environment.now());
    const redirects = new Redirects(raft, environment);
    const space = () => persister.space;
    const state = new AppliedState({ raft, options, log, waitApplyCh, space, clock });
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
    this.watches = new WatchHub({ raft, environment, state, reads });
    this.#newLeader = new NewLeader(raft, state);
    const audit = new Audit(config.audit ?? log, () => environment.now());
    const passwords = new Passwords(environment);
    const { watches } = this;
    this.access = new AccessControl({
      raft,
      options,
      environment,
      state,
      usersLoggedAt: lastAccessIn(persister.recovered.entries),
      watches,
      passwords,
      audit,
    });
    this.services = this.#servicesOf(
      {
        raft,
        persister,
        options,
        environment,
        state,
        clock,
        dataLimit: this.dataLimit,
        redirects,
        proposals: new Proposals({ raft, persister, redirects, waitApplyCh }),
        reads,
        access: this.access,
        newLeader: this.#newLeader,
        checks: this.#checks,
        security: config.security ?? (() => unprotected),
        busyKeys: this.busyKeys,
        load: () => this.load(),
        backups: () => this.services[4],
      },
      { passwords, audit },
      config.version ?? "",
    );
    raft.onSoftState = (soft) => this.#roleChanged(soft);
    this.applyChan = new ApplyChan(raft.options);
    this.#applying = this.applyChan
      .consume((batch) => this.#apply(batch))
      .catch((error: unknown) => this.onFailure(error as Error));
  }

  /** Called after each command and each installed snapshot, with its index. */
  set onApplied(listener: (index: number, machine: KvStateMachine) => void) {
    this.#state.onApplied = listener;
  }

  /** All that this node says about itself. */
  get status(): KvServerRpcService["status"] {
    return this.services[0].status;
  }

  /** Whether this node leads, and has applied all changes of users that earlier leaders have logged. */
  get leadsWithUsers(): boolean {
    const { isLeader, term } = this.#raft.getState();
    return isLeader && this.#newLeader.isReady(term);
  }

  /** How long a shared lease will live without another renewal; null if another node leads. */
  leaseLeftMs(lease: number): number | null {
    return this.#expiry.leftMs(lease);
  }

  get machine(): KvStateMachine {
    return this.#state.machine;
  }

  /** The last log entry in `machine`; 0 while a snapshot is being installed. */
  get lastApplied(): number {
    return this.#state.lastApplied;
  }

  /** Answers the requests in progress as after a loss of leadership. Stop Raft first. */
  async stop(): Promise<void> {
    const [plain] = this.services;
    this.applyChan.close();
    await this.#applying;
    this.#expiry.stop();
    this.#checks.stop();
    this.watches.stop();
    this.#waitApplyCh.loseAll();
    plain.leadershipLost();
    this.#newLeader.release();
    this.#redirects.release();
    plain.stop();
  }

  #servicesOf(
    parts: ServiceParts,
    forAccess: Pick<AccessServiceConfig, "passwords" | "audit">,
    version: string,
  ): KvServer["services"] {
    const { raft, environment, state } = parts;
    const plain = new KvServerRpcService(parts, version);
    const keyValue = new KeyValueService({
      ...parts,
      slicedReads: new SlicedReads(environment),
      keepAlives: new KeepAlives({ raft, environment, expiry: this.#expiry, state }),
      watches: this.watches,
      writeOp: (op, write) => plain.write(op, write),
    });
    const access = new AccessService({ ...parts, ...forAccess });
    const { audit } = forAccess;
    const cluster = new ClusterService({ ...parts, audit });
    return [plain, keyValue, access, cluster, new MaintenanceService({ ...parts, audit })];
  }

  #roleChanged({ role }: SoftState): void {
    const leads = role === "leader";
    this.#redirects.roleChanged(leads);
    if (leads) this.#clock.lead(this.#state.machine.logTimeMs);
    else {
      this.#clock.follow();
      this.#waitApplyCh.loseAll();
      this.services[0].leadershipLost();
    }
    this.#expiry.roleChanged(leads);
    this.#checks.roleChanged(leads);
    if (!leads) this.#newLeader.release();
  }

  #apply(batch: readonly ApplyMsg[]): void | Promise<void> {
    const installing = this.#state.apply(batch);
    if (installing !== undefined) return installing.then(() => this.#applied());
    this.#applied();
  }

  #applied(): void {
    const { lastApplied } = this.#state;
    if (this.#raft.putTimes.waitsFor(lastApplied))
      this.#raft.putTimes.applied(this.#environment.now());
    this.#expiry.applied();
    // Before the watches, which may have to end.
    this.access.applied();
    this.watches.applied();
    this.#newLeader.applied();
    this.services[0].applied();
  }
}

/** The index of the last entry that changes users, or 0. */
function lastAccessIn(entries: readonly LogEntry[]): number {
  const last = entries.findLast(
    ({ command, type }) => type === undefined && command[0] === accessKind,
  );
  return last?.index ?? 0;
}
