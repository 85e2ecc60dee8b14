import { equalBytes, noBytes } from "../lib/bytes.js";
import type { OptionNames } from "../lib/optionNames.js";
import {
  endOfKeys,
  keyAfter,
  type KvEntry,
  type KvReply,
  type Range,
  type RangeRead,
  type ReadRequest,
  type Result,
} from "../proto/keyValue.js";
import type { Init } from "../proto/keyValueCodecs.js";
import { replicated } from "../proto/limits.js";
import type { CallOptions } from "./calls/call.js";
import type { Calls } from "./calls/calls.js";
import { ReadCall, rawReply } from "./calls/callKinds.js";
import type { ItemSource } from "./calls/itemStream.js";
import { checkInteger } from "./clerkError.js";
import type { Key, KeyRange, View } from "./view.js";
import { delay } from "../lib/environment.js";

/** Controls which node serves a read, and how stale the result may be. */
export interface ReadSource {
  /**
   * Read from the node with the lowest latency instead of the leader. The read is still linearizable. Default: false.
   */
  readonly nearest?: boolean | undefined;
  /**
   * Maximum staleness in milliseconds, a non-negative integer. The nearest node can then usually respond without
   * contacting the leader, which speeds up reads in remote regions. Default: 0.
   */
  readonly maxAgeMs?: number | undefined;
}

export function toReadSource({ nearest = false, maxAgeMs }: ReadSource): Partial<ReadRequest> {
  if (maxAgeMs === undefined) return { anyNode: nearest };
  checkInteger(maxAgeMs, 0, "maxAgeMs");
  return { anyNode: true, maxAgeMs };
}

/** The order and number of the entries that a range read returns. */
export interface ReadSettings {
  /** Maximum number of entries, at least 1. Default: unlimited. */
  readonly limit?: number | undefined;
  /** Return keys in descending order. Default: false. */
  readonly reverse?: boolean | undefined;
}

export const readSettingNames: OptionNames<ReadSettings> = { limit: true, reverse: "boolean" };

/** A key range and the options for reading it. */
export type RangeToRead = Range & Init<Omit<RangeRead, keyof Range>>;

/** A revision and its history ID; see `WatchRequest`. */
export interface HistoryPosition {
  readonly revision: number;
  readonly history: Uint8Array;
}

/** Fetches the store's current revision. `range` is needed only because a read requires one. */
export function fetchCurrentRevision(
  calls: Calls,
  range: Range,
  options: CallOptions & ReadSource,
): Promise<HistoryPosition> {
  const reads = [{ ...range, limit: 1, keysOnly: true }];
  const request = { reads, ...toReadSource(options) };
  return calls.run(() => new ReadCall("watch", request, toHistoryPosition, options));
}

function toHistoryPosition({ revision, history = noBytes }: KvReply): HistoryPosition {
  return { revision, history: Uint8Array.from(history) };
}

/** Reads all entries in `ranges` at a single revision, by default the latest. */
export async function readState(
  calls: Calls,
  ranges: readonly RangeToRead[],
  options: (CallOptions & ReadSource) | undefined,
  at = 0,
): Promise<HistoryPosition & { entries: KvEntry[] }> {
  let revision = at;
  let history: Uint8Array | undefined;
  let entries: KvEntry[] = [];
  for (const range of ranges) {
    const pages = new Pages(calls, range, revision, options);
    entries = entries.concat(await readAllPages(pages));
    revision = pages.revision;
    history ??= pages.history;
  }
  return { revision, history: history ?? noBytes, entries };
}

/** Reads the values of `keys` at a single revision (0 for the latest), in as few requests as the limits allow. */
export async function readValues(
  calls: Calls,
  keys: readonly Uint8Array[],
  revision: number,
  options: CallOptions & ReadSource,
): Promise<(Uint8Array | undefined)[]> {
  const source = toReadSource(options);
  const sharing = calls.withSharedDeadline(options);
  const values: (Uint8Array | undefined)[] = [];
  while (values.length < keys.length) {
    const reads = takeBatch(keys, values.length, calls.maxBytes);
    const request = { reads, revision, valuesOnly: true, ...source };
    const reply = await calls.run(() => new ReadCall("getMany", request, rawReply, sharing));
    revision = reply.revision;
    for (const { entries, more } of reply.results) {
      // The reply was truncated before this key.
      if (more && entries.length === 0) break;
      values.push(entries[0]?.value);
    }
  }
  return values;
}

/** Upper bound on the tags and lengths that enclose one key in a Read request. */
const readOverheadBytes = 12;

/** Returns the reads from index `from` that fit in one request, but at least one. */
function takeBatch(keys: readonly Uint8Array[], from: number, maxBytes: number): Init<Range>[] {
  const reads: Init<Range>[] = [];
  let bytes = 0;
  for (const key of keys.slice(from, from + replicated.maxRequestItems)) {
    bytes += key.length + readOverheadBytes;
    if (bytes > maxBytes && reads.length > 0) break;
    reads.push({ key });
  }
  return reads;
}

/** Fetches the remaining entries of a transactional read whose reply was truncated. */
export async function readRest(
  calls: Calls,
  read: RangeToRead,
  { entries, more }: Result,
  revision: number,
  options: CallOptions | undefined,
): Promise<KvEntry[]> {
  const rest = more ? getRemainingRange(read, entries) : null;
  return rest === null ? [] : readAllPages(new Pages(calls, rest, revision, options));
}

async function readAllPages(pages: Pages): Promise<KvEntry[]> {
  const entries: KvEntry[] = [];
  for (let page = await pages.next(); page !== null; page = await pages.next())
    for (const entry of page) entries.push(entry);
  return entries;
}

/**
 * Reads a range page by page at a single revision. The next page is prefetched while the application processes the
 * current one.
 */
export class Pages implements ItemSource<KvEntry> {
  readonly #calls: Calls;
  readonly #options: (CallOptions & ReadSource) | undefined;
  readonly #source: Partial<ReadRequest>;
  #revision: number;
  #history: Uint8Array | undefined;
  #ageMs: number | undefined;
  #next: Promise<KvReply> | null;
  #read: RangeToRead;

  /** @param revision 0 for the latest. */
  constructor(
    calls: Calls,
    read: RangeToRead,
    revision: number,
    options: (CallOptions & ReadSource) | undefined,
  ) {
    this.#calls = calls;
    this.#options = options;
    this.#source = toReadSource(options ?? {});
    this.#revision = revision;
    this.#read = read;
    this.#next = this.#page();
  }

  /** The revision being read. For the latest revision, 0 until the first page arrives. */
  get revision(): number {
    return this.#revision;
  }

  /** The history ID returned with the first page. */
  get history(): Uint8Array | undefined {
    return this.#history;
  }

  /** Staleness of the first page; undefined unless `maxAgeMs` was given. */
  get ageMs(): number | undefined {
    return this.#ageMs;
  }

  async next(): Promise<readonly KvEntry[] | null> {
    if (this.#next === null) return null;
    const reply = await this.#next;
    const { revision, results, ageMs } = reply;
    this.#history ??= toHistoryPosition(reply).history;
    // Later pages are read at the same revision, so only the first page's age matters.
    if (this.#options?.maxAgeMs !== undefined) this.#ageMs ??= ageMs;
    this.#revision = revision;
    const { entries, more } = results[0] ?? { entries: [], more: false };
    const rest = more ? getRemainingRange(this.#read, entries) : null;
    this.#next = null;
    if (rest !== null) {
      this.#read = rest;
      this.#next = this.#page();
      // Yield to the event loop, so that the prefetch is sent before the application processes this page.
      await delay(this.#calls.environment, 0);
    }
    return entries;
  }

  end(): void {
    this.#next = null;
  }

  #page(): Promise<KvReply> {
    const request = { reads: [this.#read], revision: this.#revision, ...this.#source };
    const page = this.#calls.run(() => new ReadCall("list", request, rawReply, this.#options));
    // Avoid an unhandled rejection if the caller stops iterating. Otherwise `next` rethrows the error.
    page.catch(() => {});
    return page;
  }
}

/** Returns the range that remains after `entries`, or null if the limit has been reached. */
function getRemainingRange(read: RangeToRead, entries: readonly KvEntry[]): RangeToRead | null {
  const last = entries.at(-1);
  // Earlier reads in the transaction filled the reply, so the whole range remains.
  if (last === undefined) return read;
  const { limit: whole = 0 } = read;
  if (whole > 0 && whole <= entries.length) return null;
  // 0 means unlimited.
  const limit = whole === 0 ? 0 : whole - entries.length;
  if (read.reverse !== true) return { ...read, limit, key: keyAfter(last.key) };
  // A range end of "\0" means unbounded, so request the only remaining key, the empty key, directly.
  return { ...read, limit, end: equalBytes(last.key, endOfKeys) ? noBytes : last.key };
}

export function rangeRead(
  view: View<never, unknown>,
  target: Key | KeyRange,
  { limit, reverse }: ReadSettings,
): RangeToRead {
  if (limit !== undefined) checkInteger(limit, 1, "limit");
  const { key, end } = view.range(target);
  return { key, end, limit, reverse };
}
