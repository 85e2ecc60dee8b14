/** Lets the reads of an attempt see its earlier writes, by replaying them as the state machine will. */

import { findFirst } from "../../lib/binarySearch.js";
import { noBytes, toLatin1 } from "../../lib/bytes.js";
import { quoteKey } from "../../lib/escape.js";
import { addInteger } from "../../proto/decimal.js";
import {
  areOverlapping,
  includesKey,
  isBeforeEnd,
  OperationKind,
  type KvEntry,
  type KvOperation,
  type Range,
} from "../../proto/keyValue.js";
import type { Init } from "../../proto/keyValueCodecs.js";
import { noEntry } from "../../proto/keyValueParts.js";
import { ClerkError } from "../clerkError.js";

/** A put, an add or a deletion. */
export interface OwnWrite extends Range {
  readonly operation: Init<KvOperation>;
  /** The number of writes before this one. */
  readonly order: number;
  /** The key of an enclosing `ifAbsent`. If it was stored before the transaction, this write is skipped. */
  readonly unlessStored: Uint8Array | undefined;
}

/** An index of a transaction's operations. Each query covers only the writes before a result of `mark`. */
export class OwnWrites {
  readonly #operations: readonly Init<KvOperation>[];
  readonly #byKey = new Map<string, OwnWrite[]>();
  readonly #rangeDeletes: OwnWrite[] = [];
  /** The keys of `#byKey`. They are sorted only when a range is read. */
  readonly #sortedNames: string[] = [];
  readonly #newNames: string[] = [];
  #indexedOperations = 0;
  #count = 0;

  /** @param operations the transaction's own array, which keeps growing. */
  constructor(operations: readonly Init<KvOperation>[]) {
    this.#operations = operations;
  }

  /** Returns the number of writes so far. */
  mark(): number {
    while (this.#indexedOperations < this.#operations.length) {
      const operation = this.#operations[this.#indexedOperations++]!;
      const { txn } = operation;
      if (txn) for (const nested of txn.operations!) this.#add(nested, txn.compares![0]!.key);
      else this.#add(operation, undefined);
    }
    return this.#count;
  }

  /** Returns the writes that affect `key`, in order. */
  find(key: Uint8Array, mark: number): OwnWrite[] {
    if (mark === 0) return [];
    const named = this.#byKey.get(toLatin1(key)) ?? [];
    const writes = [...named, ...this.#rangeDeletes.filter((range) => includesKey(range, key))];
    return writes.filter(({ order }) => order < mark).sort((a, b) => a.order - b.order);
  }

  /** Returns the keys in `parts` that are written by name. */
  listKeys(parts: readonly Range[], mark: number): Uint8Array[] {
    const names = this.#sortNames();
    const keys: Uint8Array[] = [];
    for (const part of parts)
      for (let at = findName(names, toLatin1(part.key)); at < names.length; at++) {
        const { key, order } = this.#byKey.get(names[at]!)![0]!;
        if (!isBeforeEnd(key, part)) break;
        if (order < mark) keys.push(key);
      }
    return keys;
  }

  deletesRangeIn(parts: readonly Range[], mark: number): boolean {
    return this.#rangeDeletes.some(
      (it) => it.order < mark && parts.some((part) => areOverlapping(part, it)),
    );
  }

  /** Whether any write so far lies in `range`, which may be a single key. */
  affects(range: Range): boolean {
    const mark = this.mark();
    if (range.end.length === 0) return this.find(range.key, mark).length > 0;
    return this.deletesRangeIn([range], mark) || this.listKeys([range], mark).length > 0;
  }

  #add(operation: Init<KvOperation>, unlessStored: Uint8Array | undefined): void {
    const { key = noBytes, end = noBytes } = operation;
    const write = { key, end, operation, order: this.#count++, unlessStored };
    if (end.length > 0) return void this.#rangeDeletes.push(write);
    const name = toLatin1(key);
    const earlier = this.#byKey.get(name);
    if (earlier !== undefined) return void earlier.push(write);
    this.#byKey.set(name, [write]);
    this.#newNames.push(name);
  }

  #sortNames(): readonly string[] {
    const names = this.#sortedNames;
    for (const name of this.#newNames.splice(0)) names.splice(findName(names, name), 0, name);
    return names;
  }
}

/** Returns the index of the first name that is not less than `name`. Latin-1 text sorts like its bytes. */
function findName(names: readonly string[], name: string): number {
  return findFirst(0, names.length, (at) => names[at]! >= name);
}

/** Whether the key's state after `writes` depends on its stored entry. */
export function dependsOnStored(writes: readonly OwnWrite[]): boolean {
  return !writes.some(replacesEntry);
}

function replacesEntry({ operation: { kind, keepLease } }: OwnWrite): boolean {
  return kind === OperationKind.delete || (kind === OperationKind.put && keepLease !== true);
}

/**
 * Returns the entry of a key after its `writes`. The revisions of a written entry are 0.
 * @throws ClerkError NOT_A_NUMBER
 */
export function replay(
  stored: KvEntry | undefined,
  writes: readonly OwnWrite[],
  keysOnly: boolean,
): KvEntry | undefined {
  let entry = stored;
  for (const write of writes) {
    if (write.operation.kind === OperationKind.delete) entry = undefined;
    else {
      const kept = replacesEntry(write) ? undefined : entry;
      const { ttlMs = 0, lease = noBytes } = kept ?? write.operation;
      const value = keysOnly ? noBytes : getValueAfter(write, entry);
      entry = { ...noEntry, key: write.key, value, ttlMs, lease };
    }
  }
  return entry;
}

function getValueAfter({ key, operation }: OwnWrite, before: KvEntry | undefined): Uint8Array {
  // The application may modify the bytes that it reads.
  if (operation.kind === OperationKind.put) return Buffer.from(operation.value!);
  const sum = addInteger(before?.value, operation.number!);
  if (sum !== null) return sum;
  const details = { key: Buffer.from(key).toString() };
  throw new ClerkError("NOT_A_NUMBER", `can't add to ${quoteKey(key)}`, details);
}
