import { toLatin1 } from "../../lib/bytes.js";
import type { KvEntry } from "../../proto/keyValue.js";
import type { CallOptions } from "../calls/call.js";
import type { Calls } from "../calls/calls.js";
import { isUnknownRevision } from "../clerkError.js";
import { readEntries } from "../list.js";

interface SeenKey {
  readonly key: Uint8Array;
  /** The revision that last modified the key, or 0 if it is missing. */
  readonly revision: number;
}

/** The keys that one attempt of `transact` has read, all at the revision of its first read. */
export class ReadSet {
  readonly #calls: Calls;
  readonly #options: CallOptions;
  readonly #seen = new Map<string, SeenKey>();
  /** Resolves to 0 if all reads so far have failed. */
  #revision: Promise<number> | undefined;
  readonly pending = new Set<Promise<unknown>>();
  /** A key that could not be read because the revision has left the history. The function may have caught that error. */
  compactedKey: Uint8Array | undefined;

  /** @param options with a shared deadline. */
  constructor(calls: Calls, options: CallOptions) {
    this.#calls = calls;
    this.#options = options;
  }

  get seen(): SeenKey[] {
    return [...this.#seen.values()];
  }

  async read(key: Uint8Array): Promise<KvEntry | undefined> {
    const send = (revision: number) =>
      this.#calls.read("transaction", { reads: [{ key }], revision }, this.#options, [key]);
    const reply = this.#revision?.then(send) ?? send(0);
    this.#revision = (this.#revision ?? Promise.resolve(0)).then(
      (known) =>
        known ||
        reply.then(
          ({ revision }) => revision,
          () => 0,
        ),
    );
    this.pending.add(reply);
    try {
      const entry = (await reply).results[0]!.entries[0];
      this.#seen.set(toLatin1(key), { key, revision: entry?.modRevision ?? 0 });
      return entry;
    } catch (error) {
      if (isUnknownRevision(error)) this.compactedKey = key;
      throw error;
    } finally {
      this.pending.delete(reply);
    }
  }

  /** Returns a key that has changed as of `revision` (0 for the latest), or that may have. */
  async findChanged(revision: number): Promise<Uint8Array | undefined> {
    const { seen } = this;
    const keys = seen.map(({ key }) => key);
    try {
      const entries = await readEntries(
        this.#calls,
        "transaction",
        keys,
        revision,
        this.#options,
        "keysOnly",
      );
      return seen.find((it, at) => it.revision !== (entries[at]?.modRevision ?? 0))?.key;
    } catch (error) {
      if (isUnknownRevision(error)) return seen[0]!.key;
      throw error;
    }
  }
}
