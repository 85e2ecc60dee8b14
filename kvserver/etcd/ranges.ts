import type { RangeToRead } from "../../clerk/list.js";
import { equalBytes } from "../../lib/bytes.js";
import {
  endOfKeys,
  type KvEntry,
  type KvReply,
  type Range,
  type Result,
} from "../../proto/keyValue.js";
import type { MprpcController } from "../../rpc/mprpcController.js";
import { rpcDefaults } from "../../rpc/options.js";
import { etcdError } from "./errors.js";
import { etcdserverpb } from "./gen/messages.js";
import { keyValueOf } from "./keyValue.js";
import type { Store } from "./store.js";

const { SortOrder, SortTarget } = etcdserverpb.RangeRequest;
type RangeRequest = etcdserverpb.RangeRequest;

/** As in etcd, a range whose end precedes its start is empty. */
export function rangeOf(key: Uint8Array, end: Uint8Array): Range {
  const isBackwards = end.length > 0 && !equalBytes(end, endOfKeys) && Buffer.compare(end, key) < 0;
  return { key, end: isBackwards ? key : end };
}

/** Converts to a number, clamped to the safe integer range. */
export function numberOf(value: bigint): number {
  const number = Number(value);
  const { MAX_SAFE_INTEGER: max } = Number;
  return Math.min(max, Math.max(-max, number));
}

export function checkRange({ key, sort_order, sort_target }: RangeRequest): void {
  if (key.length === 0) throw etcdError("emptyKey");
  if (!(sort_order in SortOrder) || !(sort_target in SortTarget)) throw etcdError("invalidSort");
}

/** Translates a Range request into store reads, and builds the response from their results. */
export class RangeQuery {
  /** A read for the entries, a read for their count, or both. */
  readonly reads: readonly RangeToRead[];
  readonly #request: RangeRequest;

  constructor(request: RangeRequest) {
    this.#request = request;
    const { range_end, sort_target, count_only, keys_only } = request;
    const range = rangeOf(request.key, range_end);
    if (count_only) {
      this.reads = [{ ...range, countOnly: true }];
      return;
    }
    const limit = this.#readsAll ? 0 : numberOf(request.limit);
    const entries = {
      ...range,
      // Read one entry beyond the limit, to find out whether there are more.
      limit: limit > 0 && limit < Number.MAX_SAFE_INTEGER ? limit + 1 : 0,
      reverse: this.#isReverse,
      keysOnly: keys_only && sort_target !== SortTarget.VALUE,
    };
    const isCounted = limit > 0 && range_end.length > 0;
    this.reads = isCounted ? [entries, { ...range, countOnly: true }] : [entries];
  }

  get range(): Range {
    return rangeOf(this.#request.key, this.#request.range_end);
  }

  /** Builds the response from all entries of the range, given in key order. */
  buildResponseFromAll(entries: KvEntry[]): etcdserverpb.RangeResponse.$Properties {
    if (this.#request.count_only) return { count: BigInt(entries.length) };
    return this.buildResponse(this.#isReverse ? entries.toReversed() : entries, entries.length);
  }

  /** Builds the response from the results of `reads`. */
  buildResponse(
    entries: readonly KvEntry[],
    counted: number | undefined,
  ): etcdserverpb.RangeResponse.$Properties {
    const request = this.#request;
    const limit = numberOf(request.limit);
    const chosen = this.#sorted(entries.filter((entry) => isWanted(entry, request)));
    // A range with a limit may also be truncated by the reply size limit.
    const more = limit > 0 && (chosen.length > limit || entries.length < (counted ?? 0));
    const kvs = (more ? chosen.slice(0, limit) : chosen).map(keyValueOf);
    if (request.keys_only) for (const kv of kvs) delete kv.value;
    return { kvs, more, count: BigInt(counted ?? entries.length) };
  }

  get #isReverse(): boolean {
    const { sort_order, sort_target } = this.#request;
    return sort_target === SortTarget.KEY && sort_order === SortOrder.DESCEND;
  }

  /** True if sorting or filtering requires reading the whole range before the limit is applied. */
  get #readsAll(): boolean {
    const { sort_order, sort_target } = this.#request;
    const isSorted = sort_order !== SortOrder.NONE && sort_target !== SortTarget.KEY;
    return isSorted || hasBounds(this.#request);
  }

  #sorted(entries: KvEntry[]): KvEntry[] {
    const { sort_order, sort_target } = this.#request;
    if (sort_target === SortTarget.KEY) return entries;
    const direction = sort_order === SortOrder.DESCEND ? -1 : 1;
    return entries.sort((a, b) => direction * orders[sort_target](a, b));
  }
}

type Order = (a: KvEntry, b: KvEntry) => number;
const orders: Readonly<Record<Exclude<etcdserverpb.RangeRequest.SortTarget, 0>, Order>> = {
  [SortTarget.VERSION]: (a, b) => a.version - b.version,
  [SortTarget.CREATE]: (a, b) => a.createRevision - b.createRevision,
  [SortTarget.MOD]: (a, b) => a.modRevision - b.modRevision,
  [SortTarget.VALUE]: (a, b) => Buffer.compare(a.value, b.value),
};

function hasBounds(request: RangeRequest): boolean {
  const { min_mod_revision, max_mod_revision, min_create_revision, max_create_revision } = request;
  return (min_mod_revision | max_mod_revision | min_create_revision | max_create_revision) !== 0n;
}

function isWanted({ modRevision, createRevision }: KvEntry, request: RangeRequest): boolean {
  const { min_mod_revision, max_mod_revision, min_create_revision, max_create_revision } = request;
  return (
    isBetween(modRevision, min_mod_revision, max_mod_revision) &&
    isBetween(createRevision, min_create_revision, max_create_revision)
  );
}

/** A bound of 0 means unbounded. */
function isBetween(revision: number, min: bigint, max: bigint): boolean {
  return (min === 0n || revision >= min) && (max === 0n || revision <= max);
}

/** Executes a Range request. */
export async function readRange(
  store: Store,
  request: RangeRequest,
  controller: MprpcController,
): Promise<etcdserverpb.RangeResponse.$Properties> {
  const query = new RangeQuery(request);
  const requested = numberOf(request.revision);
  // Historical reads skip the quorum check, but the response header must carry the latest revision.
  if (requested > 0 && !request.serializable) await store.catchUp(controller);
  const reply = await store.read(
    { reads: query.reads, revision: Math.max(requested, 0), stale: request.serializable },
    controller,
  );
  const response = await buildRangeResponse(
    store,
    query,
    reply.results,
    reply.revision,
    controller,
  );
  const newest = requested > 0 ? Math.max(store.revision, reply.revision) : reply.revision;
  return { header: store.header(newest), ...response };
}

/** Builds the response to a query from its read results, fetching further pages if they were truncated. */
export async function buildRangeResponse(
  store: Store,
  query: RangeQuery,
  results: KvReply["results"],
  revision: number,
  controller: MprpcController,
): Promise<etcdserverpb.RangeResponse.$Properties> {
  const [first, counted] = results as [Result, Result | undefined];
  const [read] = query.reads as [RangeToRead];
  if (read.countOnly === true) return { count: BigInt(first.count) };
  const maxBytes = counted === undefined ? Infinity : rpcDefaults.maxReplyBytes;
  const entries = first.more
    ? await store.readRest(read, first.entries, revision, controller, maxBytes)
    : first.entries;
  return query.buildResponse(entries, counted?.count);
}
