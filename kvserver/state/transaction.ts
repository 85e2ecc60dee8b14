/**
 * Carries out a Write of the service `KeyValue`. Everything is checked before the first change, so a
 * transaction is carried out as a whole or not at all.
 */
import { equalBytes, latin1Of, noBytes } from "../../lib/bytes.js";
import {
  OperationKind,
  Outcome,
  Relation,
  Target,
  type Compare,
  type KvOperation,
  type Range,
  type WriteRequest,
} from "../../proto/keyValue.js";
import { replicated } from "../../proto/limits.js";
import { copyBytes } from "../store/freshBytes.js";
import type { Version, VersionedStore } from "../store/versionedStore.js";
import type { Leases } from "./leases.js";

/** What a transaction needs of `KvStateMachine`. */
export interface WritableState {
  readonly data: VersionedStore;
  readonly leases: Leases;
  readonly logTimeMs: number;
}

const noLeases: readonly number[] = [];
const decimalInteger = /^(0|-?[1-9][0-9]{0,15})$/;
/** The most characters that a safe integer has, with its sign. */
const maxDigits = 17;

export class Transactions {
  readonly #state: WritableState;
  /** How many more keys the ranges and leases of this transaction may have. */
  #keysLeft = 0;
  /** For each range that this transaction deletes, its keys. */
  #deleted: Uint8Array[][] = [];
  /** The leases that this transaction grants. */
  #granted: Uint8Array[] = [];
  /** The numbers of the leases that this transaction ends. */
  #ended: readonly number[] = noLeases;

  constructor(state: WritableState) {
    this.#state = state;
  }

  /** Any outcome but `ok` and `comparedFalse` means that nothing has changed. */
  carryOut({ compares, operations, otherwise }: WriteRequest): Outcome {
    this.#keysLeft = replicated.maxKeysPerWrite;
    const holds = this.#allHold(compares);
    const chosen = holds ? operations : otherwise;
    const refusal = this.#check(chosen);
    if (refusal !== Outcome.ok) return refusal;
    for (const operation of chosen) this.#perform(operation);
    // A lease ends after all writes, so that a key that one of them has taken from it stays.
    for (const lease of this.#ended) this.#state.leases.end(lease, this.#state.data);
    return holds ? Outcome.ok : Outcome.comparedFalse;
  }

  // --- comparing

  #allHold(compares: readonly Compare[]): boolean {
    for (const compare of compares) if (!this.#holds(compare)) return false;
    return true;
  }

  #holds(compare: Compare): boolean {
    const { data } = this.#state;
    if (compare.end.length === 0) return this.#holdsFor(compare, data.newest(compare.key));
    let count = 0;
    for (const version of this.#versionsIn(compare)) {
      if (!this.#holdsFor(compare, version)) return false;
      count++;
    }
    return count > 0 || this.#holdsFor(compare, undefined);
  }

  #holdsFor(compare: Compare, version: Version | undefined): boolean {
    return compareHolds(compare, version, () => this.#state.leases.idOf(version?.lease ?? 0));
  }

  // --- checking

  #check(operations: readonly KvOperation[]): Outcome {
    if (this.#granted.length > 0) this.#granted = [];
    if (this.#deleted.length > 0) this.#deleted = [];
    this.#ended = this.#endedBy(operations);
    for (const operation of operations) {
      const refusal = this.#refusalOf(operation);
      if (refusal !== Outcome.ok) return refusal;
    }
    return this.#keysLeft < 0 ? Outcome.tooManyKeys : Outcome.ok;
  }

  #endedBy(operations: readonly KvOperation[]): readonly number[] {
    if (!operations.some(isRevoke)) return noLeases;
    return operations
      .filter(isRevoke)
      .map(({ lease }) => this.#state.leases.find(lease))
      .filter((found) => found !== 0);
  }

  #refusalOf(operation: KvOperation): Outcome {
    const { kind, key, end, value, lease, keepLease, number } = operation;
    const { data, leases } = this.#state;
    const { maxKeyBytes, maxValueBytes } = replicated;
    if (key.length > maxKeyBytes || value.length > maxValueBytes) return Outcome.valueTooLarge;
    if (this.#ended.length > 0 && this.#ended.includes(this.#leaseAfter(operation)))
      return Outcome.leaseNotFound;
    switch (kind) {
      case OperationKind.put:
        return lease.length === 0 || keepLease ? Outcome.ok : this.#refusalOfLease(operation);
      case OperationKind.append: {
        const length = data.peek(key)?.length ?? 0;
        return length + value.length <= maxValueBytes ? Outcome.ok : Outcome.valueTooLarge;
      }
      case OperationKind.add:
        return this.#canAdd(numberIn(data.peek(key)), number) ? Outcome.ok : Outcome.notANumber;
      case OperationKind.delete:
        // After the first change, the store would search all changes of this transaction for each range.
        if (end.length > 0) this.#deleted.push(this.#keysIn(operation));
        return Outcome.ok;
      case OperationKind.grant:
        if (leases.find(lease) !== 0) return Outcome.leaseExists;
        this.#granted.push(lease);
        return Outcome.ok;
      case OperationKind.revoke: {
        const found = leases.find(lease);
        if (found !== 0) this.#keysLeft -= leases.keyCount(found);
        return Outcome.ok;
      }
      case OperationKind.forget:
        if (number > data.revision) return Outcome.revisionAhead;
        // The floor is above the oldest changes if it was forgotten up to there before.
        if (number < data.floor || (number === data.floor && number > data.changesFloor))
          return Outcome.revisionGone;
        return Outcome.ok;
      case OperationKind.read:
        return Outcome.ok;
      default:
        return kind satisfies never;
    }
  }

  #canAdd(stored: number, amount: number): boolean {
    return Number.isSafeInteger(stored + amount) && Number.isSafeInteger(stored);
  }

  /** The number of the lease that the key will belong to after the operation, unless that is a new one. */
  #leaseAfter({ kind, key, lease, keepLease }: KvOperation): number {
    const { data, leases } = this.#state;
    const { put, append, add } = OperationKind;
    if (kind === append || kind === add || (kind === put && keepLease))
      return data.newest(key)?.lease ?? 0;
    return kind === put ? leases.find(lease) : 0;
  }

  /** Whether the key can belong to the lease. */
  #refusalOfLease({ key, lease }: KvOperation): Outcome {
    const { data, leases } = this.#state;
    const found = leases.find(lease);
    if (found !== 0) {
      const hasCapacity = leases.keyCount(found) < replicated.maxKeysPerLease;
      return hasCapacity || data.newest(key)?.lease === found ? Outcome.ok : Outcome.tooManyKeys;
    }
    // Mostly the last one: a grant stands before the puts of its keys.
    const granted = this.#granted.findLast((id) => equalBytes(id, lease));
    return granted === undefined ? Outcome.leaseNotFound : Outcome.ok;
  }

  /** The newest versions in a range. Ends early when the transaction has too many keys. */
  *#versionsIn(range: Range): Generator<Version, void, undefined> {
    const { data } = this.#state;
    const cursor = data.range(range, data.revision);
    for (let next = cursor.next(); next !== null; next = cursor.next()) {
      if (next === undefined) continue;
      if (--this.#keysLeft < 0) return;
      yield next;
    }
  }

  #keysIn(range: Range): Uint8Array[] {
    return Array.from(this.#versionsIn(range), ({ key }) => copyBytes(key));
  }

  // --- writing

  #perform(operation: KvOperation): void {
    const { data, leases, logTimeMs } = this.#state;
    const { kind, key, value, lease } = operation;
    switch (kind) {
      case OperationKind.put:
        return this.#put(operation);
      case OperationKind.append:
        return void data.append(key, value, replicated.maxValueBytes);
      case OperationKind.add:
        return this.#add(operation);
      case OperationKind.delete:
        return this.#delete(operation);
      case OperationKind.grant:
        return void leases.grant(lease, operation.ttlMs, logTimeMs, data.revision);
      case OperationKind.forget:
        return data.forget(operation.number);
      case OperationKind.revoke:
      case OperationKind.read:
        return;
      default:
        return kind satisfies never;
    }
  }

  #put(operation: KvOperation): void {
    const { data } = this.#state;
    const { key, keepValue } = operation;
    if (!keepValue) return data.put(key, operation.value, this.#leaseFor(operation));
    const value = data.peek(key);
    // The store must not read the value from memory that it is about to move.
    if (value !== undefined) data.put(key, copyBytes(value), this.#leaseFor(operation));
  }

  /** The number of the lease that the key gets. */
  #leaseFor({ key, lease, ttlMs, keepLease }: KvOperation): number {
    const { data, leases, logTimeMs } = this.#state;
    if (keepLease) return data.newest(key)?.lease ?? 0;
    if (lease.length > 0) return leases.find(lease);
    return ttlMs > 0 ? leases.createPrivate(ttlMs, logTimeMs) : 0;
  }

  #add({ key, number }: KvOperation): void {
    const { data } = this.#state;
    const old = data.newest(key);
    const sum = numberIn(old?.value) + number;
    data.put(key, Buffer.from(String(sum), "latin1"), old?.lease ?? 0);
  }

  #delete({ key, end }: KvOperation): void {
    const { data } = this.#state;
    if (end.length === 0) return void data.delete(key);
    for (const each of this.#deleted.shift()!) data.delete(each);
  }
}

function isRevoke({ kind }: KvOperation): boolean {
  return kind === OperationKind.revoke;
}

/** The part of a key's entry that can be compared. */
type Compared = Pick<Version, "value" | "version" | "createRevision" | "modRevision">;

/** Whether a compare holds for one key. @param entry undefined for a key that does not exist. */
export function compareHolds(
  compare: Compare,
  entry: Compared | undefined,
  leaseId: () => Uint8Array,
): boolean {
  if (entry === undefined && compare.target === Target.value) return false;
  const order = orderOf(compare, entry, leaseId);
  switch (compare.relation) {
    case Relation.equal:
      return order === 0;
    case Relation.notEqual:
      return order !== 0;
    case Relation.less:
      return order < 0;
    case Relation.greater:
      return order > 0;
    default:
      return compare.relation satisfies never;
  }
}

/** Below 0 when what the key has is less than what the client has sent. */
function orderOf(
  { target, number, value }: Compare,
  entry: Compared | undefined,
  leaseId: () => Uint8Array,
): number {
  switch (target) {
    case Target.value:
      return Buffer.compare(entry?.value ?? noBytes, value);
    case Target.version:
      return (entry?.version ?? 0) - number;
    case Target.createRevision:
      return (entry?.createRevision ?? 0) - number;
    case Target.modRevision:
      return (entry?.modRevision ?? 0) - number;
    case Target.lease:
      return Buffer.compare(leaseId(), value);
    default:
      return target satisfies never;
  }
}

/** The decimal integer in a value; a missing value counts as 0, and any other text gives NaN. */
function numberIn(value: Uint8Array | undefined): number {
  if (value === undefined) return 0;
  const text = value.length > maxDigits ? "" : latin1Of(value);
  return decimalInteger.test(text) ? Number(text) : Number.NaN;
}
