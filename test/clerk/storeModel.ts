import { equalBytes, noBytes } from "../../lib/bytes.js";
import {
  endOfKeys,
  OperationKind,
  Outcome,
  promisedMs,
  type Compare,
  type KvEntry,
  type KeepAliveReply,
  type KvOperation,
  type KvReply,
  type RangeRead,
  type ReadRequest,
  type Result,
  type WriteRequest,
} from "../../proto/keyValue.js";
import { LeaseTable } from "../../kvserver/state/leases.js";
import type { Version } from "../../kvserver/store/versionedStore.js";
import { holdsFor } from "../linearizability/revisions/transactionModel.js";
import { drainCursor, ModelStore } from "../support/modelStore.js";
import type { VirtualEnvironment } from "../support/virtualClock.js";
import type { FakeRequest } from "../support/fakeNode.js";

interface Session {
  /** Deduplication low-water mark: requests with lower IDs are ignored. */
  mark: number;
  readonly outcomes: Map<number, Pick<KvReply, "outcome" | "revision">>;
}

const maxValueBytes = 1_000;

/** A minimal model of the `KeyValue` service. See keyValue.proto. */
export class StoreModel {
  readonly store: ModelStore;
  readonly #leases = new LeaseTable();
  /** Lease deadlines, keyed by hex lease ID. */
  readonly #expiresAt = new Map<string, number>();
  /** See `ReadReply`. */
  history = noBytes;
  /** Maximum entries per page. The limit applies to a whole read, but to each result of a write. */
  maxPage = 100;
  /** Called after each write and lease expiry. */
  onChange: () => void = () => {};
  readonly #sessions = new Map<string, Session>();
  readonly #clock: VirtualEnvironment;

  constructor(clock: VirtualEnvironment, maxHistoryBytes?: number) {
    this.#clock = clock;
    this.store = new ModelStore(this.#leases, maxHistoryBytes);
    this.store.enableRevisions();
  }

  /** Handles a request as the leader. */
  respond(request: FakeRequest): void {
    this.reply(request, this.execute(request));
  }

  /** Sends a result of `execute`. */
  reply(request: FakeRequest, reply: ReturnType<StoreModel["execute"]>): void {
    if (reply !== null) return request.replyKv(reply);
    const value = request.read === null ? undefined : this.store.peek(request.read.Key);
    request.reply(request.read !== null && value === undefined ? "ErrNoKey" : "OK", 0, value);
  }

  execute(request: FakeRequest): Partial<KvReply & KeepAliveReply> | null {
    const { method, clientId, write, reading, leases } = request;
    if (write !== null) return this.#write(write);
    if (reading !== null) return this.#read(reading);
    if (method === "KeepAlive") return { ttlMs: leases.map((id) => this.#renew(id)) };
    if (method === "OpenSession" && !this.#sessions.has(clientId))
      this.#sessions.set(clientId, { mark: 1, outcomes: new Map() });
    return null;
  }

  expireSessions(): void {
    this.#sessions.clear();
  }

  /** The store's contents as strings. */
  get data(): Record<string, string> {
    const all = { key: noBytes, end: endOfKeys };
    const versions = drainCursor(this.store.range(all, this.store.revision));
    return Object.fromEntries(versions.map(({ key, value }) => [toText(key), toText(value)]));
  }

  // --- Write

  #write(request: WriteRequest): KvReply {
    const session = this.#sessions.get(Buffer.from(request.clientId).toString("hex"));
    if (session === undefined) return replyOf(Outcome.sessionExpired, 0);
    session.mark = Math.max(session.mark, request.firstUnfinished);
    // The client has abandoned this request, so the reply does not matter.
    if (request.requestId < session.mark) return replyOf(Outcome.ok, this.store.revision);
    let done = session.outcomes.get(request.requestId);
    if (done === undefined) {
      const outcome = this.#applyOperation(request);
      done = { outcome, revision: this.store.commit() };
      session.outcomes.set(request.requestId, done);
      this.onChange();
    }
    const { outcome, revision } = done;
    if (outcome > Outcome.comparedFalse) return replyOf(outcome, revision);
    const operations = outcome === Outcome.ok ? request.operations : request.otherwise;
    return replyOf(
      outcome,
      revision,
      operations.map((operation) => this.#resultOf(operation, revision)),
    );
  }

  #applyOperation({ compares, operations, otherwise }: WriteRequest): Outcome {
    const holds = compares.every((compare) => this.#holds(compare));
    const chosen = holds ? operations : otherwise;
    const granted = chosen.filter(({ kind }) => kind === OperationKind.grant);
    const problem = chosen
      .map((operation) => this.#problemOf(operation, granted))
      .find((one) => one !== null);
    if (problem !== undefined) return problem;
    for (const operation of chosen) this.#apply(operation);
    for (const { kind, lease } of chosen) if (kind === OperationKind.revoke) this.#end(lease);
    return holds ? Outcome.ok : Outcome.comparedFalse;
  }

  #problemOf(
    { kind, key, value, number, lease }: KvOperation,
    granted: readonly KvOperation[],
  ): Outcome | null {
    const before = this.store.peek(key) ?? noBytes;
    if (kind === OperationKind.append && before.length + value.length > maxValueBytes)
      return Outcome.valueTooLarge;
    const hasLease =
      this.#leases.find(lease) !== 0 || granted.some((grant) => equalBytes(grant.lease, lease));
    if (kind === OperationKind.put && lease.length > 0 && !hasLease) return Outcome.leaseNotFound;
    const sum = Number(toText(before)) + number;
    return kind === OperationKind.add && !Number.isSafeInteger(sum) ? Outcome.notANumber : null;
  }

  #apply({ kind, key, end, value, number, lease, ttlMs }: KvOperation): void {
    const { store } = this;
    if (kind === OperationKind.grant) {
      this.#leases.grant(lease, ttlMs, this.#clock.now());
      this.#renew(lease);
    }
    if (kind === OperationKind.put) store.put(key, value, this.#leases.find(lease));
    if (kind === OperationKind.append) store.append(key, value, maxValueBytes);
    if (kind === OperationKind.add)
      store.put(key, Buffer.from(String(Number(toText(store.peek(key) ?? noBytes)) + number)));
    if (kind === OperationKind.delete)
      for (const { key: found } of drainCursor(store.range({ key, end }, store.revision)))
        store.delete(found);
  }

  #resultOf({ kind, key, end, read, previous }: KvOperation, revision: number): Result {
    const before = revision - 1;
    if (kind === OperationKind.delete)
      return { ...noResult, count: drainCursor(this.store.range({ key, end }, before)).length };
    if (read === null) return noResult;
    return this.#readRange(read, previous ? before : revision);
  }

  #holds(compare: Compare): boolean {
    const versions = drainCursor(this.store.range(compare, this.store.revision));
    if (versions.length === 0) return holdsFor(compare);
    return versions.every((version) =>
      holdsFor(compare, { ...version, lease: this.#leases.getId(version.lease) }),
    );
  }

  // --- leases

  /** Returns the lease's remaining TTL. The model expires it as early as the protocol allows. */
  #renew(id: Uint8Array): number {
    const lease = this.#leases.find(id);
    if (lease === 0) return 0;
    const name = Buffer.from(id).toString("hex");
    const ttlMs = promisedMs(this.#leases.ttlMs(lease));
    const expiresAt = this.#clock.now() + ttlMs;
    this.#expiresAt.set(name, expiresAt);
    this.#clock.setTimer(ttlMs, () => {
      if (this.#expiresAt.get(name) === expiresAt) this.endLease(id);
    });
    return ttlMs;
  }

  endLease(id: Uint8Array): void {
    this.#end(id);
    this.store.commit();
    this.onChange();
  }

  #end(id: Uint8Array): void {
    const lease = this.#leases.find(id);
    if (lease !== 0) this.#leases.end(lease, this.store);
  }

  // --- Read

  #read({ reads, revision }: ReadRequest): KvReply {
    const { store } = this;
    if (revision > store.revision) return replyOf(Outcome.futureRevision, store.revision);
    if (revision !== 0 && revision < store.floor) return replyOf(Outcome.compacted, store.floor);
    const at = revision === 0 ? store.revision : revision;
    let remaining = this.maxPage;
    const results = reads.map((read) => {
      const result = this.#readRange(read, at, remaining);
      remaining -= result.entries.length;
      return result;
    });
    return { ...replyOf(Outcome.ok, at, results), history: this.history };
  }

  #readRange(read: RangeRead, revision: number, remaining = this.maxPage): Result {
    const versions = drainCursor(this.store.range(read, revision, read.reverse));
    const limit = Math.min(remaining, read.limit === 0 ? Infinity : read.limit);
    if (read.countOnly) return { ...noResult, count: versions.length };
    const entries = versions.slice(0, limit).map((version) => toKvEntry(version, read.keysOnly));
    return { entries, count: 0, more: versions.length > limit };
  }
}

const noResult: Result = { entries: [], count: 0, more: false };

function replyOf(outcome: Outcome, revision: number, results: readonly Result[] = []): KvReply {
  return { outcome, leader: 0, revision, results };
}

export function toKvEntry(version: Version, keysOnly = false): KvEntry {
  return { ...version, value: keysOnly ? noBytes : version.value, lease: noBytes, ttlMs: 0 };
}

export function toText(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString();
}
