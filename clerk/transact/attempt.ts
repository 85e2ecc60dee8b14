import { noBytes, toLatin1 } from "../../lib/bytes.js";
import { quoteKey } from "../../lib/escape.js";
import { areOverlapping, type Range } from "../../proto/keyValue.js";
import type { UpdateOptions } from "../calls/updates.js";
import { checkOptions } from "../checks.js";
import { invalidArgument } from "../clerkError.js";
import { putSettingNames, type PutSettings, type Transaction } from "../transaction.js";
import type { DefaultOut } from "../values/codecs.js";
import { JsonEdit } from "../values/jsonEdit.js";
import type { Key, KeyRange, KeyValue } from "../view.js";
import type { ReadSet } from "./readSet.js";

/** What one run of the function has done so far, in all namespaces. Keys are indexed by their Latin-1 text. */
export class AttemptState {
  readonly reads: ReadSet;
  /** An edit for each key whose read has started. */
  readonly edits = new Map<string, JsonEdit>();
  readonly written = new Set<string>();
  readonly deletedRanges: Range[] = [];
  hasConditions = false;
  hasEnded = false;

  constructor(reads: ReadSet) {
    this.reads = reads;
  }

  /** Whether there is anything to send. */
  get hasSteps(): boolean {
    return this.hasConditions || this.written.size + this.deletedRanges.length > 0;
  }

  isWritten(key: Uint8Array): boolean {
    return (
      this.written.has(toLatin1(key)) ||
      this.deletedRanges.some((range) => areOverlapping(range, { key, end: noBytes }))
    );
  }
}

/**
 * The argument of the function of `Namespace.transact`. Its reads all see one revision. Its writes are collected, and
 * are committed once the function has returned.
 */
export class TransactionAttempt<In = string | Uint8Array, Out = DefaultOut<In>> {
  readonly #state: AttemptState;
  readonly #transaction: Transaction<In, Out>;

  /** @internal */
  constructor(state: AttemptState, transaction: Transaction<In, Out>) {
    this.#state = state;
    this.#transaction = transaction;
  }

  /** Continues in another namespace of the same Clerk, with its prefix, codec and types. */
  in<OtherIn, OtherOut>(namespace: {
    /** See `Namespace.transaction`. */
    transaction(): Transaction<OtherIn, OtherOut>;
  }): TransactionAttempt<OtherIn, OtherOut> {
    return new TransactionAttempt(this.#state, this.#open.in(namespace));
  }

  /**
   * Returns the value of `key`, or `undefined` if the key does not exist.
   * @throws ClerkError INVALID_ARGUMENT if an earlier step writes `key`.
   */
  async get(key: Key, options?: never): Promise<Out | undefined> {
    return (await this.getEntry(key, options))?.value;
  }

  /** Like `get`, but with the key's revisions and TTL. */
  async getEntry(key: Key, options?: never): Promise<KeyValue<Out> | undefined> {
    if (options !== undefined)
      throw invalidArgument("a read takes no options here: pass timeoutMs and signal to transact");
    const state = this.#state;
    const { view } = this.#open;
    const stored = view.key(key);
    const name = toLatin1(stored);
    if (state.isWritten(stored))
      throw invalidArgument(
        `${quoteKey(stored)} is read after it was written, but writes take effect only at the commit: read it first, and keep its new value in a variable`,
      );
    const edit = state.edits.get(name) ?? new JsonEdit();
    state.edits.set(name, edit);
    const entry = await state.reads.read(stored);
    return entry && edit.run(() => view.entry(entry));
  }

  /**
   * Sets `key` to `value`. If the function has read `key`, this keeps its TTL or lease and the fields that the schema
   * doesn't know, as `update` does. `keepTtl: false` removes the expiry.
   */
  put(key: Key, value: In, settings?: PutSettings): this {
    checkOptions("transaction.put", settings, putSettingNames);
    const { ttlMs, lease, keepTtl } = settings ?? {};
    const keepsExpiry = ttlMs === undefined && lease === undefined && keepTtl === undefined;
    return this.#write(key, (transaction, edit) => {
      if (edit === undefined) transaction.put(key, value, settings);
      else edit.run(() => transaction.put(key, value, keepsExpiry ? { keepTtl: true } : settings));
    });
  }

  /** See `Transaction.add`. It does not read `key`, so concurrent additions don't conflict. */
  add(key: Key, amount: number, settings?: Pick<UpdateOptions, "initialTtlMs">): this {
    return this.#write(key, (transaction) => transaction.add(key, amount, settings));
  }

  /** Deletes `key`. */
  delete(key: Key, options?: never): this {
    return this.#write(key, (transaction) => transaction.delete(key, options));
  }

  /** Deletes all keys that a range has at the time of the commit. */
  deleteRange(range: KeyRange, options?: never): this {
    const { view } = this.#open.deleteRange(range, options);
    this.#state.deletedRanges.push(...view.ranges(range));
    return this;
  }

  /** See `Transaction.check`. If the condition is false at the commit, `transact` fails with CHECK_FAILED. */
  check(key: Key, revision: number | null): this {
    this.#open.check(key, revision);
    this.#state.hasConditions = true;
    return this;
  }

  /** See `Transaction.holding`. If the lock is lost by the time of the commit, `transact` fails with CHECK_FAILED. */
  holding(held: Parameters<Transaction["holding"]>[0]): this {
    this.#open.holding(held);
    this.#state.hasConditions = true;
    return this;
  }

  /**
   * Returns the underlying transaction, for a recipe's steps on its reserved keys, which the function can't read.
   * @internal
   */
  unwrap(): Transaction<In, Out> {
    const transaction = this.#open;
    this.#state.hasConditions = true;
    return transaction;
  }

  #write(key: Key, addStep: (transaction: Transaction<In, Out>, edit?: JsonEdit) => void): this {
    const name = toLatin1(this.#open.view.key(key));
    addStep(this.#transaction, this.#state.edits.get(name));
    this.#state.written.add(name);
    return this;
  }

  get #open(): Transaction<In, Out> {
    if (!this.#state.hasEnded) return this.#transaction;
    throw invalidArgument(
      "the transaction has ended, so this step is not a part of it: await every read before the function of transact returns",
    );
  }
}
