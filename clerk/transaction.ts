import { isUint8Array } from "node:util/types";
import type { OptionNames } from "../lib/optionNames.js";
import {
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
import { ReadCall, WriteCall, rawReply } from "./calls/callKinds.js";
import { checkInteger, checkOptions, ClerkError, invalidArgument } from "./clerkError.js";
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

const targets = {
  value: Target.value,
  revision: Target.modRevision,
  createRevision: Target.createRevision,
  version: Target.version,
  lease: Target.lease,
} as const;

/** The fields of a `KeyValue` that `Transaction.compare` can test. */
export type ComparedField = "value" | "revision" | "createRevision" | "version" | "lease";
/** What a field is compared with: a value of the namespace, a lease ID, or a non-negative integer. */
export type Operand<In, Name extends ComparedField> = Name extends "value"
  ? In
  : Name extends "lease"
    ? Uint8Array
    : number;

/** When a written key expires. At most one of these may be set. */
export interface PutSettings {
  /** Time to live in milliseconds, an integer of at least 1. The key never expires earlier. Default: no expiry. */
  readonly ttlMs?: number | undefined;
  /** Attaches the key to a lease, or a lease ID. The key is deleted when the lease expires or is revoked. */
  readonly lease?: Pick<Lease, "id"> | Uint8Array | undefined;
  /** Preserves the key's existing lease or TTL. Default: false. */
  readonly keepTtl?: boolean | undefined;
}

export const putSettingNames: OptionNames<PutSettings> = {
  ttlMs: true,
  lease: true,
  keepTtl: "boolean",
};

/** The outcome of `Transaction.commit`. `reads` holds one result per `read`, in order. */
export type TransactionResult<Reads, OtherwiseReads> =
  | {
      /** All checks passed, and the operations were applied. */
      readonly ok: true;
      /** The store's revision after the transaction. */
      readonly revision: number;
      /** The results of the `read` operations: an entry or undefined for a key, and an array for a range. */
      readonly reads: Reads;
    }
  | {
      /** A check failed, so only the `otherwise` operations were applied. */
      readonly ok: false;
      /** The store's revision after the `otherwise` operations. */
      readonly revision: number;
      /** The results of the `read` operations in `otherwise`. */
      readonly reads: OtherwiseReads;
    };

/**
 * A list of operations that are applied atomically if all checks pass. The transaction is isolated: no client sees
 * partial results, and no other write can come between the checks and the operations.
 *
 * ```ts
 * const entry = await clerk.getEntry("stock");
 * const done = await clerk
 *   .transaction()
 *   .check("stock", entry?.revision ?? null)
 *   .put("stock", "7")
 *   .delete("reserved:1")
 *   .commit();
 * if (!done.ok) // "stock" was modified concurrently.
 * ```
 *
 * Operations execute in order: a read sees earlier writes, but not later ones. A transaction is limited to 8,192
 * checks and operations in total and 16 MiB of results, or to 1,024 reads if it has nothing else. Each `commit` executes
 * a separate transaction.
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

  /** @internal */
  constructor(calls: Calls, view: View<In, Out>) {
    this.#calls = calls;
    this.#view = view;
  }

  /**
   * Requires that `target` was last modified at `revision`. Pass null to require that the key does not exist, or that
   * the range is empty.
   */
  check(target: Key | KeyRange, revision: number | null): this {
    return this.compare(target, "revision", "=", revision ?? 0);
  }

  /**
   * Adds a condition on a key, or on every key in a range. For a missing key, numeric fields are 0 and value
   * comparisons fail.
   */
  compare<Name extends ComparedField>(
    target: Key | KeyRange,
    field: Name,
    relation: "=" | "!=" | "<" | ">",
    operand: Operand<In, Name>,
  ): this {
    if (!Object.hasOwn(targets, field) || !Object.hasOwn(relations, relation))
      throw invalidArgument(`unsupported comparison: ${field} ${relation}`);
    const { key, end } = this.#view.range(target);
    const { number, value } = this.#encodeOperand(field, operand);
    const how = relations[relation];
    this.#compares.push({ key, end, target: targets[field], relation: how, number, value });
    return this;
  }

  /**
   * Requires that this process still holds a lock or leadership. This fencing check is the only protection against a
   * process that was paused until after its lock expired.
   */
  holding({ key, token }: Held): this {
    // Without a key, the comparison would always succeed.
    if (!isUint8Array(key)) throw invalidArgument("expected a lock or leadership (missing await?)");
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

  /** Adds an integer to the value of `key`; a missing key counts as 0. */
  add(key: Key, amount: number): this {
    return this.#add(addOperation(this.#view, key, amount));
  }

  /** Deletes a key, or all keys in a range. */
  delete(target: Key | KeyRange): this {
    return this.#add(deleteOperation(this.#view, target));
  }

  /** Reads a key. Its entry, or undefined if it does not exist, is appended to the result's `reads`. */
  read(key: Key): Transaction<In, Out, [...Reads, KeyValue<Out> | undefined], OtherwiseReads>;
  /** Reads a range. The array of its entries is appended to the result's `reads`. */
  read(
    range: KeyRange,
    settings?: ReadSettings,
  ): Transaction<In, Out, [...Reads, KeyValue<Out>[]], OtherwiseReads>;
  read(target: Key | KeyRange, settings?: ReadSettings): unknown {
    checkOptions("transaction.read", settings, readSettingNames);
    const read = rangeRead(this.#view, target, settings ?? {});
    return this.#add({ kind: OperationKind.read, read });
  }

  /** Sets the operations to execute if a check fails. `build` adds them, and must not add checks. */
  otherwise<Others extends readonly unknown[]>(
    build: (steps: Transaction<In, Out>) => Transaction<In, Out, Others>,
  ): Transaction<In, Out, Reads, Others> {
    const steps = build(new Transaction(this.#calls, this.#view));
    if (steps.#compares.length > 0 || steps.#otherwise !== null)
      throw invalidArgument("`otherwise` must not contain checks");
    this.#otherwise = steps;
    return this as unknown as Transaction<In, Out, Reads, Others>;
  }

  /**
   * Executes the transaction at most once, regardless of retries. A failed check is not an error.
   * @throws ClerkError if the transaction could not be executed, or if it was applied but its results can't be
   *   decoded or were compacted before a retry. In the latter case `mayHaveHappened` is true.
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
      ? await steps
          .#collectReads(reply, this.#calls.withDeadline(call!.deadline, options))
          .catch((error: unknown) => {
            throw steps.#operations.every(isRead) ? error : toAppliedError(error);
          })
      : [];
    const result = { ok, revision: reply.revision, reads };
    return result as unknown as TransactionResult<Reads, OtherwiseReads>;
  }

  #add(operation: Operation): this {
    this.#operations.push(operation);
    return this;
  }

  #encodeOperand(field: ComparedField, operand: unknown): { number?: number; value?: Uint8Array } {
    if (field === "value") return { value: this.#view.encode(operand as In) };
    if (field === "lease") return { value: operand as Uint8Array };
    checkInteger(operand as number, 0, field);
    return { number: operand as number };
  }

  // --- committing

  /** Read-only transactions bypass the Raft log. */
  #call(options: CallOptions | undefined): Call<KvReply> {
    const operations = this.#operations;
    if (this.#compares.length === 0 && operations.length > 0 && operations.every(isRead)) {
      const reads = operations.map(({ read }) => read!);
      return new ReadCall("transaction", { reads }, rawReply, options);
    }
    const steps = {
      compares: this.#compares,
      operations,
      otherwise: this.#otherwise === null ? [] : this.#otherwise.#operations,
    };
    return new WriteCall("transaction", steps, rawReply, options);
  }

  /** Only the results of a `ReadCall` can be truncated. */
  async #collectReads(reply: KvReply, options: CallOptions | undefined): Promise<unknown[]> {
    const reads: unknown[] = [];
    for (const [index, { read }] of this.#operations.entries()) {
      if (read === undefined) continue;
      const result = reply.results[index];
      if (result === undefined) throw readsCompacted();
      const rest = await readRest(this.#calls, read, result, reply.revision, options);
      const entries = [...result.entries, ...rest].map((entry) => this.#view.entry(entry));
      reads.push(read.end.length === 0 ? entries[0] : entries);
    }
    return reads;
  }
}

// --- operations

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
  if (ttlMs !== undefined) checkInteger(ttlMs, 1, "ttlMs");
  if (Number(ttlMs !== undefined) + Number(lease !== undefined) + Number(keepLease === true) > 1)
    throw invalidArgument("ttlMs, lease and keepTtl are mutually exclusive");
  const kept = { ttlMs, lease: lease === undefined ? undefined : leaseId(lease), keepLease };
  return { kind, key: view.key(key), value: view.encode(value), ...kept };
}

/** @throws ClerkError INVALID_ARGUMENT for an invalid lease, because the key would silently never expire. */
function leaseId(lease: Pick<Lease, "id"> | Uint8Array): Uint8Array {
  const id = isUint8Array(lease) ? lease : lease.id;
  if (isUint8Array(id) && id.length > 0) return id;
  throw invalidArgument("expected a lease or a lease ID (missing await?)");
}

/** Builds a transaction that resets a key's TTL only if the key exists. */
export function touchSteps(
  view: View<never, unknown>,
  key: Key,
  ttlMs: number,
): { readonly compares: Init<Compare>[]; readonly operations: Operation[] } {
  checkInteger(ttlMs, 1, "ttlMs");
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
  checkInteger(amount, -Number.MAX_SAFE_INTEGER, "the amount");
  return { kind: OperationKind.add, key: view.key(key), number: amount };
}

export function deleteOperation(view: View<never, unknown>, target: Key | KeyRange): Operation {
  return { kind: OperationKind.delete, ...view.range(target) };
}

// --- helpers

function isRead({ read }: Operation): boolean {
  return read !== undefined;
}

/** Marks an error that occurred after the transaction was applied, such as an undecodable value. */
function toAppliedError(error: unknown): unknown {
  if (!(error instanceof ClerkError) || error.mayHaveHappened) return error;
  const explanation = `the transaction was applied, but one of its reads failed: ${error.message}`;
  return new ClerkError(error.code, explanation, {
    mayHaveHappened: true,
    cause: error,
    key: error.key,
  });
}

/** Error for a transaction whose reply was lost and whose revision was compacted before the retry. */
function readsCompacted(): ClerkError {
  const explanation = "the transaction was applied, but its read results are no longer available";
  return new ClerkError("COMPACTED", explanation, { mayHaveHappened: true });
}
