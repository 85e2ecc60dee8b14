/** Streams the key-value state from a snapshot file, holding one chunk in memory at a time. */
import { corruptionError } from "../../raft/persister/disk/storageError.js";
import type { StorageFs } from "../../raft/persister/disk/storageFs.js";
import type { SnapshotReport } from "../../raft/persister/inspection.js";
import { snapshotHeaderBytes } from "../../raft/persister/snapshot/snapshotFormat.js";
import { FileSnapshotReader } from "../../raft/persister/snapshot/snapshotReader.js";
import {
  encodeAccessRecord,
  encodeHeader,
  encodeLease,
  encodeSession,
  encodeVersion,
  SnapshotFormatError,
  type SnapshotHeader,
} from "../state/snapshotRecords.js";
import { StateParser, type StateVisitor } from "../state/stateParser.js";

const readBytes = 256 * 1024;

/** Yields the encoded state, verifying each block. @throws StorageError CORRUPT. */
export async function* snapshotChunks(
  fs: StorageFs,
  { file, meta }: SnapshotReport,
  storageId: Uint8Array,
): AsyncGenerator<Uint8Array, void, undefined> {
  const reader = await FileSnapshotReader.open(fs, file, meta, storageId);
  try {
    for (let at = 0; at < reader.size; at += readBytes) yield await reader.read(at, readBytes);
  } finally {
    await reader.close();
  }
}

/**
 * Calls `visitor` for each record of the state in `file`, and awaits `pause` after each chunk.
 * @throws StorageError CORRUPT if the state is malformed or `visitor` throws a SnapshotFormatError.
 */
export async function readState(
  chunks: AsyncIterable<Uint8Array>,
  file: string,
  visitor: StateVisitor,
  pause: () => Promise<void> = async () => {},
): Promise<void> {
  const parser = new StateParser(visitor);
  let offset = snapshotHeaderBytes;
  try {
    for await (const chunk of chunks) {
      parser.push(chunk);
      offset += chunk.length;
      await pause();
    }
    parser.finish();
  } catch (error) {
    if (!(error instanceof SnapshotFormatError)) throw error;
    throw corruptionError(error.message, file, offset);
  }
}

/**
 * Creates a visitor that re-encodes the state without its history.
 * @param begin maps the original header to the one to write.
 * @param write receives each encoded record and may retain it.
 */
export function withoutHistory(
  begin: (header: SnapshotHeader) => SnapshotHeader,
  write: (record: Uint8Array) => void,
): StateVisitor {
  const order = new KeyOrder();
  return {
    header: (header) =>
      write(encodeHeader(begin({ ...header, changesFloor: header.revision, changeCount: 0 }))),
    access: (record) => write(encodeAccessRecord(record)),
    lease: (lease) => write(encodeLease(lease)),
    session: (session) => write(encodeSession(session)),
    change: () => {},
    pair(pair) {
      order.check(pair.key);
      write(encodeVersion(pair));
    },
  };
}

export class KeyOrder {
  #previous: Uint8Array | null = null;

  /** @throws SnapshotFormatError unless `key` sorts after the previous key. */
  check(key: Uint8Array): void {
    if (this.#previous !== null && Buffer.compare(this.#previous, key) >= 0) {
      throw new SnapshotFormatError("keys out of order");
    }
    this.#previous = Uint8Array.prototype.slice.call(key);
  }
}
