import { EventEmitter } from "node:events";
import { checkOptions } from "../clerk/errors.js";
import { text, type Clerk, type Key, type Namespace } from "../clerk/index.js";
import { deleteAll } from "../clerk/deleteAll.js";
import type { OptionNames } from "../lib/optionNames.js";

export interface KeyvClerkOptions {
  /** What all keys of the cache begin with. `clear` deletes nothing else. Default: `keyv/`. */
  readonly prefix?: Key | undefined;
}

const optionNames: OptionNames<KeyvClerkOptions> = { prefix: true };

/**
 * Keeps what a [Keyv](https://keyv.org) caches in a cluster. Works with Keyv 5 and 6.
 *
 *     const cache = new Keyv({ store: new KeyvClerk(clerk), namespace: "users", ttl: 60_000 });
 *     await cache.set("1", { name: "Ada" });
 *
 * The cluster deletes expired keys by itself. The Clerk stays open: close it when nobody needs it any more.
 * Create one `KeyvClerk` per Keyv: Keyv assigns its namespace to the store, so those that share a store share the
 * namespace of the newest.
 */
export class KeyvClerk extends EventEmitter {
  /** Assigned by Keyv. Keyv 6 leaves namespaces to a store that has this property and the batch methods. */
  namespace: string | undefined = undefined;
  /** Keyv 5 can iterate only over stores whose dialect it knows. */
  readonly opts = { dialect: "etcd", url: "" };
  readonly #root: Namespace<string, string>;

  /** @throws ClerkError INVALID_ARGUMENT for an unknown option. */
  constructor(clerk: Clerk, options: KeyvClerkOptions = {}) {
    super();
    checkOptions("KeyvClerk", options, optionNames);
    const { prefix = "keyv/" } = options;
    this.#root = clerk.namespace(prefix).withCodec(text);
  }

  /** The value as Keyv has serialized it, though the types of Keyv 5 demand a `Value`. */
  get<Value = string>(key: string): Promise<Value | undefined> {
    return this.#entries.get(key) as Promise<Value | undefined>;
  }

  getMany<Value = string>(keys: readonly string[]): Promise<(Value | undefined)[]> {
    return Promise.all(keys.map((key) => this.get<Value>(key)));
  }

  /** `ttl` is in milliseconds. Without it the key lives until it is deleted. */
  async set(key: string, value: string, ttl?: number): Promise<boolean> {
    if (typeof value !== "string")
      throw new TypeError("KeyvClerk stores strings only: leave Keyv's serializer on");
    const ttlMs = ttl === undefined || ttl === Infinity ? undefined : Math.max(Math.ceil(ttl), 1);
    await this.#entries.put(key, value, { ttlMs });
    return true;
  }

  setMany(
    entries: readonly { key: string; value: string; ttl?: number }[],
  ): Promise<boolean[] & void> {
    return Promise.all(entries.map(({ key, value, ttl }) => this.set(key, value, ttl))) as Promise<
      boolean[] & void
    >;
  }

  /** Returns whether there was such a key. */
  async delete(key: string): Promise<boolean> {
    const { count } = await this.#entries.delete(key);
    return count > 0;
  }

  /** Returns whether all keys existed, as Keyv 5 requires. Keyv 6 reports this one result for every key. */
  async deleteMany(keys: readonly string[]): Promise<boolean> {
    return (await Promise.all(keys.map((key) => this.delete(key)))).every(Boolean);
  }

  async has(key: string): Promise<boolean> {
    return (await this.#entries.count(key)) > 0;
  }

  hasMany(keys: readonly string[]): Promise<boolean[]> {
    return Promise.all(keys.map((key) => this.has(key)));
  }

  /** Deletes the keys of this namespace, and of no other. */
  async clear(): Promise<void> {
    await deleteAll(this.#entries, { prefix: "" });
  }

  async *iterator(): AsyncGenerator<[key: string, value: string], void> {
    for await (const { key, value } of this.#entries.list({ prefix: "" })) yield [key, value];
  }

  /**
   * Each namespace has a key range of its own. Keyv's own key prefix can't delimit one: it is optional, and "u:" is
   * also a prefix of the namespace "u:eu".
   */
  get #entries(): Namespace<string, string> {
    return this.#root.namespace(`${encodeURIComponent(this.namespace ?? "")}/`);
  }
}
