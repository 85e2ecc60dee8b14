/**
 * Constraints on the order of a key's operations, derived from get outputs before the search starts.
 *
 * A "lineage" is one put and everything up to the next put: the appends that extend its value and the gets that read
 * it. A get is assigned to a lineage only if its output identifies the put: "ab" must split in exactly one way into a
 * put value and appended values (put "a", append "b"), and only one put may have written "a".
 */

import { OutputReader, noPut, type Link, type UniqueReading } from "./observations.js";
import type { Operation } from "./operation.js";

/** Operations and their values. A value is identified by its "rank": its index in a sorted, deduplicated array. */
export interface Ranked {
  readonly operations: readonly Operation[];
  /** Per operation: its value's index in `outputs`, `puts` or `appends`, depending on the operation's kind. */
  readonly ranks: Int32Array;
  readonly outputs: readonly Buffer[];
  readonly puts: readonly Buffer[];
  readonly appends: readonly Buffer[];
}

/**
 * Lineage ID of the operations before the first put. A put of `puts[i]` starts lineage 1 + i. Gets that cannot be
 * traced to a single put have the ID 1 + `puts.length`.
 */
export const firstLineage = 0;

export const seen = 0;
/** May have been observed, but only by gets that cannot be traced to a single put. */
export const unseenByRead = 1;
/** Not observed by any get. */
export const unseen = 2;

export interface WriteFacts {
  /** True if some output can't be produced by any order of the writes. */
  readonly isImpossible: boolean;
  /** Per get: the lineage ID, which identifies the put that its output starts with. */
  readonly lineages: Int32Array;
  /**
   * The latest time at which each operation can take effect: its own return, or the return of a get that observed it,
   * which proves that an unknown write happened. Infinity for an optional operation.
   */
  readonly returnTimes: Float64Array;
  /** Per write: `seen`, `unseenByRead` or `unseen`. */
  readonly sightings: Uint8Array;
  /** Per append: where gets observed it. Null if none did, or if another append has the same value. */
  readonly links: readonly (Link | null)[];
  /** Per output: the indexes in `puts` of the values that are a prefix of it. */
  readonly basesOf: readonly (readonly number[])[];
}

export function findWriteFacts(ranked: Ranked): WriteFacts {
  const { outputs, puts, appends } = ranked;
  const reader = new OutputReader(outputs, puts, appends);
  const gets = readGets(ranked, reader);
  const soloPuts = soloOperations(ranked, "put", puts.length);
  markLinks(ranked, gets, reader.links);
  const links = linksOf(ranked, reader.links);
  const lineages = findLineages(ranked, gets, soloPuts);
  return {
    isImpossible: reader.readings.includes("impossible"),
    lineages,
    returnTimes: findReturnTimes(ranked, gets, soloPuts, links),
    sightings: findSightings(ranked, gets, lineages, reader),
    links,
    basesOf: reader.basesOf,
  };
}

type GetReading = UniqueReading | "missing" | "ambiguous" | "impossible";

interface Get {
  readonly op: number;
  readonly reading: GetReading;
}

function readGets({ operations, ranks, appends }: Ranked, { readings }: OutputReader): Get[] {
  const firstPutReturn = operations.reduce(
    (first, { kind, returnTime }) => (kind === "put" ? Math.min(first, returnTime) : first),
    Infinity,
  );
  const canAppendNothing = appends[0]?.length === 0;
  const gets: Get[] = [];
  for (const [op, { kind, callTime }] of operations.entries()) {
    if (kind !== "get") continue;
    let reading: GetReading = readings[ranks[op]!] ?? "missing";
    if (isUnique(reading) && reading.orNoPut && callTime <= firstPutReturn) {
      // Before the first put, only an append can create the key.
      if (reading.last || canAppendNothing) reading = "ambiguous";
    }
    gets.push({ op, reading });
  }
  return gets;
}

function findLineages(
  { operations, puts }: Ranked,
  gets: readonly Get[],
  soloPuts: Int32Array,
): Int32Array {
  const lineages = new Int32Array(operations.length).fill(1 + puts.length);
  for (const { op, reading } of gets) {
    const isFirst = reading === "missing" || (isUnique(reading) && reading.base === noPut);
    if (isFirst) lineages[op] = firstLineage;
    else if (isUnique(reading) && soloPuts[reading.base]! >= 0) lineages[op] = 1 + reading.base;
  }
  return lineages;
}

function isUnique(reading: GetReading): reading is UniqueReading {
  return typeof reading === "object";
}

/** Maps each value to the operation of this kind that writes it, or to -1 if there are several. */
function soloOperations(
  { operations, ranks }: Ranked,
  kind: "put" | "append",
  count: number,
): Int32Array {
  const none = -2;
  const solo = new Int32Array(count).fill(none);
  for (const [op, operation] of operations.entries()) {
    if (operation.kind !== kind) continue;
    const rank = ranks[op]!;
    solo[rank] = solo[rank] === none ? op : -1;
  }
  return solo;
}

/** Sets `seenBy` of each link. */
function markLinks({ operations }: Ranked, gets: readonly Get[], links: readonly Link[]): void {
  for (const { op, reading } of gets) {
    if (!isUnique(reading) || !reading.last) continue;
    reading.last.seenBy = Math.min(reading.last.seenBy, operations[op]!.returnTime);
  }
  for (const { previous, seenBy } of links.toReversed()) {
    if (previous) previous.seenBy = Math.min(previous.seenBy, seenBy);
  }
}

function linksOf(ranked: Ranked, links: readonly Link[]): (Link | null)[] {
  const solo = soloOperations(ranked, "append", ranked.appends.length);
  const found = ranked.operations.map((): Link | null => null);
  for (const link of links) {
    const op = solo[link.append]!;
    // An append observed at two positions makes the history illegal; either position reveals that.
    if (op >= 0 && link.seenBy < Infinity) found[op] ??= link;
  }
  return found;
}

function findReturnTimes(
  { operations }: Ranked,
  gets: readonly Get[],
  soloPuts: Int32Array,
  links: readonly (Link | null)[],
): Float64Array {
  const times = Float64Array.from(operations, ({ returnTime }) => returnTime);
  const see = (op: number, time: number): void => {
    // A write observed before its call makes the history illegal; the search detects that.
    times[op] = Math.min(times[op]!, Math.max(time, operations[op]!.callTime));
  };
  for (const { op, reading } of gets) {
    const put = isUnique(reading) ? (soloPuts[reading.base] ?? -1) : -1;
    if (put >= 0) see(put, operations[op]!.returnTime);
  }
  for (const [op, link] of links.entries()) if (link) see(op, link.seenBy);
  return times;
}

function findSightings(
  { operations, ranks, puts, appends }: Ranked,
  gets: readonly Get[],
  lineages: Int32Array,
  { links, basesOf }: OutputReader,
): Uint8Array {
  const areAllRead = gets.every(({ op }) => lineages[op] !== 1 + puts.length);
  const unlessUnread = areAllRead ? unseen : unseenByRead;
  const bases = new Set(basesOf.flat());
  const readBases = new Set(gets.map(({ reading }) => isUnique(reading) && reading.base));
  const readAppends = new Set<number>();
  for (const { append, seenBy } of links) if (seenBy < Infinity) readAppends.add(append);
  return Uint8Array.from(operations, ({ kind }, op) => {
    const rank = ranks[op]!;
    if (kind === "get") return seen;
    if (kind === "put") return readBases.has(rank) ? seen : bases.has(rank) ? unlessUnread : unseen;
    // A get can see an empty append, because it creates the key.
    if (appends[rank]!.length === 0 || readAppends.has(rank)) return seen;
    return unlessUnread;
  });
}
