import { maxClockDrift } from "../../../clerk/locks/leaseManager.js";
import { etcdserverpb as pb, type mvccpb } from "../../../kvserver/api/etcd/gen/messages.js";
import {
  LeaseMethods,
  LockMethods,
  WatchMethods,
} from "../../../kvserver/api/etcd/gen/services.js";
import { equalBytes } from "../../../lib/bytes.js";
import { keysPerStep } from "../../../lib/scheduler.js";
import { prefixRange } from "../../../proto/keyValue.js";
import { RpcError } from "../../../rpc/status.js";
import type { ChangeLog, LoggedChange } from "../../support/linearizability/revisions/changeLog.js";
import { checkWatcher } from "../../support/linearizability/revisions/watchers.js";
import type { SeenEntry, SeenEvent } from "../../support/linearizability/revisions/watchers.js";
import type { Prng } from "../../support/prng.js";
import { toEntry, type EtcdClient, type EtcdOperation, type EtcdTxn } from "./etcdClient.js";
import type { ServerContext } from "./simServer.js";

const { CompareTarget, CompareResult } = pb.Compare;
const allKeys = { key: Uint8Array.of(0), range_end: Uint8Array.of(0) };
/** The queue of `LockWork`'s lock. */
const lockName = ".mprpc/locks/shared";
const ttlSeconds = 2;
/** Probability that an operation writes too many keys to be applied in one step. */
const bulkChance = 0.02;
const maxPauseMs = 300;
const withPrefix = (prefix: string) => ({
  key: Buffer.from(prefix),
  range_end: Buffer.from(`${prefix}~`),
});

interface HeldLease {
  readonly id: bigint;
  /** A key that only the end of the lease deletes. */
  readonly key: string;
  /** The lease exists at least until then. */
  untilMs: number;
}

/** Runs transactions, leases, a lock and a watch through the etcd API, on the same keys as the Clerks. */
export class EtcdWork {
  readonly client: EtcdClient;
  /** The watch has reported everything up to this revision. */
  revision = 0;
  readonly #context: ServerContext;
  readonly #log: ChangeLog;
  readonly #prng: Prng;
  readonly #events: SeenEvent[] = [];
  readonly #watchesPrevious: boolean;
  #lease: HeldLease | null = null;
  #values = 0;
  #isStopped = false;

  constructor(client: EtcdClient, context: ServerContext, log: ChangeLog, prng: Prng) {
    this.client = client;
    this.#log = log;
    this.#context = context;
    this.#prng = prng;
    this.#watchesPrevious = prng.chance(0.5);
  }

  start(): void {
    const { tuning, failed } = this.#context;
    const isRunning = (): boolean => !this.#isStopped;
    const loops = [
      this.#repeat(() => this.#operate(), tuning.client.maxThinkMs, isRunning),
      this.#repeat(() => this.#operate(), tuning.client.maxThinkMs, isRunning),
      this.#repeat(() => this.#useLease(), maxPauseMs, isRunning),
      this.#repeat(() => this.#watch(), maxPauseMs),
    ];
    Promise.all(loops).catch(failed);
  }

  /** The watch continues. */
  stop(): void {
    this.#isStopped = true;
  }

  /** Fails the run if these changes end a lease within the TTL of its last grant or renewal. */
  changed(changes: readonly LoggedChange[]): void {
    const { clock, referee, failed } = this.#context;
    const lease = this.#lease;
    if (lease === null || clock.now >= lease.untilMs || !referee.clocksAreGood) return;
    if (changes.some(({ key, now }) => now === undefined && Buffer.from(lease.key).equals(key)))
      failed(new Error(`the lease of ${lease.key} expired ${lease.untilMs - clock.now} ms early`));
  }

  /** @throws HistoryError if the watch's events differ from the changes in `log`. */
  check(log: ChangeLog): void {
    const watched = { ranges: [prefixRange(Buffer.from(""))], previous: this.#watchesPrevious };
    const { missing } = checkWatcher(log, watched, this.#events);
    if (missing > 0 || this.revision < log.revision)
      throw new Error(`the watch of ${this.client.name} missed ${missing} changes`);
  }

  async #repeat(task: () => Promise<unknown>, pauseMs: number, isRunning = () => true) {
    for (await this.#pause(pauseMs); isRunning(); await this.#pause(pauseMs))
      await task().catch(ignoreRpcError);
  }

  #pause(maxMs: number): Promise<void> {
    const ms = this.#prng.between(0, maxMs);
    return new Promise((resolve) => void this.#context.clock.after(ms, resolve));
  }

  // --- KV

  #operate(): Promise<unknown> {
    const { client } = this;
    const prng = this.#prng;
    if (prng.chance(bulkChance)) return this.#writeBulk();
    return prng.pick<() => Promise<unknown>>([
      () => client.put(this.#drawKey("k"), this.#createValue()),
      () => client.get(this.#drawKey("k")),
      () => client.write(this.#drawPut(this.#drawKey("t"))),
      () => client.write({ request_delete_range: { ...this.#drawRange(), prev_kv: true } }),
      () => client.range({ ...this.#drawRange(), serializable: prng.chance(0.3) }),
      () => client.range({ ...withPrefix("many/"), count_only: true }),
      () => client.txn(this.#drawTxn(1)),
      () => client.txn(this.#drawTxn(1)),
    ])();
  }

  /** Each level writes its own key, because etcd rejects a transaction that writes a key twice. */
  #drawTxn(level: number): EtcdTxn {
    const prng = this.#prng;
    const drawBranch = (): EtcdOperation[] => [
      prng.chance(0.8)
        ? this.#drawPut(`t${level}`)
        : { request_delete_range: { key: Buffer.from(`t${level}`) } },
      ...(level < 3 && prng.chance(0.5) ? [{ request_txn: this.#drawTxn(level + 1) }] : []),
      ...(prng.chance(0.5) ? [{ request_range: this.#drawRange() }] : []),
    ];
    const version = BigInt(prng.int(1, 5));
    const compare = { target: CompareTarget.VERSION, result: CompareResult.LESS, version };
    return {
      compare: [{ ...this.#drawRange(), ...compare }],
      success: drawBranch(),
      failure: drawBranch(),
    };
  }

  /** Deletes the keys again, because the checker's cost grows with the size of the state. */
  async #writeBulk(): Promise<void> {
    const success = ["a", "b", "c"].map((group) => {
      const keys = Array.from({ length: keysPerStep / 2 - 8 }, (_, at) => `many/${group}${at}`);
      const puts = keys.map((key) => ({ request_put: { key: Buffer.from(key) } }));
      return { request_txn: { success: puts } };
    });
    const first = this.#drawPut(this.#drawKey("t"));
    await this.client.txn({ success: [first, ...success] }).catch(ignoreRpcError);
    const prev_kv = this.#prng.chance(0.5);
    await this.client.write({ request_delete_range: { ...withPrefix("many/"), prev_kv } });
  }

  #drawPut(key: string): EtcdOperation {
    const lease = this.#prng.chance(0.2) ? (this.#lease?.id ?? 0n) : 0n;
    const value = Buffer.from(this.#createValue());
    return {
      request_put: { key: Buffer.from(key), value, lease, prev_kv: this.#prng.chance(0.5) },
    };
  }

  #drawRange(): { key: Uint8Array; range_end?: Uint8Array } {
    return this.#prng.chance(0.5) ? withPrefix("t") : { key: Buffer.from(this.#drawKey("t")) };
  }

  #drawKey(prefix: string): string {
    return `${prefix}${this.#prng.int(1, this.#context.tuning.client.keys)}`;
  }

  /** Unique. `ForwardedWrites` recognizes a write by it. */
  #createValue(): string {
    return `${this.client.name}.${++this.#values};`;
  }

  // --- leases and the lock

  /** Grants a lease, renews it for a while, and then revokes or abandons it. */
  async #useLease(): Promise<void> {
    const { client } = this;
    const { clock, tuning, referee, failed } = this.#context;
    const ID = BigInt(this.#prng.int(1, 2 ** 31)) * 2n ** 24n + BigInt(++this.#values);
    const lease = { id: ID, key: `own/${this.#createValue()}`, untilMs: 0 };
    const extend = async (send: () => Promise<{ TTL?: bigint | null }>): Promise<void> => {
      const sentMs = clock.now;
      const { TTL } = await send();
      if (TTL === 0n && clock.now < lease.untilMs && referee.clocksAreGood)
        failed(new Error(`the lease of ${lease.key} was reported as expired within its TTL`));
      lease.untilMs = Math.max(lease.untilMs, sentMs + (Number(TTL) * 1000) / (1 + maxClockDrift));
    };
    await extend(() => client.call(LeaseMethods.LeaseGrant, { ID, TTL: BigInt(ttlSeconds) }));
    this.#lease = lease;
    await client.write({ request_put: { key: Buffer.from(lease.key), lease: ID } });
    const renew = () => extend(() => client.call(LeaseMethods.LeaseKeepAlive, { ID }));
    let renewals = this.#prng.int(0, 6);
    await Promise.all([
      this.#repeat(renew, 2 * maxPauseMs, () => renewals-- > 0 && !this.#isStopped),
      tuning.client.locks && this.#useLock(lease).catch(ignoreRpcError),
    ]);
    if (this.#prng.chance(0.3)) return this.#pause(2 * ttlSeconds * 1000);
    lease.untilMs = 0;
    await client.call(LeaseMethods.LeaseRevoke, { ID });
  }

  async #useLock(lease: HeldLease): Promise<void> {
    const { client } = this;
    const { clock, referee, failed } = this.#context;
    const key = Buffer.from(`${lockName}/${lease.id.toString(16)}`);
    // Like etcd's client, retry with the same lease while earlier calls may still be running.
    for (let response; response === undefined; await this.#pause(10)) {
      if (this.#isStopped || clock.now >= lease.untilMs) return;
      client.expectWrite({ success: [{ request_put: { key, lease: lease.id } }] });
      const request = { name: Buffer.from(lockName), lease: lease.id };
      response = await client.call(LockMethods.Lock, request).catch(ignoreRpcError);
    }
    const [held] = (await client.range({ key })).kvs;
    if (clock.now >= lease.untilMs) return;
    if (held === undefined) {
      if (!referee.clocksAreGood) return;
      return failed(new Error(`${client.name} lost the lock while its lease was valid`));
    }
    const { create_revision } = held;
    const token = Number(create_revision);
    let isReleased = false;
    const problem = referee.acquired(token, () => !isReleased && clock.now < lease.untilMs);
    if (problem !== null) failed(new Error(problem));
    for (let writes = this.#prng.int(0, 3); writes > 0; writes--) {
      const compare = [{ key, target: CompareTarget.CREATE, create_revision }];
      const success = [
        { request_put: { key: Buffer.from("fenced"), value: Buffer.from(`${token}`) } },
      ];
      const response = await client.txn({ compare, success }).catch(ignoreRpcError);
      if (response?.succeeded)
        referee.writes.push({ token, revision: Number(response.header!.revision) });
      await this.#pause(maxPauseMs);
    }
    isReleased = true;
    await client.call(LockMethods.Unlock, { key });
  }

  // --- the watch

  /** Resumes after the last revision. Reads all keys first if there is none, or if it has been compacted. */
  async #watch(): Promise<void> {
    if (this.revision === 0) {
      const { header, kvs } = await this.client.range(allKeys);
      this.revision = Number(header!.revision);
      this.#events.push({ type: "reset", revision: this.revision, entries: kvs.map(toSeenEntry) });
    }
    const start = this.revision + 1;
    const create_request = {
      ...allKeys,
      start_revision: BigInt(start),
      prev_kv: this.#watchesPrevious,
      progress_notify: true,
    };
    await this.client.stream(WatchMethods.Watch, { create_request }, (response) => {
      const { header, events, created, canceled, compact_revision } = response;
      for (const { kv, prev_kv } of events) {
        const entry = toSeenEntry(kv!);
        let previous = prev_kv ? toSeenEntry(prev_kv) : undefined;
        // Like etcd, a watch that starts at the compacted revision omits the values that this revision replaced.
        if (this.#watchesPrevious && entry.revision === start && start <= this.#log.floor)
          previous ??= this.#findReplaced(entry);
        this.#events.push({ type: entry.version === 0 ? "delete" : "put", ...entry, previous });
        this.revision = entry.revision;
      }
      if (compact_revision > 0n) this.revision = 0;
      else if (events.length === 0 && !created && !canceled)
        this.revision = Number(header!.revision);
      return canceled;
    });
  }

  #findReplaced({ revision, keyBytes }: SeenEntry): SeenEntry | undefined {
    const { before } =
      this.#log.changesOf(revision).find(({ key }) => equalBytes(key, keyBytes)) ?? {};
    return before && { ...before, keyBytes, revision: before.modRevision };
  }
}

function toSeenEntry(kv: mvccpb.KeyValue.$Properties): SeenEntry {
  const { key, value, modRevision, createRevision, version } = toEntry(kv);
  return { keyBytes: key, value, revision: modRevision, createRevision, version };
}

function ignoreRpcError(error: unknown): undefined {
  if (!(error instanceof RpcError)) throw error;
}
