/**
 * Reads ranges of the store for replies: for the service's Read, and for the results of a write. The state
 * machine keeps no results. They are read from the store after the write, and in the same way for a retry.
 */
import { noBytes } from "../../lib/bytes.js";
import {
  OperationKind,
  Outcome,
  type KvEntry,
  type KvOperation,
  type RangeRead,
  type WriteRequest,
} from "../../proto/keyValue.js";
import { ResultWriter } from "../../proto/keyValueCodecs.js";
import type { ByteWriter } from "../../rpc/protobuf/byteWriter.js";
import type { Cursor, Version, VersionedStore } from "../store/versionedStore.js";
import { isSharedLease, type Leases } from "./leases.js";
import { outcomeOf, revisionBefore, revisionOf, type PackedOutcome } from "./packedOutcome.js";

/** What reading needs of `KvStateMachine`. */
export interface ReadableState {
  readonly data: Pick<
    VersionedStore,
    "revision" | "floor" | "newest" | "at" | "range" | "countNow"
  >;
  readonly leases: Pick<Leases, "idIn" | "deadlineMs">;
}

export interface ReadOptions {
  /** The size limit for all results together. The first entry may exceed it, or nobody could ever read that entry. */
  readonly maxBytes: number;
  /** The log's time, for `Entry.ttlMs`. */
  readonly timeMs: number;
}

/** A read at one revision. */
interface PlannedRead {
  readonly read: RangeRead;
  readonly revision: number;
  /** `Result.count` is the number of keys, also without `countOnly`. */
  readonly counts: boolean;
  /** Is read in one turn, however long that takes. */
  readonly atOnce: boolean;
}

/** Keys that are read in one turn: a few milliseconds. */
const maxKeysPerTick = 4096;
/** Reading the clock takes as long as reading a key. */
const keysPerLookAtClock = 64;
/** So many keys are counted in the time in which one is read. */
const keysCountedPerRead = 16;
const maxCountedKeys = maxKeysPerTick * keysCountedPerRead;
/** What an entry takes in a reply, beside its key and value. */
const entryOverheadBytes = 32;
/** A guess for a range, see `ByteWriter.fork`. */
const rangeBytesExpected = 16_384;

/** Is used again and again, because most reads end in the turn in which they begin. */
let spare: ResultWriter | null = null;

/** The ranges of a ReadRequest, all at `revision`, which the history must hold. */
export function readRanges(
  state: ReadableState,
  reads: readonly RangeRead[],
  revision: number,
  options: ReadOptions,
): Reading {
  return new Reading(
    state,
    reads.map((read) => ({ read, revision, counts: read.countOnly, atOnce: false })),
    options,
  );
}

/** The results of a write that was carried out with this outcome, now or long ago. */
export function readResults(
  state: ReadableState,
  request: WriteRequest,
  packed: PackedOutcome,
  options: ReadOptions,
): Reading {
  const outcome = outcomeOf(packed);
  if (outcome > Outcome.comparedFalse) return new Reading(state, [], options);
  const operations = outcome === Outcome.ok ? request.operations : request.otherwise;
  const isNewest = revisionOf(packed) === state.data.revision;
  const reads = operations.map((operation) => plan(operation, packed, isNewest));
  return new Reading(state, reads.some((read) => read !== null) ? reads : [], options);
}

/** Whether an operation has a result, so that `readResults` reads something. */
export function hasResult({ kind, previous }: KvOperation): boolean {
  return kind === OperationKind.read || kind === OperationKind.delete || previous;
}

function plan(
  operation: KvOperation,
  packed: PackedOutcome,
  isNewest: boolean,
): PlannedRead | null {
  if (!hasResult(operation)) return null;
  const before = revisionBefore(packed);
  const { kind, key, end, previous, read } = operation;
  if (kind === OperationKind.read) {
    if (read === null) return null;
    const revision = previous ? before : revisionOf(packed);
    return { read, revision, counts: read.countOnly, atOnce: false };
  }
  const isDelete = kind === OperationKind.delete;
  const range = { key, end: isDelete ? end : noBytes };
  const all = { limit: 0, reverse: false, keysOnly: false, countOnly: !previous };
  // The next write may push all that was deleted out of the history. A write deletes only some thousand keys.
  return { read: { ...range, ...all }, revision: before, counts: isDelete, atOnce: isNewest };
}

/** Reads in slices, so that a long range does not hold up the node. */
export class Reading {
  readonly #state: ReadableState;
  readonly #reads: readonly (PlannedRead | null)[];
  readonly #options: ReadOptions;
  readonly #results: ResultWriter;
  #done = 0;
  #cursor: Cursor<Version> | null = null;
  /** The number of entries in the result that is being read. */
  #entries = 0;
  #count = 0;
  #more = false;
  /** The size of all results so far. */
  #bytes = 0;

  constructor(state: ReadableState, reads: readonly (PlannedRead | null)[], options: ReadOptions) {
    this.#state = state;
    this.#reads = reads;
    this.#options = options;
    this.#results = spare ?? new ResultWriter();
    spare = null;
    this.#results.writer.reset();
  }

  /**
   * The results, one for each read or operation, for a `KvReplyInit`. They must be used before the next
   * `Reading` begins. Undefined: call again in another turn. Null: the history no longer reaches back far
   * enough.
   * @param isTimeUp is asked now and then whether to end this slice early.
   */
  next(isTimeUp?: () => boolean): ByteWriter | null | undefined {
    let keysLeft = maxKeysPerTick;
    let keysRead = 0;
    while (this.#done < this.#reads.length) {
      const planned = this.#reads[this.#done]!;
      if (planned === null) {
        this.#results.begin(0);
        this.#finish();
        continue;
      }
      if (planned.revision < this.#state.data.floor) return null;
      if (this.#cursor === null) {
        if (keysLeft <= 0 && !planned.atOnce) return undefined;
        this.#results.begin(planned.read.end.length > 0 ? rangeBytesExpected : 0);
        this.#cursor = this.#open(planned);
        // A cursor for an older revision first looks through the changes since. Counting is faster than reading.
        const age = this.#state.data.revision - planned.revision;
        keysLeft -= age + this.#count / keysCountedPerRead;
      }
      for (let version = this.#cursor.next(); ; version = this.#cursor.next()) {
        if (version === undefined && planned.atOnce) continue;
        if (version === undefined) return undefined;
        if (version === null || !this.#take(planned, version)) break;
        if (++keysRead % keysPerLookAtClock === 0 && isTimeUp?.() === true) keysLeft = 0;
        if (--keysLeft <= 0 && !planned.atOnce) return undefined;
      }
      this.#finish();
    }
    const { writer } = this.#results;
    // A lent value would stay in memory for as long as nobody reads.
    if (!writer.hasLent) spare = this.#results;
    return writer;
  }

  #open({ read, revision }: PlannedRead): Cursor<Version> {
    const { data } = this.#state;
    const { key, end, reverse, countOnly } = read;
    const age = data.revision - revision;
    // At an older revision, a key that does not exist now may have to be searched among all changes since.
    if (end.length === 0 && age < 2)
      return cursorOf((age === 0 ? data.newest(key) : data.at(key, revision)) ?? null);
    const count =
      countOnly && revision === data.revision ? data.countNow(read, maxCountedKeys) : null;
    if (count === null) return data.range(read, revision, reverse);
    this.#count = count;
    return cursorOf(null);
  }

  /** False when nothing after this version matters. */
  #take({ read, counts }: PlannedRead, version: Version): boolean {
    if (counts) this.#count++;
    if (read.countOnly) return true;
    if (!this.#more && this.#hasCapacity(read, version)) {
      this.#results.add(this.#entryOf(read, version));
      this.#entries++;
    } else this.#more = true;
    return counts || !this.#more;
  }

  #hasCapacity({ limit, keysOnly }: RangeRead, { key, value }: Version): boolean {
    if (limit > 0 && this.#entries >= limit) return false;
    const bytes = entryOverheadBytes + key.length + (keysOnly ? 0 : value.length);
    if (this.#bytes > 0 && this.#bytes + bytes > this.#options.maxBytes) return false;
    this.#bytes += bytes;
    return true;
  }

  #entryOf({ keysOnly }: RangeRead, found: Version): KvEntry {
    const { key, createRevision, modRevision, version } = found;
    const lease = found.lease === 0 ? noBytes : this.#state.leases.idIn(found);
    return {
      key,
      value: keysOnly ? noBytes : found.value,
      createRevision,
      modRevision,
      version,
      lease,
      ttlMs: found.lease === 0 || lease.length > 0 ? 0 : this.#ttlMs(found),
    };
  }

  /**
   * The time that is left of a key's own time to live. Returns 0 for a shared lease, which the leader may have
   * renewed without this node knowing. Also returns 0 for an outdated version, whose lease number may belong to
   * another key by now.
   */
  #ttlMs({ key, modRevision, lease }: Version): number {
    const { data, leases } = this.#state;
    if (isSharedLease(lease) || data.newest(key)?.modRevision !== modRevision) return 0;
    return Math.max(1, leases.deadlineMs(lease) - this.#options.timeMs);
  }

  #finish(): void {
    this.#results.end(this.#count, this.#more);
    this.#done++;
    this.#cursor = null;
    this.#entries = 0;
    this.#count = 0;
    this.#more = false;
  }
}

function cursorOf(version: Version | null): Cursor<Version> {
  let left = version;
  return {
    next() {
      const next = left;
      left = null;
      return next;
    },
  };
}
