import { formatValue } from "../lib/errors.js";
import { toLatin1 } from "../lib/bytes.js";
import type { OptionNames } from "../lib/optionNames.js";
import {
  OperationKind,
  Outcome,
  Relation,
  Target,
  type KvEntry as StoredEntry,
  type KvReply,
} from "../proto/keyValue.js";
import { callOptionNames, type CallOptions } from "./calls/call.js";
import type { Calls } from "./calls/calls.js";
import { ItemStream, type ItemSource } from "./calls/itemStream.js";
import { GetCall, ReadCall, WriteCall } from "./calls/callKinds.js";
import { text, type ValueCodec } from "./codecs.js";
import { checkOptions, checkInteger, ClerkError, invalidArgument } from "./clerkError.js";
import {
  readSettingNames,
  Pages,
  rangeRead,
  readValues,
  toReadSource,
  type ReadSettings,
  type ReadSource,
} from "./list.js";
import { Election } from "./locks/election.js";
import type { Lease, LeaseOptions } from "./locks/lease.js";
import type { LeaseManager } from "./locks/leaseManager.js";
import { lock, tryLock, withLock, type Held, type Lock, type LockOptions } from "./locks/lock.js";
import { QueueClient } from "./locks/queueClient.js";
import {
  putSettingNames,
  addOperation,
  appendOperation,
  deleteOperation,
  putOperation,
  touchSteps,
  Transaction,
  type PutSettings,
} from "./transaction.js";
import type { Updates } from "./updates.js";
import type { KeyValue, Key, KeyRange, View } from "./view.js";
import {
  watchOptionNames,
  WatchEvents,
  type WatchEvent,
  type WatchOptions,
} from "./watch/watchEvents.js";

/** The result of a write. */
export interface WriteResult {
  /** The store's revision after the write. */
  readonly revision: number;
}

/** The result of `Namespace.delete`. Deleting nothing is not an error. */
export interface DeleteResult extends WriteResult {
  /** Number of keys deleted. */
  readonly count: number;
}

/** Options of `Namespace.put`. At most one of `ttlMs`, `lease` and `keepTtl` may be set. */
export interface PutOptions extends PutSettings, CallOptions {}

const putOptionNames: OptionNames<PutOptions> = { ...putSettingNames, ...callOptionNames };

/** Options of `Namespace.putIfAbsent`: those of `put`, except that a new key has no TTL to keep. */
export type PutIfAbsentOptions = Omit<PutOptions, "keepTtl">;

const putIfAbsentOptionNames: OptionNames<PutIfAbsentOptions> = {
  ttlMs: true,
  lease: true,
  ...callOptionNames,
};

/** Options of all reads. By default, a read is linearizable and goes to the leader. */
export interface ReadOptions extends CallOptions, ReadSource {
  /** Read at this past revision. Fails with COMPACTED if it is older than the retained history. Default: the latest. */
  readonly revision?: number | undefined;
}

const readOptionNames: OptionNames<ReadOptions> = {
  revision: true,
  nearest: "boolean",
  maxAgeMs: true,
  ...callOptionNames,
};

/** Options of `Namespace.list`. */
export interface ListOptions extends ReadOptions, ReadSettings {
  /** Do not transfer the values; `value` is then undefined. Default: false. */
  readonly keysOnly?: boolean | undefined;
}

const listOptionNames: OptionNames<ListOptions> = {
  keysOnly: "boolean",
  ...readSettingNames,
  ...readOptionNames,
};

/**
 * A view of the keys under a prefix, with a codec for their values. The prefix is added and stripped transparently. A
 * `Clerk` is the root namespace, with byte values.
 *
 * ```ts
 * const users = clerk.namespace("user/").withCodec(json<User>());
 * await users.put("1", { name: "Ada" }, { ttlMs: 60_000 });
 * for await (const { key, value } of users.list({ prefix: "" })) console.log(key, value.name);
 * ```
 *
 * Failed calls reject with a `ClerkError`. Unknown options fail with INVALID_ARGUMENT.
 */
export class Namespace<In = string | Uint8Array, Out = Buffer> {
  readonly #calls: Calls;
  readonly #leases: LeaseManager;
  readonly #updates: Updates;
  readonly #view: View<In, Out>;

  /** @internal */
  constructor(calls: Calls, leases: LeaseManager, updates: Updates, view: View<In, Out>) {
    this.#calls = calls;
    this.#leases = leases;
    this.#updates = updates;
    this.#view = view;
  }

  /** Returns a nested namespace for the keys that start with `prefix`. */
  namespace(prefix: Key): Namespace<In, Out> {
    return new Namespace(this.#calls, this.#leases, this.#updates, this.#view.below(prefix));
  }

  /** Returns a view of the same keys with another codec: `json<User>()`, `text`, `bytes`, or your own. */
  withCodec<OtherIn, OtherOut>(codec: ValueCodec<OtherIn, OtherOut>): Namespace<OtherIn, OtherOut> {
    return new Namespace(this.#calls, this.#leases, this.#updates, this.#view.withCodec(codec));
  }

  // --- writing

  /**
   * Sets `key` to `value`. Without `ttlMs`, `lease` or `keepTtl`, the key never expires. A key may have up to 64 KiB,
   * and a whole request up to `maxRequestBytes` (4 MiB by default).
   * @throws ClerkError TOO_LARGE, STORE_FULL or LEASE_NOT_FOUND.
   */
  put(key: Key, value: In, options?: PutOptions): Promise<WriteResult> {
    return this.#calls.run(() => {
      checkOptions("put", options, putOptionNames);
      const operations = [putOperation(this.#view, key, value, options)];
      return new WriteCall("put", { operations }, toWriteResult, options);
    });
  }

  /**
   * Creates `key` and returns true, or returns false if it exists, leaving its value and TTL unchanged. A retry returns
   * the outcome of the first attempt, so a call never mistakes its own write for that of another client.
   */
  putIfAbsent(key: Key, value: In, options?: PutIfAbsentOptions): Promise<boolean> {
    return this.#calls.run(() => {
      checkOptions("putIfAbsent", options, putIfAbsentOptionNames);
      const put = putOperation(this.#view, key, value, options);
      const isAbsent = {
        key: put.key,
        target: Target.version,
        relation: Relation.equal,
        number: 0,
      };
      const steps = { compares: [isAbsent], operations: [put] };
      return new WriteCall("putIfAbsent", steps, isOk, options);
    });
  }

  /**
   * Resets the TTL of `key` without resending its value. Returns false if the key does not exist.
   * @param ttlMs milliseconds from now, an integer of at least 1.
   */
  touch(key: Key, ttlMs: number, options?: CallOptions): Promise<boolean> {
    return this.#calls.run(() => {
      checkOptions("touch", options, callOptionNames);
      const steps = touchSteps(this.#view, key, ttlMs);
      return new WriteCall("touch", steps, isOk, options);
    });
  }

  /**
   * Appends bytes to the value of `key`; a missing key counts as empty.
   * @throws ClerkError VALUE_TOO_LARGE if the value would exceed 16 MiB.
   */
  append(key: Key, tail: Key, options?: CallOptions): Promise<WriteResult> {
    return this.#calls.run(() => {
      checkOptions("append", options, callOptionNames);
      const operations = [appendOperation(this.#view, key, tail)];
      return new WriteCall("append", { operations }, toWriteResult, options);
    });
  }

  /**
   * Atomically adds an integer to the value of `key` and returns the sum. A missing key counts as 0. The value is
   * stored in decimal, so `getString` and `json` can read it.
   * @param amount a safe integer, which may be negative.
   * @throws ClerkError NOT_A_NUMBER if the value is not an integer, or the sum is not a safe integer.
   */
  add(key: Key, amount: number, options?: CallOptions): Promise<number> {
    return this.#calls.run(() => {
      checkOptions("add", options, callOptionNames);
      const addition = addOperation(this.#view, key, amount);
      const read = { kind: OperationKind.read, read: { key: addition.key } };
      return new WriteCall("add", { operations: [addition, read] }, getSum, options);
    });
  }

  /**
   * Atomically replaces the value of `key` with the result of `change`, and returns that result. On a write conflict,
   * `change` is called again with the newer value. It receives undefined for a missing key, and may return undefined to
   * leave the key unchanged. The TTL is preserved. If `change` throws, the update rejects with that error. Each of
   * these outcomes takes effect only if `change` saw the current value.
   *
   * ```ts
   * await clerk.withCodec(json<number>()).update("stock", (stock = 0) => stock + 12);
   * ```
   *
   * Concurrent updates of one key by this Clerk are batched into one transaction unless they have options, so other
   * clients may see only the last value. The timeout of a batched update starts when the previous transaction
   * completes; with `options.timeoutMs` it starts immediately.
   */
  async update(
    key: Key,
    change: (value: Out | undefined) => In | undefined,
    options?: CallOptions,
  ): Promise<In | undefined> {
    checkOptions("update", options, callOptionNames);
    let result: In | undefined;
    const changeBytes = (value: Uint8Array | undefined): Uint8Array | undefined => {
      // Copy the bytes, because `change` may mutate them and other updates share the same value.
      result = change(value && this.#view.decode(key, Uint8Array.from(value)));
      return result === undefined ? undefined : this.#view.encode(result);
    };
    await this.#updates.update(this.#view.key(key), changeBytes, options);
    return result;
  }

  /**
   * Atomically deletes a key, or all keys in a range.
   * @throws ClerkError TOO_MANY_KEYS if the range exceeds the server's `maxKeysPerRequest`.
   */
  delete(target: Key | KeyRange, options?: CallOptions): Promise<DeleteResult> {
    return this.#calls.run(() => {
      checkOptions("delete", options, callOptionNames);
      const operations = [deleteOperation(this.#view, target)];
      return new WriteCall("delete", { operations }, toDeleteResult, options);
    });
  }

  /** Starts building an atomic, conditional transaction. */
  transaction(): Transaction<In, Out> {
    return new Transaction(this.#calls, this.#view);
  }

  // --- reading

  /** Performs a linearizable read of `key`. Returns `undefined` if the key does not exist. */
  get(key: Key, options?: ReadOptions): Promise<Out | undefined> {
    const decode = ({ value }: Found) => value && this.#view.decode(key, value);
    return this.#getValue("get", key, decode, options);
  }

  /** Like `get`, but decodes the value as UTF-8 regardless of the codec. */
  getString(key: Key, options?: ReadOptions): Promise<string | undefined> {
    return this.#getValue("getString", key, toText, options);
  }

  /**
   * Reads several keys at one revision. Returns one value per key, in order, with `undefined` for a missing key.
   *
   * ```ts
   * const [ada, grace] = await users.getMany(["ada", "grace"]);
   * ```
   *
   * This takes one request, unless there are more than 1,024 keys or they do not fit in one request or reply. Further
   * requests read the same revision and share `timeoutMs`, and may fail with COMPACTED under heavy write load.
   */
  async getMany(keys: readonly Key[], options: ReadOptions = {}): Promise<(Out | undefined)[]> {
    checkOptions("getMany", options, readOptionNames);
    if (!Array.isArray(keys))
      throw invalidArgument(`getMany expects an array of keys, not ${formatValue(keys)}`);
    // Copy the array, because the caller may modify it before the reply arrives.
    const names: readonly Key[] = Array.from(keys);
    const stored = names.map((key) => this.#view.key(key));
    const values = await readValues(this.#calls, stored, checkRevision(options) ?? 0, options);
    return values.map((value, at) => value && this.#view.decode(names[at]!, value));
  }

  /** Reads `key` with its revisions and TTL. Returns `undefined` if the key does not exist. */
  getEntry(key: Key, options: ReadOptions = {}): Promise<KeyValue<Out> | undefined> {
    return this.#calls.run(() => {
      checkOptions("getEntry", options, readOptionNames);
      return this.#read(
        key,
        (entry, ageMs) =>
          entry && this.#view.entry(entry, options.maxAgeMs === undefined ? undefined : ageMs),
        options,
      );
    });
  }

  /** Counts the keys in a range. */
  count(target: Key | KeyRange, options: ReadOptions = {}): Promise<number> {
    return this.#calls.run(() => {
      checkOptions("count", options, readOptionNames);
      const { key, end } = this.#view.range(target);
      const reads = [{ key, end, countOnly: true }];
      const request = { reads, revision: checkRevision(options), ...toReadSource(options) };
      return new ReadCall("count", request, getCount, options);
    });
  }

  /**
   * Iterates over a range in key order. All entries are read at one revision, however long the iteration takes. Pages
   * are fetched lazily, with one page of read-ahead. `timeoutMs` applies to each page.
   *
   * ```ts
   * for await (const { key, value } of clerk.list({ prefix: "user/" })) console.log(key, value);
   * const newest = await clerk.list({ prefix: "log/" }, { reverse: true, limit: 10 }).toArray();
   * ```
   *
   * A slow iteration under heavy write load may fail with COMPACTED. An undecodable value does not stop the iteration:
   * see `KeyValue.error`.
   */
  list(target: Key | KeyRange, options: ListOptions & KeysOnly): ItemStream<KeyValue<undefined>>;
  /** Without `keysOnly`, every entry has its decoded value. */
  list(target: Key | KeyRange, options?: ListOptions & WithValues): ItemStream<KeyValue<Out>>;
  /** If `keysOnly` is not known at compile time, the values may be undefined. */
  list(target: Key | KeyRange, options?: ListOptions): ItemStream<KeyValue<Out | undefined>>;
  list(
    target: Key | KeyRange,
    options: ListOptions = {},
  ): ItemStream<KeyValue<Out>> | ItemStream<KeyValue<undefined>> {
    checkOptions("list", options, listOptionNames);
    const { keysOnly = false } = options;
    const revision = checkRevision(options) ?? 0;
    const read = { ...rangeRead(this.#view, target, options), keysOnly };
    const pages = new Pages(this.#calls, read, revision, options);
    const view = this.#view;
    return keysOnly
      ? new ItemStream(mapped(pages, (entry) => view.toEntry(entry, undefined, pages.ageMs)))
      : new ItemStream(mapped(pages, (entry) => view.streamedEntry(entry, pages.ageMs)));
  }

  /**
   * Watches keys or ranges for changes, starting at the next revision. Every change is delivered exactly once and in
   * order, even across node failures.
   *
   * ```ts
   * for await (const event of clerk.watch({ prefix: "config/" }, { initial: true, signal })) {
   *   if (event.type === "reset") config = new Map(event.entries.map((e) => [e.key, e.value]));
   *   else if (event.type === "put") config.set(event.key, event.value);
   *   else config.delete(event.key);
   * }
   * ```
   *
   * If the watch falls so far behind that its next revision has been compacted, it receives a reset event with the
   * current contents of the range instead. A slow consumer applies backpressure, so events do not pile up in memory.
   *
   * `timeoutMs` applies only to establishing the watch; afterwards it reconnects indefinitely. Exiting the loop cancels
   * the watch. The loop throws when `signal` is aborted or the Clerk is closed. An undecodable value does not stop it:
   * see `KeyValue.error`.
   */
  watch(
    target: Key | KeyRange | readonly (Key | KeyRange)[],
    options: WatchOptions = {},
  ): ItemStream<WatchEvent<Out>> {
    checkOptions("watch", options, watchOptionNames);
    const targets = Array.isArray(target) ? target : [target];
    const ranges = targets.map((one: Key | KeyRange) => this.#view.range(one));
    return new ItemStream(new WatchEvents(this.#calls, this.#view, ranges, options));
  }

  // --- leases and locks

  /**
   * Creates a lease, which the Clerk renews while this process runs. Attached keys are deleted when the lease expires
   * or is revoked.
   *
   * ```ts
   * const lease = await clerk.lease({ ttlMs: 5_000 });
   * await clerk.put("online/ada", "", { lease });
   * ```
   */
  lease(options?: LeaseOptions): Promise<Lease> {
    return this.#leases.lease(options);
  }

  /**
   * Acquires the lock `name`, calls `work`, and releases the lock once `work` has settled. Resolves to the result of
   * `work`, or rejects with its error. Waits and takes options like `lock`. Locks are not reentrant.
   *
   * ```ts
   * const version = await clerk.withLock("migrations", (lock) => migrate(lock.signal));
   * ```
   *
   * `lock.signal` can't protect a paused process, so also fence each write with `clerk.transaction().holding(lock)`.
   * A failed release is not an error: the lock then expires with its TTL.
   * @throws ClerkError LEASE_EXPIRED, or CLOSED if the Clerk was closed, if `lock.signal` was aborted before `work`
   *   settled, whatever its outcome. `mayHaveHappened` is true, and `cause` is the error of `work`, or else the
   *   signal's reason.
   */
  async withLock<Result>(
    name: string,
    work: (lock: Held) => Result,
    options?: LockOptions,
  ): Promise<Awaited<Result>> {
    return await withLock(this.#queues, this.#getQueueName("locks", name), work, options);
  }

  /**
   * Acquires the lock `name`, waiting if necessary. Waiters acquire it in FIFO order. Once enqueued, a client keeps
   * waiting through cluster outages until `signal` is aborted. The caller must release the lock: prefer `withLock`.
   *
   * Each namespace has its own locks: `namespace("app/").lock("x")` does not exclude `lock("app/x")`.
   */
  lock(name: string, options?: LockOptions): Promise<Lock> {
    return lock(this.#queues, this.#getQueueName("locks", name), options);
  }

  /** Like `lock`, but returns undefined instead of waiting. */
  tryLock(name: string, options?: LockOptions): Promise<Lock | undefined> {
    return tryLock(this.#queues, this.#getQueueName("locks", name), options);
  }

  /** Returns a handle to the election `name`. Options such as `ttlMs` belong to `campaign`. */
  election(name: string, options?: never): Election {
    if (options !== undefined)
      throw invalidArgument("election takes no options: pass them to campaign");
    const view = this.#view.withCodec(text);
    return new Election(this.#queues, this.#getQueueName("elections", name), view);
  }

  // --- helpers

  get #queues(): QueueClient {
    return new QueueClient(this.#calls, this.#leases);
  }

  /** Escapes slashes, so that the key range of lock "a" does not include that of lock "a/b". */
  #getQueueName(kind: string, name: string): Uint8Array {
    if (typeof name !== "string")
      throw invalidArgument(`name must be a string, not ${formatValue(name)}`);
    return this.#view.key(`${kind}/${name.replaceAll("%", "%25").replaceAll("/", "%2F")}`);
  }

  #getValue<Result>(
    name: "get" | "getString",
    key: Key,
    toResult: (found: Found) => Result,
    options: ReadOptions | undefined,
  ): Promise<Result> {
    return this.#calls.run(() => {
      checkOptions(name, options, readOptionNames);
      if (options !== undefined && !isPlain(options))
        return this.#read(key, (entry) => toResult(entry ?? {}), options);
      return new GetCall(
        this.#view.key(key),
        ({ results }) => toResult(results[0]?.entries[0] ?? {}),
        options,
      );
    });
  }

  #read<Result>(
    key: Key,
    toResult: (entry: StoredEntry | undefined, ageMs: number | undefined) => Result,
    options: ReadOptions,
  ): ReadCall<Result> {
    const reads = [{ key: this.#view.key(key) }];
    const request = { reads, revision: checkRevision(options), ...toReadSource(options) };
    const read = ({ results, ageMs }: KvReply): Result => toResult(results[0]?.entries[0], ageMs);
    return new ReadCall("get", request, read, options);
  }
}

interface Found {
  /** Undefined if the key does not exist. */
  readonly value?: Uint8Array | undefined;
}

function checkRevision({ revision }: ReadOptions): number | undefined {
  if (revision !== undefined) checkInteger(revision, 0, "revision");
  return revision;
}

/** Returns whether this is a default read: the latest value, from the leader. */
function isPlain({ revision, nearest, maxAgeMs }: ReadOptions): boolean {
  return revision === undefined && nearest !== true && maxAgeMs === undefined;
}

/** @inline */
interface KeysOnly {
  readonly keysOnly: true;
}

/** @inline */
interface WithValues {
  readonly keysOnly?: false | undefined;
}

function toWriteResult({ revision }: KvReply): WriteResult {
  return { revision };
}

function isOk({ outcome }: KvReply): boolean {
  return outcome === Outcome.ok;
}

function toText({ value }: Found): string | undefined {
  if (value === undefined) return undefined;
  return Buffer.from(value.buffer, value.byteOffset, value.length).toString("utf8");
}

function getCount(reply: KvReply): number {
  return reply.results[0]?.count ?? 0;
}

function toDeleteResult(reply: KvReply): DeleteResult {
  if (reply.results.length === 0) throw resultCompacted("delete");
  return { revision: reply.revision, count: getCount(reply) };
}

function getSum(reply: KvReply): number {
  const entry = reply.results[1]?.entries[0];
  if (entry === undefined) throw resultCompacted("add");
  return Number(toLatin1(entry.value));
}

/** Error for a write whose reply was lost and whose revision was compacted before the retry. */
function resultCompacted(name: string): ClerkError {
  const explanation = `the ${name} was applied, but its result is no longer available`;
  return new ClerkError("COMPACTED", explanation, { mayHaveHappened: true });
}

function mapped<From, To>(source: ItemSource<From>, map: (item: From) => To): ItemSource<To> {
  return {
    next: async () => (await source.next())?.map(map) ?? null,
    end: () => source.end(),
  };
}
