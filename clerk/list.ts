import { equalBytes, noBytes } from "../lib/bytes.js";
import type { OptionNames } from "../lib/optionNames.js";
import {
  endOfKeys,
  type KvEntry,
  type KvReply,
  type Range,
  type RangeRead,
  type ReadRequest,
  type Result,
} from "../proto/keyValue.js";
import type { Init } from "../proto/keyValueCodecs.js";
import type { CallOptions } from "./calls/call.js";
import type { Calls } from "./calls/calls.js";
import { ReadCall, wholeReply } from "./calls/requests.js";
import type { ItemSource } from "./calls/itemStream.js";
import { checkWhole } from "./errors.js";
import type { Key, KeyRange, View } from "./view.js";

/** Which node may answer a read, and with how old a state. */
export interface ReadSource {
  /**
   * Ask the node that answers fastest instead of the leader. The read still sees every write that has ended
   * before it. Default: ask the leader.
   */
  readonly nearest?: boolean | undefined;
  /**
   * The answer may be so many milliseconds old. Then the nearest node mostly answers without asking the leader,
   * so that reads are fast far away from it, too. Default: 0.
   */
  readonly maxAgeMs?: number | undefined;
}

export function sourceOf({ nearest = false, maxAgeMs }: ReadSource): Partial<ReadRequest> {
  if (maxAgeMs === undefined) return { anyNode: nearest };
  checkWhole(maxAgeMs, 0, "maxAgeMs");
  return { anyNode: true, maxAgeMs };
}

export interface ReadSettings {
  /** At most so many entries, from 1 on. Default: all. */
  readonly limit?: number | undefined;
  /** From the last key to the first. */
  readonly reverse?: boolean | undefined;
}

export const readSettingNames: OptionNames<ReadSettings> = { limit: true, reverse: "boolean" };

/** What to read of the store. */
export type RangeToRead = Range & Init<Omit<RangeRead, keyof Range>>;

/** A revision, and the history to which it belongs: see `WatchRequest`. */
export interface Moment {
  readonly revision: number;
  readonly history: Uint8Array;
}

/** The store's revision now. Some key or range must be named. */
export function newestRevision(
  calls: Calls,
  range: Range,
  options: CallOptions & ReadSource,
): Promise<Moment> {
  const reads = [{ ...range, limit: 1, keysOnly: true }];
  const request = { reads, ...sourceOf(options) };
  return calls.run(() => new ReadCall("watch", request, momentOf, options));
}

/** Nodes of older versions don't tell the history. */
function momentOf({ revision, history = noBytes }: KvReply): Moment {
  return { revision, history: Uint8Array.from(history) };
}

/** Everything in some ranges, as it was at one revision. Default: the newest. */
export async function readState(
  calls: Calls,
  ranges: readonly RangeToRead[],
  options: (CallOptions & ReadSource) | undefined,
  at = 0,
): Promise<Moment & { entries: KvEntry[] }> {
  let revision = at;
  let history: Uint8Array | undefined;
  let entries: KvEntry[] = [];
  for (const range of ranges) {
    const pages = new Pages(calls, range, revision, options);
    entries = entries.concat(await allOf(pages));
    revision = pages.revision;
    history ??= pages.history;
  }
  return { revision, history: history ?? noBytes, entries };
}

/** What a transaction would have read, too, if it had fitted into the reply. */
export async function readRest(
  calls: Calls,
  read: RangeToRead,
  { entries, more }: Result,
  revision: number,
  options: CallOptions | undefined,
): Promise<KvEntry[]> {
  const rest = more ? restOf(read, entries) : null;
  return rest === null ? [] : allOf(new Pages(calls, rest, revision, options));
}

async function allOf(pages: Pages): Promise<KvEntry[]> {
  const entries: KvEntry[] = [];
  for (let page = await pages.next(); page !== null; page = await pages.next())
    for (const entry of page) entries.push(entry);
  return entries;
}

/**
 * The entries of a range, page by page, all as they were at one revision. While the application works on
 * one page, the next one is on its way.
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

  /** @param revision 0: the newest. */
  constructor(
    calls: Calls,
    read: RangeToRead,
    revision: number,
    options: (CallOptions & ReadSource) | undefined,
  ) {
    this.#calls = calls;
    this.#options = options;
    this.#source = sourceOf(options ?? {});
    this.#revision = revision;
    this.#read = read;
    this.#next = this.#page();
  }

  /** The revision that is read; 0 before the first page is there. */
  get revision(): number {
    return this.#revision;
  }

  /** The `history` that came with the first page. */
  get history(): Uint8Array | undefined {
    return this.#history;
  }

  /** How old the state was when the first page was read; undefined unless `maxAgeMs` was given. */
  get ageMs(): number | undefined {
    return this.#ageMs;
  }

  async next(): Promise<readonly KvEntry[] | null> {
    if (this.#next === null) return null;
    const reply = await this.#next;
    const { revision, results, ageMs } = reply;
    this.#history ??= momentOf(reply).history;
    // All other pages show the same revision.
    if (this.#options?.maxAgeMs !== undefined) this.#ageMs ??= ageMs;
    this.#revision = revision;
    const { entries, more } = results[0] ?? { entries: [], more: false };
    const rest = more ? restOf(this.#read, entries) : null;
    this.#next = null;
    if (rest !== null) {
      this.#read = rest;
      this.#next = this.#page();
      // The request leaves at the end of this turn, before the application works on the entries.
      await new Promise<void>((resolve) => this.#calls.environment.setTimer(0, resolve));
    }
    return entries;
  }

  end(): void {
    this.#next = null;
  }

  #page(): Promise<KvReply> {
    const request = { reads: [this.#read], revision: this.#revision, ...this.#source };
    const page = this.#calls.run(() => new ReadCall("list", request, wholeReply, this.#options));
    // `next` throws the error. If it is not called any more, nobody needs to know.
    page.catch(() => {});
    return page;
  }
}

/** What is left to read after `entries`; null when there is nothing, or the limit is reached. */
export function restOf(read: RangeToRead, entries: readonly KvEntry[]): RangeToRead | null {
  const last = entries.at(-1);
  // Earlier reads of the transaction have filled the reply.
  if (last === undefined) return read;
  const { limit: whole = 0 } = read;
  if (whole > 0 && whole <= entries.length) return null;
  // 0 stands for no limit.
  const limit = whole === 0 ? 0 : whole - entries.length;
  if (read.reverse !== true)
    return { ...read, limit, key: Buffer.concat([last.key, Uint8Array.of(0)]) };
  // As an end, one zero byte would mean all keys. Only the empty key comes before it.
  return { ...read, limit, end: equalBytes(last.key, endOfKeys) ? noBytes : last.key };
}

export function rangeRead(
  view: View<never, unknown>,
  target: Key | KeyRange,
  { limit, reverse }: ReadSettings,
): RangeToRead {
  if (limit !== undefined) checkWhole(limit, 1, "limit");
  const { key, end } = view.range(target);
  return { key, end, limit, reverse };
}
