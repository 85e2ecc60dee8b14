import { latin1Of } from "../lib/bytes.js";
import type { OptionNames } from "../lib/optionNames.js";
import {
  OperationKind,
  Outcome,
  type KvEntry as StoredEntry,
  type KvReply,
} from "../proto/keyValue.js";
import { callOptionNames, type CallOptions } from "./calls/call.js";
import type { Calls } from "./calls/calls.js";
import { ItemStream, type ItemSource } from "./calls/itemStream.js";
import { GetCall, ReadCall, WriteCall } from "./calls/requests.js";
import type { ValueCodec } from "./codecs.js";
import { checkOptions, checkWhole, ClerkError } from "./errors.js";
import {
  readSettingNames,
  Pages,
  rangeRead,
  sourceOf,
  type ReadSettings,
  type ReadSource,
} from "./list.js";
import { Election } from "./locks/election.js";
import type { Lease, LeaseOptions } from "./locks/lease.js";
import type { Leases } from "./locks/leases.js";
import { lock, tryLock, type Lock, type LockOptions } from "./locks/lock.js";
import { Queue } from "./locks/queue.js";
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
export interface Written {
  /** The store's revision after the write. */
  readonly revision: number;
}

export interface Deleted extends Written {
  /** How many keys were deleted. */
  readonly count: number;
}

export interface PutOptions extends PutSettings, CallOptions {}

const putOptionNames: OptionNames<PutOptions> = { ...putSettingNames, ...callOptionNames };

export interface ReadOptions extends CallOptions, ReadSource {
  /**
   * Read the store as it was at this revision. It remembers the latest changes only; an older revision
   * fails with COMPACTED. Default: the newest.
   */
  readonly revision?: number | undefined;
}

const readOptionNames: OptionNames<ReadOptions> = {
  revision: true,
  nearest: "boolean",
  maxAgeMs: true,
  ...callOptionNames,
};

export interface ListOptions extends ReadOptions, ReadSettings {
  /** Entries come without values. */
  readonly keysOnly?: boolean | undefined;
}

const listOptionNames: OptionNames<ListOptions> = {
  keysOnly: "boolean",
  ...readSettingNames,
  ...readOptionNames,
};

/**
 * The keys that begin with a prefix, which the application does not see, and values by a codec. A
 * `Clerk` is the namespace of all keys, with values that are bytes.
 *
 *     const users = clerk.namespace("user/").withCodec(json<User>());
 *     await users.put("1", { name: "Ada" }, { ttlMs: 60_000 });
 *     for await (const { key, value } of users.list({ prefix: "" })) console.log(key, value.name);
 *
 * Every call rejects with a `ClerkError` when it fails. An unknown option is an INVALID_ARGUMENT.
 */
export class Namespace<In = string | Uint8Array, Out = Buffer> {
  readonly #calls: Calls;
  readonly #leases: Leases;
  readonly #updates: Updates;
  readonly #view: View<In, Out>;

  /** Applications call `Clerk.namespace`. */
  constructor(calls: Calls, leases: Leases, updates: Updates, view: View<In, Out>) {
    this.#calls = calls;
    this.#leases = leases;
    this.#updates = updates;
    this.#view = view;
  }

  /** The keys of this namespace that begin with `prefix`. */
  namespace(prefix: Key): Namespace<In, Out> {
    return new Namespace(this.#calls, this.#leases, this.#updates, this.#view.below(prefix));
  }

  /** The same keys, with other values: `json<User>()`, `text`, `bytes`, or a codec of your own. */
  withCodec<OtherIn, OtherOut>(codec: ValueCodec<OtherIn, OtherOut>): Namespace<OtherIn, OtherOut> {
    return new Namespace(this.#calls, this.#leases, this.#updates, this.#view.withCodec(codec));
  }

  // --- writing

  /** Sets `key` to `value`. Without `ttlMs`, `lease` or `keepTtl` the key lives until it is deleted. */
  put(key: Key, value: In, options?: PutOptions): Promise<Written> {
    return this.#calls.run(() => {
      checkOptions("put", options, putOptionNames);
      const operations = [putOperation(this.#view, key, value, options)];
      return new WriteCall("put", { operations }, writtenOf, options);
    });
  }

  /**
   * Lets `key` live for `ttlMs` from now on, without sending its value again. Returns false if there is no
   * such key.
   */
  touch(key: Key, ttlMs: number, options?: CallOptions): Promise<boolean> {
    return this.#calls.run(() => {
      checkOptions("touch", options, callOptionNames);
      return new WriteCall("touch", touchSteps(this.#view, key, ttlMs), isOk, options);
    });
  }

  /** Appends bytes to the value of `key`; a missing key counts as empty. */
  append(key: Key, tail: Key, options?: CallOptions): Promise<Written> {
    return this.#calls.run(() => {
      checkOptions("append", options, callOptionNames);
      const operations = [appendOperation(this.#view, key, tail)];
      return new WriteCall("append", { operations }, writtenOf, options);
    });
  }

  /**
   * Adds a whole number to the one in `key`, and returns the sum. A missing key counts as 0. The value is
   * the number in decimal digits, so that `getString` and `json` can read it.
   * @throws ClerkError NOT_A_NUMBER
   */
  add(key: Key, amount: number, options?: CallOptions): Promise<number> {
    return this.#calls.run(() => {
      checkOptions("add", options, callOptionNames);
      const addition = addOperation(this.#view, key, amount);
      const read = { kind: OperationKind.read, read: { key: addition.key } };
      return new WriteCall("add", { operations: [addition, read] }, sumOf, options);
    });
  }

  /**
   * Replaces the value of `key` by the result of `change`, and returns it. Nobody else's write comes in between:
   * when somebody was faster, `change` is called again with the newer value. It gets undefined when there is no
   * such key. If it returns undefined, the key stays as it is. The key keeps its time to live. If it throws, the
   * update rejects with that error. Each of these outcomes counts only if `change` saw the current value.
   *
   *     await clerk.withCodec(json<number>()).update("stock", (stock = 0) => stock + 12);
   *
   * Updates of one key that this Clerk makes at the same time share a transaction, unless they have options. So
   * others may see only the last of their values. The time-out of such an update begins when the transaction before
   * it has ended; with `options.timeoutMs` it begins at once.
   */
  async update(
    key: Key,
    change: (value: Out | undefined) => In | undefined,
    options?: CallOptions,
  ): Promise<In | undefined> {
    checkOptions("update", options, callOptionNames);
    let result: In | undefined;
    const changeBytes = (value: Uint8Array | undefined): Uint8Array | undefined => {
      // `change` may write to its bytes, and other updates begin with the same value.
      result = change(value && this.#view.decode(key, Uint8Array.from(value)));
      return result === undefined ? undefined : this.#view.encode(result);
    };
    await this.#updates.update(this.#view.key(key), changeBytes, options);
    return result;
  }

  /** Deletes a key, or all keys in a range. */
  delete(target: Key | KeyRange, options?: CallOptions): Promise<Deleted> {
    return this.#calls.run(() => {
      checkOptions("delete", options, callOptionNames);
      const operations = [deleteOperation(this.#view, target)];
      return new WriteCall("delete", { operations }, deletedOf, options);
    });
  }

  /** Several steps that take effect together, and only if checks hold. */
  transaction(): Transaction<In, Out> {
    return new Transaction(this.#calls, this.#view);
  }

  // --- reading

  /** Reads the value of `key`, linearizably; `undefined` when there is no such key. */
  get(key: Key, options?: ReadOptions): Promise<Out | undefined> {
    return this.#getValue("get", key, (found) => this.#valueOf(key, found), options);
  }

  /** As `get`, but decodes the value as UTF-8, whatever the codec is. */
  getString(key: Key, options?: ReadOptions): Promise<string | undefined> {
    return this.#getValue("getString", key, textOf, options);
  }

  /** Reads `key` with its revisions and its time to live; `undefined` when there is no such key. */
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

  /** How many keys are in a range. */
  count(target: Key | KeyRange, options: ReadOptions = {}): Promise<number> {
    return this.#calls.run(() => {
      checkOptions("count", options, readOptionNames);
      const { key, end } = this.#view.range(target);
      const reads = [{ key, end, countOnly: true }];
      const request = { reads, revision: checkRevision(options), ...sourceOf(options) };
      return new ReadCall("count", request, countOf, options);
    });
  }

  /**
   * The entries of a range in the order of their keys, all as they were at one revision, however long the
   * loop takes. Pages are fetched as the loop needs them, one ahead. `timeoutMs` is for each page.
   *
   *     for await (const { key, value } of clerk.list({ prefix: "user/" })) console.log(key, value);
   *     const newest = await clerk.list({ prefix: "log/" }, { reverse: true, limit: 10 }).toArray();
   *
   * A loop that takes very long, while much is written, may fail with COMPACTED. A value that the codec
   * rejects does not end the loop: see `Entry.error`.
   */
  list(target: Key | KeyRange, options: ListOptions & KeysOnly): ItemStream<KeyValue<undefined>>;
  list(target: Key | KeyRange, options?: ListOptions & WithValues): ItemStream<KeyValue<Out>>;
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
      ? new ItemStream(mapped(pages, (entry) => view.entryOf(entry, undefined, pages.ageMs)))
      : new ItemStream(mapped(pages, (entry) => view.streamedEntry(entry, pages.ageMs)));
  }

  /**
   * What changes in a range, from the next revision on. Every change is reported exactly once, in order,
   * also when the watched node fails.
   *
   *     for await (const event of clerk.watch({ prefix: "config/" }, { initial: true, signal })) {
   *       if (event.type === "reset") config = new Map(event.entries.map((e) => [e.key, e.value]));
   *       else if (event.type === "put") config.set(event.key, event.value);
   *       else config.delete(event.key);
   *     }
   *
   * The store remembers the latest changes only. A watch that was cut off or slow for too long gets a
   * reset event instead of what it has missed: everything that is in the range now. A slow loop holds
   * back the node and needs no memory.
   *
   * `timeoutMs` is for the beginning: a watch that has begun waits for as long as no node can be reached.
   * The loop ends when it is left, and throws when `signal` is aborted or the Clerk is closed. A value that the codec
   * rejects does not end it: see `Entry.error`.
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
   * Creates a lease, which the Clerk renews for as long as this process runs. Keys that were put with it
   * are deleted when it ends.
   *
   *     const lease = await clerk.lease({ ttlMs: 5_000 });
   *     await clerk.put("online/ada", "", { lease });
   */
  lease(options?: LeaseOptions): Promise<Lease> {
    return this.#leases.lease(options);
  }

  /**
   * Waits until nobody else holds the lock `name`. Waiting clients get it in the order in which they asked. A client
   * that has begun to wait goes on while no node can be reached, until `signal` is aborted.
   *
   *     const lock = await clerk.lock("migrations", { signal });
   *     try {
   *       await migrate(lock.signal);
   *     } finally {
   *       await lock.release();
   *     }
   *
   * Each namespace has its own locks: `namespace("app/").lock("x")` does not exclude `lock("app/x")`.
   *
   * `lock.signal` does not help a process that was paused. So let each write demand the lock, too:
   * `clerk.transaction().holding(lock)`.
   */
  lock(name: string, options?: LockOptions): Promise<Lock> {
    return lock(this.#queue("locks", name), options);
  }

  /** As `lock`, but gives undefined when it would have to wait. */
  tryLock(name: string, options?: LockOptions): Promise<Lock | undefined> {
    return tryLock(this.#queue("locks", name), options);
  }

  election(name: string): Election {
    const candidates = this.#view.below(queuePrefix("elections", name));
    return new Election(this.#calls, this.#queue("elections", name), candidates);
  }

  // --- helpers

  #queue(kind: string, name: string): Queue {
    return new Queue(this.#calls, this.#leases, this.#view.key(queuePrefix(kind, name)));
  }

  #getValue<Result>(
    name: "get" | "getString",
    key: Key,
    resultOf: (found: Found) => Result,
    options: ReadOptions | undefined,
  ): Promise<Result> {
    return this.#calls.run(() => {
      checkOptions(name, options, readOptionNames);
      return options === undefined || isPlain(options)
        ? new GetCall(this.#view.key(key), resultOf, options)
        : this.#read(key, (entry) => resultOf(entry ?? {}), options);
    });
  }

  #read<Result>(
    key: Key,
    resultOf: (entry: StoredEntry | undefined, ageMs: number | undefined) => Result,
    options: ReadOptions,
  ): ReadCall<Result> {
    const reads = [{ key: this.#view.key(key) }];
    const request = { reads, revision: checkRevision(options), ...sourceOf(options) };
    const read = ({ results, ageMs }: KvReply): Result => resultOf(results[0]?.entries[0], ageMs);
    return new ReadCall("get", request, read, options);
  }

  #valueOf(key: Key, { value }: Found): Out | undefined {
    return value === undefined ? undefined : this.#view.decode(key, value);
  }
}

/** Escapes slashes, because otherwise the lock "a" would have the keys of the lock "a/b", too. */
function queuePrefix(kind: string, name: string): string {
  return `${kind}/${name.replaceAll("%", "%25").replaceAll("/", "%2F")}/`;
}

interface Found {
  /** Undefined when there is no such key. */
  readonly value?: Uint8Array | undefined;
}

function checkRevision({ revision }: ReadOptions): number | undefined {
  if (revision !== undefined) checkWhole(revision, 0, "revision");
  return revision;
}

/** Whether the leader is asked for the newest value. */
function isPlain({ revision, nearest, maxAgeMs }: ReadOptions): boolean {
  return revision === undefined && nearest !== true && maxAgeMs === undefined;
}

interface KeysOnly {
  readonly keysOnly: true;
}

interface WithValues {
  readonly keysOnly?: false | undefined;
}

function writtenOf({ revision }: KvReply): Written {
  return { revision };
}

function isOk({ outcome }: KvReply): boolean {
  return outcome === Outcome.ok;
}

function textOf({ value }: Found): string | undefined {
  if (value === undefined) return undefined;
  return Buffer.from(value.buffer, value.byteOffset, value.length).toString("utf8");
}

function countOf(reply: KvReply): number {
  return reply.results[0]?.count ?? 0;
}

function deletedOf(reply: KvReply): Deleted {
  if (reply.results.length === 0) throw resultGone("delete");
  return { revision: reply.revision, count: countOf(reply) };
}

function sumOf(reply: KvReply): number {
  const entry = reply.results[1]?.entries[0];
  if (entry === undefined) throw resultGone("add");
  return Number(latin1Of(entry.value));
}

/** Only if the reply was lost, and the history has lost the revision before the call was sent again. */
function resultGone(name: string): ClerkError {
  const explanation = `the ${name} has happened, but its result can't be read any more`;
  return new ClerkError("COMPACTED", explanation, { mayHaveHappened: true });
}

function mapped<From, To>(source: ItemSource<From>, map: (item: From) => To): ItemSource<To> {
  return {
    next: async () => (await source.next())?.map(map) ?? null,
    end: () => source.end(),
  };
}
