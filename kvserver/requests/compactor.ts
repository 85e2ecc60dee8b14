import type { ReplicaParts } from "../../cluster/replica/replicaParts.js";
import { RequestError, toPromise } from "../../cluster/requestError.js";
import { MiB } from "../../lib/bytes.js";
import type { Timer } from "../../lib/environment.js";
import { keysPerStep } from "../../lib/scheduler.js";
import { KvMaintenanceMethods } from "../../proto/index.js";
import { defaultHistoryMs, probeTimeoutMs, unlimitedHistoryMs } from "../../proto/limits.js";
import { MprpcController } from "../../rpc/mprpcController.js";
import type { KvOptions } from "../options.js";
import type { KvStateMachine } from "../state/kvStateMachine.js";
import { encodeHistoryEntry, type Retention } from "../state/log/entries.js";
import { RevisionTimes, type RevisionAge } from "./revisionTimes.js";
import type { StorageQuota } from "./storageQuota.js";

export type RetentionPolicy = Pick<Retention, "maxAgeMs" | "maxBytes">;

export interface CompactorConfig extends Pick<
  ReplicaParts<KvStateMachine>,
  "raft" | "environment" | "state" | "clock" | "requests" | "proposals"
> {
  readonly options: KvOptions;
  readonly storageQuota: Pick<StorageQuota, "maxBytes">;
}

/** The age and the size limit may deviate from the policy by this fraction, so that few entries are needed. */
const tolerance = 1 / 8;
/** A full store still retains this much history, so that watches and paginated reads keep working. */
const minHistoryBytes = 4 * MiB;
const minOldHistoryBytes = 64 * MiB;
const freedPerTick = 4 * keysPerStep;

/**
 * Enforces the history's retention policy. The leader logs a History entry when revisions have expired, and when the
 * size limit must change. The state machine enforces that limit with every write: a compaction that the leader proposed
 * would queue behind the writes in flight, and a write of a few bytes can add megabytes to the history.
 *
 * Every node notes when it reached which revision. It counts the revisions in a snapshot as written when the snapshot
 * was taken, so a restart can delay their expiry, but never advance it.
 *
 * Until an administrator chooses an age, the age limit is extended, which leaves time to undo a mistake. The
 * extension is never logged, so it can't be mistaken for a choice, and a leader of an older release ignores it.
 *
 * A node that serves etcd clients has no default age limit. Unless an administrator has chosen a limit, the leader logs
 * that as the policy, so it also holds while that node is down.
 *
 * With an extended or no age limit, a modest write rate would fill the default size limit, so `maxOldBytes` applies
 * until an administrator chooses a size.
 */
export class Compactor {
  readonly #config: CompactorConfig;
  readonly #times = new RevisionTimes();
  /** The leader decides nothing until it has applied its last History entry, which may change the policy. */
  #proposed = { term: 0, index: 0 };
  #cancelFreeing: Timer | null = null;
  #defaultMaxAgeMs: number;
  #isAskingLeader = false;

  constructor(config: CompactorConfig) {
    this.#config = config;
    this.#defaultMaxAgeMs = config.options.defaultHistoryMs;
  }

  get policy(): RetentionPolicy {
    const { state, options } = this.#config;
    const { maxAgeMs, maxBytes } = state.machine.retention;
    const extendedMs = this.#isExtended ? options.extendedHistoryMs : 0;
    return {
      maxAgeMs: maxAgeMs || Math.max(this.#defaultMaxAgeMs, extendedMs),
      maxBytes: maxBytes || options.defaultHistoryBytes,
    };
  }

  /** The size limit for the revisions that are older than `defaultHistoryMs`, or null if the age limit is fixed. */
  get maxOldBytes(): number | null {
    const { retention, dataBytes } = this.#config.state.machine;
    const { maxAgeMs, maxBytes } = this.policy;
    const isOpenEnded = this.#isExtended || maxAgeMs === unlimitedHistoryMs;
    if (!isOpenEnded) return null;
    if (retention.maxBytes > 0) return maxBytes;
    return Math.min(Math.max(minOldHistoryBytes, dataBytes), maxBytes);
  }

  /** A lower bound on how far back the history reaches, in log time. */
  get ageMs(): number {
    return this.getAge(this.#config.state.machine.data.floor).minMs;
  }

  /** Also works for a revision that has been compacted. */
  getAge(revision: number): RevisionAge {
    return this.#times.getAge(revision, this.#nowMs);
  }

  /** Returns the size limit for a policy: the history gets only the part of the quota that the data leaves. */
  getLimit(maxBytes = this.policy.maxBytes): number {
    const { state, storageQuota } = this.#config;
    const freeBytes = storageQuota.maxBytes - state.machine.dataBytes;
    return Math.min(maxBytes, Math.max(freeBytes, minHistoryBytes));
  }

  /** @throws RequestError if the log can't hold History entries yet, because C++ nodes could not apply them. */
  assertHasPolicy(): void {
    if (!this.#config.state.machine.hasNativeVersion)
      throw RequestError.of(
        "unsupported",
        "the history has no retention policy in C++-compatible mode",
      );
  }

  /** Changes the nonzero fields of the policy. Resolves once this node, which must be the leader, has applied that. */
  async setPolicy(change: RetentionPolicy, controller: MprpcController): Promise<void> {
    const { raft, requests, proposals } = this.#config;
    const limitBytes = change.maxBytes > 0 ? this.getLimit(change.maxBytes) : 0;
    const command = encodeHistoryEntry(0, { ...change, limitBytes });
    await toPromise<null>((done) => {
      const request = requests.add(controller, done);
      const applied = (): void => request.finish(null);
      proposals.propose({ request, command, leaderOnly: true, output: null, applied });
      this.#proposed = { term: raft.term, index: raft.status().lastLogIndex };
    });
  }

  /** Called on the leader, for a member that serves etcd clients. */
  liftDefaultAgeLimit(): void {
    this.#defaultMaxAgeMs = unlimitedHistoryMs;
  }

  /** Called periodically on every node, once it has loaded its state. */
  check(): void {
    const { raft, state } = this.#config;
    this.#times.record(state.machine.data.revision, this.#nowMs);
    if (this.#cancelFreeing === null) this.#free();
    const { isLeader, term } = raft.getState();
    const isWaiting = this.#proposed.term === term && this.#proposed.index > state.lastApplied;
    if (state.lastTerm !== term || !state.machine.hasNativeVersion || isWaiting) return;
    if (isLeader) this.#proposeIfDue();
    else if (this.#mustLiftAgeLimit && !this.#isAskingLeader) this.#askLeader();
  }

  stop(): void {
    this.#cancelFreeing?.();
  }

  /** The log clock lags behind the state while a batch of entries is being applied. */
  get #nowMs(): number {
    const { clock, state } = this.#config;
    return Math.max(clock.estimateMs, state.machine.logTimeMs);
  }

  /** The extension yields once the store's address space is nearly full, where history would keep writes rejected. */
  get #isExtended(): boolean {
    const { retention, data } = this.#config.state.machine;
    return retention.maxAgeMs === 0 && !data.isNearlyFull;
  }

  get #mustLiftAgeLimit(): boolean {
    const { maxAgeMs } = this.#config.state.machine.retention;
    return maxAgeMs === 0 && this.#defaultMaxAgeMs === unlimitedHistoryMs;
  }

  /** If the call fails, the next check retries it. */
  #askLeader(): void {
    const { raft } = this.#config;
    const channel = raft.channelTo(raft.leaderId);
    this.#isAskingLeader = Boolean(channel);
    const controller = new MprpcController({ timeoutMs: probeTimeoutMs });
    channel?.callMethod(KvMaintenanceMethods.KeepHistory, controller, {}, () => {
      this.#isAskingLeader = false;
    });
  }

  /** If Raft rejects the entry, the next check retries it. */
  #proposeIfDue(): void {
    const { raft, clock } = this.#config;
    const revision = this.#findExpired() || this.#findExcess();
    const limitBytes = this.#findNewLimit();
    const maxAgeMs = this.#mustLiftAgeLimit ? unlimitedHistoryMs : 0;
    if (revision === 0 && limitBytes === 0 && maxAgeMs === 0) return;
    const entry = encodeHistoryEntry(clock.timeMs, { revision, maxAgeMs, limitBytes });
    const { index } = raft.start(entry, true);
    this.#proposed = { term: raft.term, index };
  }

  /** Returns the revision to compact at, or 0. Every revision that was current within the last `maxAgeMs` remains. */
  #findExpired(): number {
    const { floor } = this.#config.state.machine.data;
    const { maxAgeMs } = this.policy;
    const cutoffMs = this.#nowMs - maxAgeMs;
    const { marks } = this.#times;
    const oldest = marks.find(({ revision }) => revision > floor);
    if (oldest === undefined || oldest.timeMs > cutoffMs - maxAgeMs * tolerance) return 0;
    return marks.findLast(({ timeMs }) => timeMs <= cutoffMs)!.revision;
  }

  /** Returns the revision to compact at so that the old revisions fit into `maxOldBytes`, or 0. */
  #findExcess(): number {
    const { data, retention } = this.#config.state.machine;
    const { maxOldBytes } = this;
    if (retention.maxBytes > 0 || maxOldBytes === null || data.historyBytes <= maxOldBytes)
      return 0;
    const recentSinceMs = this.#nowMs - defaultHistoryMs;
    const lastOld = this.#times.marks.findLast(({ timeMs }) => timeMs <= recentSinceMs);
    return lastOld === undefined ? 0 : data.findFloor(lastOld.revision, maxOldBytes);
  }

  /**
   * Returns the size limit to log, or 0. Raising the limit can wait until the history has grown. Lowering it
   * substantially can't, because a single batch of writes may exceed the new limit.
   */
  #findNewLimit(): number {
    const { maxHistoryBytes, historyBytes } = this.#config.state.machine.data;
    const limitBytes = this.getLimit();
    const margin = Math.min(limitBytes, maxHistoryBytes) * tolerance;
    const differs = Math.abs(limitBytes - maxHistoryBytes) > margin;
    return differs && (historyBytes > margin || limitBytes < maxHistoryBytes / 2) ? limitBytes : 0;
  }

  /**
   * Frees compacted versions, which otherwise only writes do. Frees nothing while an entry is partly applied, because
   * that entry may hold views of the store's memory.
   */
  #free(): void {
    const { state, environment } = this.#config;
    const hasMore = !state.isApplying && state.machine.data.freeCompacted(freedPerTick);
    this.#cancelFreeing = hasMore ? environment.setTimer(0, () => this.#free()) : null;
  }
}
