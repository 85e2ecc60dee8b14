/**
 * The state as bytes: the content of a snapshot file, and what a leader streams to a follower. The
 * persister adds a checksum.
 *
 * All numbers are little-endian; an i64 is always a safe integer.
 *
 *     header    magic "KVSTATE\n" | u32 format | u32 1 with an access record, else 0 | i64 log time in ms
 *               | i64 sessions | i64 keys | 16 bytes id of the history | i64 cluster version | i64 revision
 *               | i64 floor | i64 leases | i64 changes
 *     access    i64 revision | u32 bytes of the document | u32 0 | document
 *     lease     u32 bytes of the id | u32 0 | 16 bytes id | i64 time to live in ms | i64 deadline in ms
 *     session   u32 bytes of the client id | u32 count of outcomes | u32 1 if opened, else 0
 *               | i64 floor | i64 last active in ms | client id | i64 each: outcome (see packedOutcome.ts)
 *     change    u32 bytes of the key | u32 bytes of the value | i64 create revision | i64 mod revision
 *               | i64 version | i64 revision of the change | key | value
 *     pair      as a change, with a lease instead of the revision of the change
 *
 * A change holds the version that it replaced; its version is 0 when there was none, and the revision of a
 * deletion is negative. `VersionRecord.reference` explains the lease.
 *
 * Leases come in the order in which they were granted, sessions least recently active first, changes in
 * their order and pairs in the order of the keys, so equal states give equal bytes.
 */
import { noBytes } from "../../lib/bytes.js";
import { maxSlabContentBytes } from "../store/byteArena.js";
import { allocateBytes } from "../store/freshBytes.js";
import type { Change, Cursor, StoreCapture, Version } from "../store/versionedStore.js";
import type { AccessRecord } from "./accessRecord.js";
import type { LeasesCapture } from "./leases.js";
import type { SessionRecord } from "./sessionTable.js";
import {
  encodeAccessRecord,
  encodeHeader,
  encodeLease,
  encodeSession,
  leaseBytes,
  sessionHeadBytes,
  versionHeadBytes,
  writeVersionHead,
  type VersionRecord,
} from "./snapshotRecords.js";
import type { KvStateMachine } from "./stateMachine.js";

/** The most bytes of a chunk: what one slice of the work produces. */
export const chunkBytes = 65_536;

/**
 * The state as it is now, to be written in slices while commands go on being applied.
 *
 *     for (const chunk of captureState(machine)) await writer.write(chunk);
 *
 * Each step to the next chunk takes a few milliseconds at most. A loop that ends early closes the
 * capture; a capture that is never iterated must be closed.
 * @param withHistory whether to include the changes of the history. Without them, the oldest revision that
 *   a restored state can show is the present one.
 * @throws Error when another capture of the same state is open.
 */
export function captureState(machine: KvStateMachine, withHistory = true): StateCapture {
  return new StateCapture(machine, withHistory);
}

/** What most sessions take: the client has an id of 16 bytes, and waits for one answer. */
const sessionBytesUsual = sessionHeadBytes + 16 + 8;

/** About how many bytes `captureState` gives. */
export function snapshotBytes(machine: KvStateMachine, withHistory = true): number {
  const { data, leases, access, sessionCount } = machine;
  // `historyBytes` counts more for each change than a record has beside key and value.
  const history = withHistory ? data.historyBytes : 0;
  const heads =
    data.size * versionHeadBytes +
    leases.sharedCount * leaseBytes +
    sessionCount * sessionBytesUsual;
  return data.bytes + history + heads + access.document.length;
}

export class StateCapture implements Iterable<Uint8Array> {
  readonly #header: Uint8Array;
  readonly #access: AccessRecord;
  readonly #leases: LeasesCapture;
  readonly #sessions: Iterable<SessionRecord>;
  readonly #data: StoreCapture;
  #isOpen = true;

  constructor(machine: KvStateMachine, withHistory: boolean) {
    const { clusterVersion, logTimeMs, sessionCount } = machine;
    this.#data = machine.data.capture(withHistory);
    this.#access = machine.access;
    this.#leases = machine.leases.capture();
    this.#sessions = machine.sessions.capture();
    const { revision, floor, changeCount, pairCount: keyCount } = this.#data;
    const hasAccess = this.#access.revision > 0;
    const leaseCount = this.#leases.sharedCount;
    this.#header = encodeHeader({
      logTimeMs,
      sessionCount,
      keyCount,
      hasAccess,
      clusterVersion,
      revision,
      floor,
      leaseCount,
      changeCount,
    });
  }

  /**
   * A chunk is valid until the next one is requested: all chunks share two buffers, because garbage
   * collection of large arrays causes long pauses. A chunk may be empty.
   */
  *[Symbol.iterator](): Generator<Uint8Array, void, undefined> {
    try {
      const chunk = new ChunkBuffer();
      chunk.write(this.#header);
      if (this.#access.revision > 0) yield* records([this.#access], encodeAccessRecord, chunk);
      yield* records(this.#leases.shared, encodeLease, chunk);
      yield* records(this.#sessions, encodeSession, chunk);
      yield* versions(this.#data.changes, recordOfChange, chunk);
      yield* versions(this.#data.pairs, (pair) => this.#recordOfPair(pair), chunk);
      yield chunk.take();
    } finally {
      this.close();
    }
  }

  /** Whether the state is still to be read. Until then there can be no other capture of it. */
  get isOpen(): boolean {
    return this.#isOpen;
  }

  /** Frees the captured state. Safe to repeat. */
  close(): void {
    this.#isOpen = false;
    this.#data.close();
  }

  #recordOfPair(pair: Version): VersionRecord {
    const { key, value, createRevision, modRevision, version, lease } = pair;
    const reference = this.#leases.referenceTo(lease);
    return { key, value, createRevision, modRevision, version, reference };
  }
}

function recordOfChange({ now, before }: Change): VersionRecord {
  const reference = now.version > 0 ? now.modRevision : -now.modRevision;
  if (before === null)
    return {
      key: now.key,
      value: noBytes,
      createRevision: 0,
      modRevision: 0,
      version: 0,
      reference,
    };
  // Not by spreading `before`, which would take more time than all the rest of the record.
  const { key, value, createRevision, modRevision, version } = before;
  return { key, value, createRevision, modRevision, version, reference };
}

function* records<Item>(
  items: Iterable<Item>,
  encode: (item: Item) => Uint8Array,
  chunk: ChunkBuffer,
): Generator<Uint8Array, void, undefined> {
  for (const item of items) {
    const record = encode(item);
    if (record.length <= chunk.room) chunk.write(record);
    else yield* unchangingBytes([record], chunk);
  }
}

function* versions<Item>(
  cursor: Cursor<Item>,
  recordOf: (item: Item) => VersionRecord,
  chunk: ChunkBuffer,
): Generator<Uint8Array, void, undefined> {
  for (let item = cursor.next(); item !== null; item = cursor.next()) {
    if (item === undefined) {
      yield chunk.take();
      continue;
    }
    const record = recordOf(item);
    if (record.key.length + record.value.length > maxSlabContentBytes) {
      // The bytes of a version of this size never change.
      yield* unchangingBytes([chunk.headOf(record), record.key, record.value], chunk);
      continue;
    }
    // The views are valid until the next command is applied, which may happen while the reader has the
    // full chunk. So the record is copied first.
    const full = chunk.hasRoomFor(record) ? null : chunk.take();
    chunk.writeVersion(record);
    if (full !== null) yield full;
  }
}

/** Writes bytes that fill several chunks. */
function* unchangingBytes(
  parts: readonly Uint8Array[],
  chunk: ChunkBuffer,
): Generator<Uint8Array, void, undefined> {
  for (const part of parts) {
    for (let at = 0; at < part.length;) {
      if (chunk.room === 0) yield chunk.take();
      const end = Math.min(part.length, at + chunk.room);
      chunk.write(part.subarray(at, end));
      at = end;
    }
  }
}

/** Gathers records into chunks of `chunkBytes`. */
class ChunkBuffer {
  #bytes = allocateBytes(chunkBytes);
  /** The last chunk, which is still being read while the next one is filled. */
  #spare = allocateBytes(chunkBytes);
  #used = 0;

  get room(): number {
    return chunkBytes - this.#used;
  }

  write(record: Uint8Array): void {
    this.#bytes.set(record, this.#used);
    this.#used += record.length;
  }

  hasRoomFor({ key, value }: VersionRecord): boolean {
    return versionHeadBytes + key.length + value.length <= this.room;
  }

  writeVersion(record: VersionRecord): void {
    writeVersionHead(this.#bytes, this.#used, record);
    this.#used += versionHeadBytes;
    this.write(record.key);
    this.write(record.value);
  }

  headOf(record: VersionRecord): Uint8Array {
    const head = new Uint8Array(versionHeadBytes);
    writeVersionHead(head, 0, record);
    return head;
  }

  /** The gathered bytes; a new chunk begins. */
  take(): Uint8Array {
    const full = this.#bytes;
    const chunk = full.subarray(0, this.#used);
    this.#bytes = this.#spare;
    this.#spare = full;
    this.#used = 0;
    return chunk;
  }
}
