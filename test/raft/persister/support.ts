import { join } from "node:path";
import { StorageError } from "../../../lib/files/storageError.js";
import type { LogEntry, HardState, SnapshotMeta } from "../../../raft/core/types.js";
import { readRecord, type RecordView } from "../../../raft/persister/log/record.js";
import {
  segmentHeaderBytes,
  segmentIdentity,
  segmentName,
} from "../../../raft/persister/log/segment.js";
import { WalPersister, type WalPersisterOptions } from "../../../raft/persister/walPersister.js";
import type { MemoryDisk } from "../../support/memoryDisk.js";
import { rejectionOf } from "../../support/rejection.js";

export const directory = "/data";
export const segmentBytes = 4096;

/** Uses a frozen clock, so that no test depends on timing. */
export function open(
  disk: MemoryDisk,
  options: Partial<WalPersisterOptions> = {},
): Promise<WalPersister> {
  return WalPersister.open(directory, {
    nodeId: 1,
    fs: disk.mount(),
    segmentBytes,
    newNodeVotes: true,
    now: () => 0,
    ...options,
  });
}

/** Returns the error with which opening fails. */
export async function getOpenError(
  disk: MemoryDisk,
  options: Partial<WalPersisterOptions> = {},
): Promise<StorageError> {
  const error = await rejectionOf(open(disk, options));
  if (error instanceof StorageError) return error;
  throw error;
}

export function entry(
  index: number,
  term = 1,
  command: string | Uint8Array = `c${index}`,
): LogEntry {
  const bytes = typeof command === "string" ? new TextEncoder().encode(command) : command;
  return { index, term, command: bytes };
}

/** An entry of 1,000 bytes, so that a few of them fill a segment. */
export const big = (index: number, term = 1) =>
  entry(index, term, new Uint8Array(1000).fill(index));

export function entries(from: number, to: number, term = 1): LogEntry[] {
  return Array.from({ length: to - from + 1 }, (_, i) => entry(from + i, term));
}

/** Resolves when the batch is durable. Never settles if the persister fails first. */
export function save(
  persister: WalPersister,
  batch: { hardState?: HardState; entries?: readonly LogEntry[] },
): Promise<void> {
  return new Promise((resolve) => {
    persister.save({ hardState: batch.hardState ?? null, entries: batch.entries ?? [] }, resolve);
  });
}

/** Reads the entries from `from` through `through` from disk. */
export async function readEntries(
  persister: WalPersister,
  from: number,
  through: number,
): Promise<LogEntry[]> {
  const found: LogEntry[] = [];
  while (from + found.length <= through) {
    const part = await persister.readEntries(from + found.length, through, 1 << 20);
    if (part.length === 0) throw new Error(`entry ${from + found.length} is not in the log`);
    found.push(...part);
  }
  return found;
}

/** Returns the whole recovered log, including the entries that were left on disk. */
export async function readLog(persister: WalPersister): Promise<readonly LogEntry[]> {
  const { evicted, entries: tail } = persister.recovered;
  if (evicted === undefined) return tail;
  return [...(await readEntries(persister, evicted.terms[0]!.index, evicted.lastIndex)), ...tail];
}

export async function writeSnapshot(
  persister: WalPersister,
  meta: SnapshotMeta,
  state: Uint8Array = new TextEncoder().encode(`state ${meta.index}`),
  kind: "local" | "received" = "local",
): Promise<void> {
  const writer = await persister.createSnapshot(meta, kind);
  await writer.write(state);
  await writer.commit();
}

export async function readSnapshot(persister: WalPersister): Promise<Uint8Array | null> {
  const reader = await persister.openSnapshot();
  if (reader === null) return null;
  try {
    return (await reader.read(0, reader.size)).slice();
  } finally {
    await reader.close();
  }
}

export function segmentPath(sequence: number): string {
  return join(directory, segmentName(sequence));
}

export function segmentPaths(disk: MemoryDisk): string[] {
  return disk.paths().filter((path) => path.endsWith(".log"));
}

/** The records of a segment, in order. */
export function readRecords(disk: MemoryDisk, sequence: number): RecordView[] {
  const bytes = disk.contents(segmentPath(sequence));
  const identity = segmentIdentity(bytes.subarray(16, 32), sequence);
  const records: RecordView[] = [];
  let at = segmentHeaderBytes;
  for (;;) {
    const record = readRecord(bytes, identity, at, 1 << 20);
    if (record === null) return records;
    records.push(record);
    at = record.end;
  }
}

export function flip(bytes: Uint8Array, at: number, mask = 1): void {
  bytes.set([bytes.at(at)! ^ mask], at);
}

/** `expect(a).toEqual(b)` takes seconds for 100 KiB. */
export function sameBytes(a: Uint8Array | null, b: Uint8Array): boolean {
  return a !== null && Buffer.compare(a, b) === 0;
}

/** Formats indexes and terms compactly, for readable test failures. */
export function outline(list: readonly LogEntry[]): string {
  return list.map(({ index, term }) => `${index}@${term}`).join(" ");
}
