import { isUint8Array } from "node:util/types";
import { noBytes } from "../lib/bytes.js";
import type { OptionNames } from "../lib/optionNames.js";
import {
  areOverlapping,
  existence,
  OperationKind,
  Outcome,
  Relation,
  Target,
  type Compare,
  type KvOperation,
  type KvReply,
} from "../proto/keyValue.js";
import type { Init } from "../proto/keyValueCodecs.js";
import { callOptionNames, type Call, type CallOptions } from "./calls/call.js";
import type { Calls } from "./calls/calls.js";
import { ReadCall, WriteCall, wholeReply } from "./calls/requests.js";
import { checkOptions, checkWhole, ClerkError } from "./errors.js";
import {
  readSettingNames,
  rangeRead,
  readRest,
  type RangeToRead,
  type ReadSettings,
} from "./list.js";
import type { Lease } from "./locks/lease.js";
import type { Held } from "./locks/lock.js";
import { toBytes, type KeyValue, type Key, type KeyRange, type View } from "./view.js";

const relations = {
  "=": Relation.equal,
  "!=": Relation.notEqual,
  "<": Relation.less,
  ">": Relation.greater,
} as const;

/** What can be compared: the fields of an `Entry`. */
const targets = {
  value: Target.value,
  revision: Target.modRevision,
  createRevision: Target.createRevision,
  version: Target.version,
  lease: Target.lease,
} as const;

type Field = keyof typeof targets;
type Operand<In, Name extends Field> = Name extends "value"
  ? In
  : Name extends "lease"
    ? Uint8Array
    : number;

export interface PutSettings {
  /**
   * The key is deleted when this time has passed, never earlier. A whole number from 1 on. Default: the
   * key lives until it is deleted.
   */
  readonly ttlMs?: number | undefined;
  /** A lease, or the id of one: the key is deleted when it ends. */
  readonly lease?: Pick<Lease, "id"> | Uint8Array | undefined;
  /** The key keeps the lease or the time to live that it has. */
  readonly keepTtl?: boolean | undefined;
}

export const putSettingNames: OptionNames<PutSettings> = {
  ttlMs: true,
  lease: true,
  keepTtl: "boolean",
};

/** `reads` has one result for each `read`, in their order. */
export type TransactionResult<Reads, OtherwiseReads> =
  | {
      /** All checks held, and the steps were carried out. */
      readonly ok: true;
      /** The store's revision after the transaction. */
      readonly revision: number;
      readonly reads: Reads;
    }
  | {
      /** A check did not hold. Only the steps of `otherwise` were carried out. */
      readonly ok: false;
      readonly revision: number;
      readonly reads: OtherwiseReads;
    };

/**
 * Steps that take effect together or not at all, and only if all checks hold. Nobody sees a part of
 * them, and nothing happens between the checks and the steps.
 *
 *     const entry = await clerk.getEntry("stock");
 *     const done = await clerk
 *       .transaction()
 *       .check("stock", entry?.revision ?? null)
 *       .put("stock", "7")
 *       .delete("reserved:1")
 *       .commit();
 *     if (!done.ok) // Somebody else has changed "stock".
 *
 * The steps are carried out in order: a read sees the writes before it, but not those after it. A
 * transaction may write each key only once, and read a range only after all writes to it. It has at most
 * 1,024 checks and 1,024 steps. Each `commit` is a transaction of its own.
 */
export class Transaction<
  In,
  Out,
  Reads extends readonly unknown[] = [],
  OtherwiseReads extends readonly unknown[] = [],
> {
  readonly #calls: Calls;
  readonly #view: View<In, Out>;
  readonly #compares: Init<Compare>[] = [];
  readonly #operations: Operation[] = [];
  #otherwise: Transaction<In, Out, readonly unknown[]> | null = null;

  constructor(calls: Calls, view: View<In, Out>) {
    this.#calls = calls;
    this.#view = view;
  }

  /**
   * Demands that nobody has changed `target` since `revision`, which is that of its entry. Null: there
   * is no such key, or no key in the range.
   */
  check(target: Key | KeyRange, revision: number | null): this {
    return this.compare(target, "revision", "=", revision ?? 0);
  }

  /**
   * Demands something of the entry of a key, or of all entries in a range. For a missing key the numbers
   * are 0, and no comparison with a value holds.
   */
  compare<Name extends Field>(
    target: Key | KeyRange,
    field: Name,
    relation: keyof typeof relations,
    operand: Operand<In, Name>,
  ): this {
    if (!Object.hasOwn(targets, field) || !Object.hasOwn(relations, relation))
      throw new ClerkError("INVALID_ARGUMENT", `nothing can be compared by ${field} ${relation}`);
    const { key, end } = this.#view.range(target);
    const { number, value } = this.#operandOf(field, operand);
    const how = relations[relation];
    this.#compares.push({ key, end, target: targets[field], relation: how, number, value });
    return this;
  }

  /**
   * Demands that this process still holds a lock, or still leads. Nothing else stops a process that was
   * paused for so long that others have the lock now.
   */
  holding({ key, token }: Held): this {
    // Without a key, the comparison would always hold.
    if (!isUint8Array(key))
      throw new ClerkError("INVALID_ARGUMENT", "this is no lock or leadership: was it awaited?");
    const isThere = { target: Target.createRevision, relation: Relation.equal, number: token };
    this.#compares.push({ key, ...isThere });
    return this;
  }

  /** Sets `key` to `value`. */
  put(key: Key, value: In, settings?: PutSettings): this {
    checkOptions("transaction.put", settings, putSettingNames);
    return this.#add(putOperation(this.#view, key, value, settings));
  }

  /** Appends bytes to the value of `key`; a missing key counts as empty. */
  append(key: Key, tail: Key): this {
    return this.#add(appendOperation(this.#view, key, tail));
  }

  /** Adds a whole number to the one in `key`; a missing key counts as 0. */
  add(key: Key, amount: number): this {
    return this.#add(addOperation(this.#view, key, amount));
  }

  /** Deletes a key, or all keys in a range. */
  delete(target: Key | KeyRange): this {
    return this.#add(deleteOperation(this.#view, target));
  }

  /** Reads a key, or all entries in a range. */
  read(key: Key): Transaction<In, Out, [...Reads, KeyValue<Out> | undefined], OtherwiseReads>;
  read(
    range: KeyRange,
    settings?: ReadSettings,
  ): Transaction<In, Out, [...Reads, KeyValue<Out>[]], OtherwiseReads>;
  read(target: Key | KeyRange, settings?: ReadSettings): unknown {
    checkOptions("transaction.read", settings, readSettingNames);
    return this.#add(readOperation(this.#view, target, settings));
  }

  /** What to do when a check does not hold. `build` adds the steps; it can add no checks. */
  otherwise<Others extends readonly unknown[]>(
    build: (steps: Transaction<In, Out>) => Transaction<In, Out, Others>,
  ): Transaction<In, Out, Reads, Others> {
    const steps = build(new Transaction(this.#calls, this.#view));
    if (steps.#compares.length > 0 || steps.#otherwise !== null)
      throw new ClerkError("INVALID_ARGUMENT", "`otherwise` can't have checks of its own");
    this.#otherwise = steps;
    return this as unknown as Transaction<In, Out, Reads, Others>;
  }

  /**
   * Carries out the transaction, once, however often it must be sent.
   * @throws ClerkError when it could not be carried out, but not when a check does not hold. Also when it has
   * happened, but its reads fail. Then `mayHaveHappened` is true.
   */
  async commit(options?: CallOptions): Promise<TransactionResult<Reads, OtherwiseReads>> {
    checkOptions("transaction.commit", options, callOptionNames);
    let call: Call<KvReply>;
    const reply = await this.#calls.run(() => (call = this.#call(options)));
    const ok = reply.outcome === Outcome.ok;
    const steps: Transaction<In, Out, readonly unknown[], readonly unknown[]> | null = ok
      ? this
      : this.#otherwise;
    const hasReads = steps !== null && steps.#operations.some(isRead);
    const reads = hasReads
      ? await steps.#readsOf(reply, this.#calls.timeUntil(call!.deadline, options))
      : [];
    const result = { ok, revision: reply.revision, reads };
    return result as unknown as TransactionResult<Reads, OtherwiseReads>;
  }

  #add(operation: Operation): this {
    this.#operations.push(operation);
    return this;
  }

  #operandOf(field: Field, operand: unknown): { number?: number; value?: Uint8Array } {
    if (field === "value") return { value: this.#view.encode(operand as In) };
    if (field === "lease") return { value: operand as Uint8Array };
    checkWhole(operand as number, 0, field);
    return { number: operand as number };
  }

  // --- committing

  /** Reads alone need no entry in the log. */
  #call(options: CallOptions | undefined): Call<KvReply> {
    const operations = this.#operations;
    if (this.#compares.length === 0 && operations.length > 0 && operations.every(isRead)) {
      const reads = operations.map(({ read }) => read!);
      return new ReadCall("transaction", { reads }, wholeReply, options);
    }
    const steps = {
      compares: this.#compares,
      operations: inOrder(operations),
      otherwise: inOrder(this.#otherwise === null ? [] : this.#otherwise.#operations),
    };
    return new WriteCall("transaction", steps, wholeReply, options);
  }

  async #readsOf(reply: KvReply, options: CallOptions | undefined): Promise<unknown[]> {
    const operations = inOrder(this.#operations);
    const isChanged = hasChanged(operations, reply);
    try {
      const before = isChanged ? reply.revision - 1 : reply.revision;
      return await this.#readAll(operations, reply, before, options);
    } catch (error) {
      throw isChanged ? afterWriting(error) : error;
    }
  }

  /** @param before the newest revision that does not have the changes of the transaction. */
  async #readAll(
    operations: readonly Operation[],
    reply: KvReply,
    before: number,
    options: CallOptions | undefined,
  ): Promise<unknown[]> {
    const reads: unknown[] = [];
    for (const [index, { read, previous }] of operations.entries()) {
      if (read === undefined) continue;
      const result = reply.results[index];
      if (result === undefined) throw readsGone();
      const revision = previous === true ? before : reply.revision;
      const rest = await readRest(this.#calls, read, result, revision, options);
      const entries = [...result.entries, ...rest].map((entry) => this.#view.entry(entry));
      reads.push(read.end.length === 0 ? entries[0] : entries);
    }
    return reads;
  }
}

// --- the steps

export interface Operation extends Omit<Init<KvOperation>, "read"> {
  readonly read?: RangeToRead;
}

export function putOperation<In>(
  view: View<In, unknown>,
  key: Key,
  value: In,
  settings: PutSettings | undefined,
): Operation {
  const kind = OperationKind.put;
  if (settings === undefined) return { kind, key: view.key(key), value: view.encode(value) };
  const { ttlMs, lease, keepTtl: keepLease } = settings;
  if (ttlMs !== undefined) checkWhole(ttlMs, 1, "ttlMs");
  if (Number(ttlMs !== undefined) + Number(lease !== undefined) + Number(keepLease === true) > 1)
    throw new ClerkError("INVALID_ARGUMENT", "ttlMs, lease and keepTtl exclude each other");
  const kept = { ttlMs, lease: lease === undefined ? undefined : leaseId(lease), keepLease };
  return { kind, key: view.key(key), value: view.encode(value), ...kept };
}

/** @throws ClerkError INVALID_ARGUMENT for anything else, because the key would live forever. */
function leaseId(lease: Pick<Lease, "id"> | Uint8Array): Uint8Array {
  const id = isUint8Array(lease) ? lease : lease.id;
  if (isUint8Array(id) && id.length > 0) return id;
  throw new ClerkError("INVALID_ARGUMENT", "this is no lease, nor the id of one: was it awaited?");
}

/** Writes nothing if there is no such key. */
export function touchSteps(
  view: View<never, unknown>,
  key: Key,
  ttlMs: number,
): { readonly compares: Init<Compare>[]; readonly operations: Operation[] } {
  checkWhole(ttlMs, 1, "ttlMs");
  const bytes = view.key(key);
  return {
    compares: [existence(bytes)],
    operations: [{ kind: OperationKind.put, key: bytes, ttlMs, keepValue: true }],
  };
}

export function appendOperation(view: View<never, unknown>, key: Key, tail: Key): Operation {
  return { kind: OperationKind.append, key: view.key(key), value: toBytes(tail, "value") };
}

export function addOperation(view: View<never, unknown>, key: Key, amount: number): Operation {
  checkWhole(amount, -Number.MAX_SAFE_INTEGER, "the amount");
  return { kind: OperationKind.add, key: view.key(key), number: amount };
}

export function deleteOperation(view: View<never, unknown>, target: Key | KeyRange): Operation {
  return { kind: OperationKind.delete, ...view.range(target) };
}

export function readOperation(
  view: View<never, unknown>,
  target: Key | KeyRange,
  settings: ReadSettings = {},
): Operation {
  const read = rangeRead(view, target, settings);
  return { kind: OperationKind.read, read };
}

// --- helpers

function isRead({ read }: Operation): boolean {
  return read !== undefined;
}

/** Whether the transaction has a revision of its own. */
function hasChanged(operations: readonly Operation[], { results }: KvReply): boolean {
  return operations.some(({ kind, read }, index) =>
    kind === OperationKind.delete ? results[index]?.count !== 0 : read === undefined,
  );
}

/** With `mayHaveHappened: false`, an application could repeat the transaction, and write twice. */
function afterWriting(error: unknown): unknown {
  if (!(error instanceof ClerkError) || error.mayHaveHappened) return error;
  const explanation = `the transaction has happened, but not all of its reads: ${error.message}`;
  const details = { mayHaveHappened: true, cause: error, key: error.key };
  return new ClerkError(error.code, explanation, details);
}

/** Only if the reply was lost, and the history has lost the revision before the transaction was sent again. */
function readsGone(): ClerkError {
  const explanation = "the transaction has happened, but its reads can't be repeated any more";
  return new ClerkError("COMPACTED", explanation, { mayHaveHappened: true });
}

/** On the wire a read sees all writes of the transaction, or with `previous` none. */
function inOrder(operations: readonly Operation[]): readonly Operation[] {
  if (operations.length < 2) return operations;
  return operations.map((operation, index) => {
    const { read } = operation;
    if (read === undefined) return operation;
    const writes = operations.slice(index + 1).filter((later) => !isRead(later));
    const isWritten = writes.some(({ key = noBytes, end = noBytes }) =>
      areOverlapping({ key, end }, read),
    );
    if (!isWritten) return operation;
    if (read.end.length === 0) return { ...operation, previous: true };
    throw new ClerkError("INVALID_ARGUMENT", "a range must be read after all writes to it");
  });
}
