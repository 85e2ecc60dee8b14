import { toLatin1 } from "../../lib/bytes.js";
import type { OptionNames } from "../../lib/optionNames.js";
import type {
  KvEntry as StoredEntry,
  Range,
  WatchEvent as StoredEvent,
} from "../../proto/keyValue.js";
import { callOptionNames, type CallOptions } from "../calls/call.js";
import type { Calls } from "../calls/calls.js";
import type { ItemSource } from "../calls/itemStream.js";
import { checkInteger, ClerkError, invalidArgument, isTemporary } from "../clerkError.js";
import { fetchCurrentRevision, readState, type ReadSource } from "../list.js";
import { withError, type KeyValue, type View } from "../view.js";
import { Changes } from "./changes.js";

/** A key was written by a put, append or add. */
export interface PutEvent<Value> extends KeyValue<Value> {
  /** Distinguishes the kinds of `WatchEvent`. */
  readonly type: "put";
  /** The previous entry, if the watch has the `previous` option. Undefined for a new key. */
  readonly previous: KeyValue<Value> | undefined;
}

/** A key was deleted or has expired. */
export interface DeleteEvent<Value> {
  /** Distinguishes the kinds of `WatchEvent`. */
  readonly type: "delete";
  /** The key, decoded as UTF-8. */
  readonly key: string;
  /** The raw key, for binary keys. */
  readonly keyBytes: Buffer;
  /** Always undefined. The deleted value is in `previous`. */
  readonly value: undefined;
  /** Always undefined, because there is no value to decode. */
  readonly error?: undefined;
  /** The revision that deleted the key. */
  readonly revision: number;
  /** The previous entry, if the watch has the `previous` option. */
  readonly previous: KeyValue<Value> | undefined;
}

/**
 * A snapshot of the watched ranges at `revision`. It replaces the application's cached state: keys that are not in
 * `entries` do not exist. Later events continue from this revision.
 */
export interface ResetEvent<Value> {
  /** Distinguishes the kinds of `WatchEvent`. */
  readonly type: "reset";
  /** The revision at which `entries` were read. */
  readonly revision: number;
  /** All keys that exist in the watched ranges. */
  readonly entries: readonly KeyValue<Value>[];
}

/** What `Namespace.watch` yields. Switch on `type`. */
export type WatchEvent<Value> = PutEvent<Value> | DeleteEvent<Value> | ResetEvent<Value>;

/** Options of `Namespace.watch`. `timeoutMs` applies only to establishing the watch. */
export interface WatchOptions extends CallOptions, Pick<ReadSource, "nearest"> {
  /** First revision to report, typically the last one seen plus 1. Default: the next revision. */
  readonly fromRevision?: number | undefined;
  /** Start with a reset event that holds the current state. Mutually exclusive with `fromRevision`. Default: false. */
  readonly initial?: boolean | undefined;
  /** Include the previous entry in each event. Default: false. */
  readonly previous?: boolean | undefined;
}

export const watchOptionNames: OptionNames<WatchOptions> = {
  fromRevision: true,
  initial: "boolean",
  previous: "boolean",
  nearest: "boolean",
  ...callOptionNames,
};

export class WatchEvents<Out> implements ItemSource<WatchEvent<Out>> {
  readonly #calls: Calls;
  readonly #view: View<unknown, Out>;
  readonly #ranges: readonly Range[];
  readonly #options: WatchOptions;
  readonly #changes: Changes;
  #hasBegun = false;
  #needsReset: boolean;

  constructor(
    calls: Calls,
    view: View<unknown, Out>,
    ranges: readonly Range[],
    options: WatchOptions,
  ) {
    const { fromRevision = 0, initial = false, previous = false, signal } = options;
    if (initial && fromRevision !== 0)
      throw invalidArgument("`initial` and `fromRevision` are mutually exclusive");
    if (ranges.length === 0) throw invalidArgument("a watch requires a key or range");
    checkInteger(fromRevision, 0, "fromRevision");
    this.#calls = calls;
    this.#view = view;
    this.#ranges = ranges;
    this.#options = options;
    this.#changes = new Changes(calls, ranges, fromRevision, previous, signal);
    this.#needsReset = initial;
  }

  async next(): Promise<readonly WatchEvent<Out>[]> {
    if (!this.#hasBegun && this.#options.nearest === true)
      this.#changes.moveTo(await this.#calls.nearest());
    if (!this.#hasBegun && !this.#needsReset) await this.#begin();
    for (;;) {
      if (this.#needsReset) {
        const event = await this.#reset();
        if (event !== null) return [event];
        continue;
      }
      const reply = await this.#changes.next();
      if (reply === null) this.#needsReset = true;
      else if (reply.events.length > 0) return reply.events.map((event) => this.#toEvent(event));
    }
  }

  end(): void {
    this.#changes.stop();
  }

  /** Fetches the current revision from the leader, so that no change is missed while the stream is being opened. */
  async #begin(): Promise<void> {
    const { revision, history } = await fetchCurrentRevision(
      this.#calls,
      this.#ranges[0]!,
      this.#options,
    );
    const { from } = this.#changes;
    if (from > revision + 1)
      throw new ClerkError("FUTURE_REVISION", `the current revision is ${revision}`);
    this.#changes.restart(from === 0 ? revision + 1 : from, history);
    this.#hasBegun = true;
  }

  /** Reads a snapshot of the watched ranges. Returns null if the caller should retry. */
  async #reset(): Promise<ResetEvent<Out> | null> {
    try {
      const { revision, history, entries } = await readState(
        this.#calls,
        this.#ranges,
        this.#options,
      );
      this.#changes.restart(revision + 1, history);
      this.#needsReset = false;
      this.#hasBegun = true;
      const found = this.#ranges.length === 1 ? entries : deduplicate(entries);
      return {
        type: "reset",
        revision,
        entries: found.map((entry) => this.#view.streamedEntry(entry)),
      };
    } catch (error) {
      if (!(error instanceof ClerkError)) throw error;
      // The revision was compacted while its pages were being read.
      if (error.code === "COMPACTED") return null;
      if (this.#hasBegun && isTemporary(error)) return null;
      throw error;
    }
  }

  #toEvent({ entry, previous }: StoredEvent): WatchEvent<Out> {
    const before = previous === null ? undefined : this.#view.streamedEntry(previous);
    if (entry.version > 0) return toPutEvent(this.#view.streamedEntry(entry), before);
    const { key, keyBytes, revision } = this.#view.toEntry(entry, undefined);
    return { type: "delete", key, keyBytes, value: undefined, revision, previous: before };
  }
}

/** Copies each field explicitly, because spreading `entry` would double the cost of an event. */
function toPutEvent<Value>(
  entry: KeyValue<Value>,
  previous: KeyValue<Value> | undefined,
): PutEvent<Value> {
  const { key, keyBytes, error, revision, createRevision, version, ttlMs, lease } = entry;
  const event = {
    type: "put" as const,
    key,
    keyBytes,
    value: error === undefined ? entry.value : (undefined as never),
    revision,
    createRevision,
    version,
    ttlMs,
    lease,
    previous,
  };
  return error === undefined ? event : withError(event, error);
}

/** Overlapping ranges can return the same key more than once. */
function deduplicate(entries: readonly StoredEntry[]): StoredEntry[] {
  return [...new Map(entries.map((entry) => [toLatin1(entry.key), entry])).values()];
}
