/** Reads a snapshot file, and verifies every block before returning it. */

import { getU32, noBytes } from "../../../lib/bytes.js";
import { crc32 } from "../../../lib/crc32.js";
import { getHeaderChecksum } from "../../../lib/files/fileFormat.js";
import { corruptionError, StorageError } from "../../../lib/files/storageError.js";
import { readPart, type StorageFile, type StorageFs } from "../../../lib/files/storageFs.js";
import { readAhead } from "../../../lib/readAhead.js";
import type { SnapshotMeta } from "../../core/types.js";
import type { SnapshotReader } from "../persister.js";
import {
  blockCount,
  checkSnapshotHeader,
  clusterPartBytes,
  decodeCluster,
  decodeSnapshotTrailer,
  snapshotBlockBytes,
  snapshotHeaderBytes,
  snapshotTrailerBytes,
} from "./snapshotFormat.js";

/** Bytes verified per event-loop iteration (under 1 ms of work). */
const verifyBytes = 16 * snapshotBlockBytes;

export class FileSnapshotReader implements SnapshotReader {
  readonly meta: SnapshotMeta;
  readonly size: number;

  readonly #file: StorageFile;
  readonly #seed: number;
  /** The file offset of the state. */
  readonly #stateAt: number;
  /** The encoded table of block checksums. */
  readonly #table: Uint8Array;
  #closed = false;

  private constructor(
    file: StorageFile,
    meta: SnapshotMeta,
    size: number,
    seed: number,
    stateAt: number,
    table: Uint8Array,
  ) {
    this.#file = file;
    this.meta = meta;
    this.size = size;
    this.#seed = seed;
    this.#stateAt = stateAt;
    this.#table = table;
  }

  /**
   * @param meta the index and term from the file name. The reader's `meta` adds the header's metadata.
   * @throws StorageError if the header, trailer or checksum table is corrupt. Blocks are not verified here.
   */
  static async open(
    fs: StorageFs,
    path: string,
    meta: SnapshotMeta,
    storageId: Uint8Array,
  ): Promise<FileSnapshotReader> {
    const file = await fs.open(path, "read");
    try {
      const header = await readPart(file, 0, snapshotHeaderBytes);
      checkSnapshotHeader(header, storageId, meta, path);
      const cluster = await readPart(file, snapshotHeaderBytes, clusterPartBytes(header));
      const whole = { ...meta, ...decodeCluster(header, cluster, path) };
      const stateAt = snapshotHeaderBytes + cluster.length;
      const seed = getHeaderChecksum(header);
      const fileBytes = await file.size();
      const end = fileBytes - snapshotTrailerBytes;
      const trailer = await readPart(file, Math.max(0, end), snapshotTrailerBytes);
      const { size, tableCrc } = decodeSnapshotTrailer(trailer, seed, stateAt, fileBytes, path);
      const tableAt = stateAt + size;
      const table = await readPart(file, tableAt, end - tableAt);
      if (crc32(table, 0, table.length, seed) !== tableCrc) {
        throw corruptionError("corrupt snapshot checksum table", path, tableAt);
      }
      return new FileSnapshotReader(file, whole, size, seed, stateAt, table);
    } catch (error) {
      await file.close();
      throw error;
    }
  }

  read(offset: number, length: number): Promise<Uint8Array> {
    return this.#readWith(offset, length, (bytes) => new Uint8Array(bytes));
  }

  /** Verifies all blocks. @throws StorageError CORRUPT, with the offset of the corrupt block. */
  async verify(): Promise<void> {
    const maxBytes = Math.min(verifyBytes, this.size);
    const memories = [new Uint8Array(maxBytes), new Uint8Array(maxBytes)];
    const parts = readAhead(Math.ceil(this.size / verifyBytes), (part) => {
      const memory = memories[part % 2]!;
      const place = (bytes: number): Uint8Array => memory.subarray(0, bytes);
      return this.#readWith(part * verifyBytes, verifyBytes, place);
    });
    while ((await parts.next()).done !== true);
  }

  async close(): Promise<void> {
    if (this.#closed) return;
    this.#closed = true;
    await this.#file.close();
  }

  async #readWith(
    offset: number,
    length: number,
    memory: (bytes: number) => Uint8Array,
  ): Promise<Uint8Array> {
    if (this.#closed) throw new StorageError("CLOSED", "snapshot reader is closed");
    const from = Math.min(Math.max(0, offset), this.size);
    const to = Math.min(from + Math.max(0, length), this.size);
    if (from === to) return noBytes;
    const firstBlock = Math.floor(from / snapshotBlockBytes);
    const start = firstBlock * snapshotBlockBytes;
    const end = Math.min(blockCount(to) * snapshotBlockBytes, this.size);
    const into = memory(end - start);
    const bytesRead = await this.#file.read(into, this.#stateAt + start);
    const blocks = into.subarray(0, bytesRead);
    this.#checkBlocks(blocks, firstBlock, end - start);
    return blocks.subarray(from - start, to - start);
  }

  #checkBlocks(bytes: Uint8Array, firstBlock: number, expected: number): void {
    for (let at = 0, block = firstBlock; at < expected; at += snapshotBlockBytes, block++) {
      const end = Math.min(at + snapshotBlockBytes, expected);
      const isIntact =
        end <= bytes.length && crc32(bytes, at, end, this.#seed) === getU32(this.#table, block * 4);
      if (isIntact) continue;
      const offset = this.#stateAt + block * snapshotBlockBytes;
      throw corruptionError("checksum mismatch in a snapshot block", this.#file.path, offset);
    }
  }
}
