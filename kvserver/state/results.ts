/**
 * Reads ranges from the store, for Read replies and for the results of writes. The state machine does not cache
 * results: they are read from the store after the write, and again for a retry.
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
import { isSharedLease, type LeaseTable } from "./leases.js";
import {
  unpackOutcome,
  revisionBefore,
  unpackRevision,
  type PackedOutcome,
} from "./packedOutcome.js";

/** The subset of `KvStateMachine` needed for reads. */
export interface ReadableState {
  readonly data: Pick<
    VersionedStore,
    "revision" | "floor" | "newest" | "at" | "range" | "countNow"
  >;
  readonly leases: Pick<LeaseTable, "getIdForVersion" | "deadlineMs">;
}

export interface ReadOptions {
  /** Total size limit for the results. The first entry may exceed it, so that any entry can be read. */
  readonly maxBytes: number;
  /** The current log time, used to compute `Entry.ttlMs`. */
  readonly timeMs: number;
}

/** A read at one revision. */
interface PlannedRead {
  readonly read: RangeRead;
  readonly revision: number;
  /** Fill in `Result.count` even without `countOnly`. */
  readonly counts: boolean;
  /** Complete the read in one tick, without time slicing. */
  readonly isUnsliced: boolean;
}

/** Maximum number of keys read per tick (a few milliseconds of work). */
const maxKeysPerTick = 4096;
/** Number of keys between clock checks. Reading the clock is as expensive as reading a key. */
const keysPerClockCheck = 64;
/** Cost ratio between reading a key and counting it. */
const keysCountedPerRead = 16;
const maxCountedKeys = maxKeysPerTick * keysCountedPerRead;
/** Estimated encoding overhead of an entry in a reply, excluding its key and value. */
const entryOverheadBytes = 32;
/** Size hint for a range result (see `ByteWriter.fork`). */
const rangeBytesExpected = 16_384;

/** A reusable writer. One is enough, because most reads complete synchronously. */
let spare: ResultWriter | null = null;

/** Starts reading the ranges of a ReadRequest at `revision`, which must not be compacted. */
export function readRanges(
  state: ReadableState,
  reads: readonly RangeRead[],
  revision: number,
  options: ReadOptions,
): IncrementalRead {
  return new IncrementalRead(
    state,
    reads.map((read) => ({ read, revision, counts: read.countOnly, isUnsliced: false })),
    options,
  );
}

/** Starts reading the results of an applied write. Also works for the retry of an earlier write. */
export function readResults(
  state: ReadableState,
  request: WriteRequest,
  packed: PackedOutcome,
  options: ReadOptions,
): IncrementalRead {
  const outcome = unpackOutcome(packed);
  if (outcome > Outcome.comparedFalse) return new IncrementalRead(state, [], options);
  const operations = outcome === Outcome.ok ? request.operations : request.otherwise;
  const isNewest = unpackRevision(packed) === state.data.revision;
  const reads = operations.map((operation) => plan(operation, packed, isNewest));
  return new IncrementalRead(state, reads.some((read) => read !== null) ? reads : [], options);
}

/** Returns true if the operation produces a result for `readResults` to read. */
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
    const revision = previous ? before : unpackRevision(packed);
    return { read, revision, counts: read.countOnly, isUnsliced: false };
  }
  const isDelete = kind === OperationKind.delete;
  const range = { key, end: isDelete ? end : noBytes };
  const all = { limit: 0, reverse: false, keysOnly: false, countOnly: !previous };
  // Read synchronously: the next write may evict the deleted keys from the history, and their number is bounded.
  return { read: { ...range, ...all }, revision: before, counts: isDelete, isUnsliced: isNewest };
}

/** An incremental read, which runs in slices so that a large range does not block the event loop. */
export class IncrementalRead {
  readonly #state: ReadableState;
  readonly #reads: readonly (PlannedRead | null)[];
  readonly #options: ReadOptions;
  readonly #results: ResultWriter;
  #done = 0;
  #cursor: Cursor<Version> | null = null;
  /** Number of entries in the current result. */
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
   * Runs one slice. Returns the encoded results, one per read or operation, which must be consumed before the next
   * `IncrementalRead` starts. Returns undefined if the read is incomplete and must be resumed on a later tick, or null
   * if its revision has been compacted.
   * @param isTimeUp polled periodically to end the slice early.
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
        if (keysLeft <= 0 && !planned.isUnsliced) return undefined;
        this.#results.begin(planned.read.end.length > 0 ? rangeBytesExpected : 0);
        this.#cursor = this.#open(planned);
        // Charge the cursor's setup cost: scanning newer changes for a historical read, and counting keys.
        const age = this.#state.data.revision - planned.revision;
        keysLeft -= age + this.#count / keysCountedPerRead;
      }
      for (let version = this.#cursor.next(); ; version = this.#cursor.next()) {
        if (version === undefined && planned.isUnsliced) continue;
        if (version === undefined) return undefined;
        if (version === null || !this.#take(planned, version)) break;
        if (++keysRead % keysPerClockCheck === 0 && isTimeUp?.() === true) keysLeft = 0;
        if (--keysLeft <= 0 && !planned.isUnsliced) return undefined;
      }
      this.#finish();
    }
    const { writer } = this.#results;
    // Don't reuse a writer that references borrowed values, or it would pin them until the next read.
    if (!writer.hasBorrowed) spare = this.#results;
    return writer;
  }

  #open({ read, revision }: PlannedRead): Cursor<Version> {
    const { data } = this.#state;
    const { key, end, reverse, countOnly } = read;
    const age = data.revision - revision;
    // Point lookup. At older revisions, a deleted key may require scanning the history, so use a cursor.
    if (end.length === 0 && age < 2)
      return createSingleCursor((age === 0 ? data.newest(key) : data.at(key, revision)) ?? null);
    const count =
      countOnly && revision === data.revision ? data.countNow(read, maxCountedKeys) : null;
    if (count === null) return data.range(read, revision, reverse);
    this.#count = count;
    return createSingleCursor(null);
  }

  /** Adds a version to the result. Returns false if the scan can stop. */
  #take({ read, counts }: PlannedRead, version: Version): boolean {
    if (counts) this.#count++;
    if (read.countOnly) return true;
    if (!this.#more && this.#hasCapacity(read, version)) {
      this.#results.add(this.#toEntry(read, version));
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

  #toEntry({ keysOnly }: RangeRead, found: Version): KvEntry {
    const { key, createRevision, modRevision, version } = found;
    const lease = found.lease === 0 ? noBytes : this.#state.leases.getIdForVersion(found);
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
   * Returns the remaining TTL of a key with a private lease. Returns 0 for a shared lease, whose renewals only the
   * leader tracks, and for an old version, whose lease handle may have been reused.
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

function createSingleCursor(version: Version | null): Cursor<Version> {
  let left = version;
  return {
    next() {
      const next = left;
      left = null;
      return next;
    },
  };
}
