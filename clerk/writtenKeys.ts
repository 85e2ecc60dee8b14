import { equalBytes, noBytes, toLatin1 } from "../lib/bytes.js";
import { areOverlapping, OperationKind, type KvOperation } from "../proto/keyValue.js";
import type { Init } from "../proto/keyValueCodecs.js";

/** What a transaction's operations so far say about a key. It is conditional if they may or may not be skipped. */
export type Presence = "unchanged" | "present" | "absent" | "conditional";

/**
 * An index of a transaction's writes. Few transactions need one, so each query first catches up with the operations.
 * Unlike `OwnWrites`, it accepts reads, appends and nested `ifAbsent`s, and needs no stored entry to answer.
 */
export class WrittenKeys {
  readonly #operations: readonly Init<KvOperation>[];
  /** The positions of the operations that write a key by name, by its Latin-1 text. */
  readonly #byKey = new Map<string, number[]>();
  /** The positions of the operations that delete a range. */
  readonly #rangeDeletes: number[] = [];
  #indexedOperations = 0;

  /** @param operations the transaction's own array, which keeps growing. */
  constructor(operations: readonly Init<KvOperation>[]) {
    this.#operations = operations;
  }

  /** Whether `key` is written by name. */
  has(key: Uint8Array): boolean {
    this.#catchUp();
    return this.#byKey.has(toLatin1(key));
  }

  /** Returns the keys that are written by name. */
  list(): Uint8Array[] {
    this.#catchUp();
    return Array.from(this.#byKey.keys(), (name) => Buffer.from(name, "latin1"));
  }

  getPresence(key: Uint8Array, before: Presence): Presence {
    this.#catchUp();
    const positions = this.#rangeDeletes.concat(this.#byKey.get(toLatin1(key)) ?? []);
    if (positions.length === 0) return before;
    const inOrder = [...new Set(positions)].sort((a, b) => a - b);
    const operations = inOrder.map((position) => this.#operations[position]!);
    return getPresence(key, operations, before);
  }

  #catchUp(): void {
    for (; this.#indexedOperations < this.#operations.length; this.#indexedOperations++)
      this.#add(this.#operations[this.#indexedOperations]!, this.#indexedOperations);
  }

  #add({ key, end, txn }: Init<KvOperation>, position: number): void {
    if (txn) for (const nested of txn.operations!) this.#add(nested, position);
    else if (end !== undefined) this.#rangeDeletes.push(position);
    else if (key !== undefined) {
      const name = toLatin1(key);
      const earlier = this.#byKey.get(name);
      if (earlier === undefined) this.#byKey.set(name, [position]);
      else earlier.push(position);
    }
  }
}

function getPresence(
  wanted: Uint8Array,
  operations: readonly Init<KvOperation>[],
  before: Presence,
): Presence {
  let presence = before;
  for (const { kind, key, end, txn } of operations) {
    if (txn) {
      const after = getPresence(wanted, txn.operations!, presence);
      if (after === presence) continue;
      // The key of an `ifAbsent` exists afterwards, whether or not its writes are skipped.
      const isCertain = after === "present" && equalBytes(txn.compares![0]!.key!, wanted);
      presence = isCertain ? after : "conditional";
    } else if (end !== undefined) {
      if (areOverlapping({ key: key!, end }, { key: wanted, end: noBytes })) presence = "absent";
    } else if (key !== undefined && equalBytes(key, wanted))
      presence = kind === OperationKind.delete ? "absent" : "present";
  }
  return presence;
}
