/** Applies a `KeyValue` Write. All checks run before the first modification, so a transaction is atomic. */
import { runToEnd } from "../../lib/scheduler.js";
import { equalBytes, toLatin1, noBytes } from "../../lib/bytes.js";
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
import type { LeaseTable } from "./leases.js";

/** The subset of `KvStateMachine` needed by transactions. */
export interface WritableState {
  readonly data: VersionedStore;
  readonly leases: LeaseTable;
  readonly logTimeMs: number;
}

const noLeases: readonly number[] = [];
const decimalInteger = /^(0|-?[1-9][0-9]{0,15})$/;
/** Maximum length of a safe integer in decimal, including the sign. */
const maxDigits = 17;

export class Transactions {
  readonly #state: WritableState;
  /** Remaining budget of keys that this transaction may touch through ranges and leases. */
  #keysLeft = 0;
  /** The keys of each range that this transaction deletes. */
  #deleted: Uint8Array[][] = [];
  /** The leases that this transaction grants. */
  #granted: Uint8Array[] = [];
  /** Handles of the leases that this transaction revokes. */
  #ended: readonly number[] = noLeases;

  constructor(state: WritableState) {
    this.#state = state;
  }

  /** Any outcome other than `ok` or `comparedFalse` means that the state is unchanged. */
  execute({ compares, operations, otherwise }: WriteRequest): Outcome {
    this.#keysLeft = replicated.maxKeysPerWrite;
    const holds = this.#allHold(compares);
    const chosen = holds ? operations : otherwise;
    const outcome = this.#check(chosen);
    if (outcome !== Outcome.ok) return outcome;
    for (const operation of chosen) this.#perform(operation);
    // Revoke leases last, so that keys detached earlier in the transaction are not deleted.
    for (const lease of this.#ended) runToEnd(this.#state.leases.end(lease, this.#state.data));
    return holds ? Outcome.ok : Outcome.comparedFalse;
  }

  // --- comparisons

  #allHold(compares: readonly Compare[]): boolean {
    for (const compare of compares) if (!this.#holds(compare)) return false;
    return true;
  }

  #holds(compare: Compare): boolean {
    const { data } = this.#state;
    if (compare.end.length === 0) return this.#holdsFor(compare, data.newest(compare.key));
    let count = 0;
    for (const version of this.#scanRange(compare)) {
      if (!this.#holdsFor(compare, version)) return false;
      count++;
    }
    return count > 0 || this.#holdsFor(compare, undefined);
  }

  #holdsFor(compare: Compare, version: Version | undefined): boolean {
    return compareHolds(compare, version, () => this.#state.leases.getId(version?.lease ?? 0));
  }

  // --- validation

  #check(operations: readonly KvOperation[]): Outcome {
    if (this.#granted.length > 0) this.#granted = [];
    if (this.#deleted.length > 0) this.#deleted = [];
    this.#ended = this.#endedBy(operations);
    for (const operation of operations) {
      const outcome = this.#checkOperation(operation);
      if (outcome !== Outcome.ok) return outcome;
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

  #checkOperation(operation: KvOperation): Outcome {
    const { kind, key, end, value, lease, keepLease, number } = operation;
    const { data, leases } = this.#state;
    const { maxKeyBytes, maxValueBytes } = replicated;
    if (key.length > maxKeyBytes || value.length > maxValueBytes) return Outcome.valueTooLarge;
    if (this.#ended.length > 0 && this.#ended.includes(this.#leaseAfter(operation)))
      return Outcome.leaseNotFound;
    switch (kind) {
      case OperationKind.put:
        return lease.length === 0 || keepLease ? Outcome.ok : this.#checkLease(operation);
      case OperationKind.append: {
        const length = data.peek(key)?.length ?? 0;
        return length + value.length <= maxValueBytes ? Outcome.ok : Outcome.valueTooLarge;
      }
      case OperationKind.add:
        return this.#canAdd(parseInteger(data.peek(key)), number) ? Outcome.ok : Outcome.notANumber;
      case OperationKind.delete:
        // Collect the keys now. After the first modification, each range scan would also search the pending changes.
        if (end.length > 0)
          this.#deleted.push(
            Array.from(this.#scanRange(operation), (found) => copyBytes(found.key)),
          );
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
      case OperationKind.compact:
        if (number > data.revision) return Outcome.futureRevision;
        // A floor above `changesFloor` means that an earlier COMPACT already used this revision.
        if (number < data.floor || (number === data.floor && number > data.changesFloor))
          return Outcome.compacted;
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

  /** Returns the handle of the key's lease after the operation, or 0 if it has none or the lease is new. */
  #leaseAfter({ kind, key, lease, keepLease }: KvOperation): number {
    const { data, leases } = this.#state;
    const { put, append, add } = OperationKind;
    if (kind === append || kind === add || (kind === put && keepLease))
      return data.newest(key)?.lease ?? 0;
    return kind === put ? leases.find(lease) : 0;
  }

  /** Checks that the lease exists and can accept the key. */
  #checkLease({ key, lease }: KvOperation): Outcome {
    const { data, leases } = this.#state;
    const found = leases.find(lease);
    if (found !== 0) {
      const hasCapacity = leases.keyCount(found) < replicated.maxKeysPerLease;
      return hasCapacity || data.newest(key)?.lease === found ? Outcome.ok : Outcome.tooManyKeys;
    }
    // Search backwards: a grant usually comes directly before the puts that use it.
    const granted = this.#granted.findLast((id) => equalBytes(id, lease));
    return granted === undefined ? Outcome.leaseNotFound : Outcome.ok;
  }

  /** Yields the latest versions in a range. Stops early if the transaction exceeds its key budget. */
  *#scanRange(range: Range): Generator<Version, void, undefined> {
    const { data } = this.#state;
    const cursor = data.range(range, data.revision);
    for (let next = cursor.next(); next !== null; next = cursor.next()) {
      if (next === undefined) continue;
      if (--this.#keysLeft < 0) return;
      yield next;
    }
  }

  // --- execution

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
      case OperationKind.compact:
        return data.compact(operation.number);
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
    // Copy the value, because `put` may move the memory that it points into.
    if (value !== undefined) data.put(key, copyBytes(value), this.#leaseFor(operation));
  }

  /** Returns the lease handle for a put, creating a private lease if it has a TTL. */
  #leaseFor({ key, lease, ttlMs, keepLease }: KvOperation): number {
    const { data, leases, logTimeMs } = this.#state;
    if (keepLease) return data.newest(key)?.lease ?? 0;
    if (lease.length > 0) return leases.find(lease);
    return ttlMs > 0 ? leases.createPrivate(ttlMs, logTimeMs) : 0;
  }

  #add({ key, number }: KvOperation): void {
    const { data } = this.#state;
    const old = data.newest(key);
    const sum = parseInteger(old?.value) + number;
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

/** The entry fields that a comparison can test. */
type Compared = Pick<Version, "value" | "version" | "createRevision" | "modRevision">;

/** Evaluates a comparison for one key. @param entry undefined if the key does not exist. */
export function compareHolds(
  compare: Compare,
  entry: Compared | undefined,
  leaseId: () => Uint8Array,
): boolean {
  if (entry === undefined && compare.target === Target.value) return false;
  const order = compareOperand(compare, entry, leaseId);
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

/** Three-way comparison: negative if the stored value is less than the operand. */
function compareOperand(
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

/** Parses a value as a decimal integer. Returns 0 for a missing value and NaN for invalid input. */
function parseInteger(value: Uint8Array | undefined): number {
  if (value === undefined) return 0;
  const text = value.length > maxDigits ? "" : toLatin1(value);
  return decimalInteger.test(text) ? Number(text) : Number.NaN;
}
