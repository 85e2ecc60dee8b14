import { createHash } from "node:crypto";
import { equalBytes, getU32 } from "../../lib/bytes.js";
import { getHeaderChecksum } from "../../lib/files/fileFormat.js";
import { readPart, type StorageFile, type StorageFs, withFile } from "../../lib/files/storageFs.js";
import { SnapshotFormatError } from "../rawStateMachine.js";
import type { StateFormat } from "../stateFormat.js";
import {
  BackupError,
  backupHeaderBytes,
  backupTrailerBytes,
  blockCrc,
  blockHeadBytes,
  maxBlockPayloadBytes,
  decodeBackupHeader,
  decodeBackupTrailer,
  decodeRevokedCertificates,
  digestBytes,
  encodeBackupEnd,
  type BackupHeader,
  type BackupTrailer,
} from "./backupFormat.js";
import type { DataContext } from "./dataContext.js";
import { selectFormat } from "./opaqueFormat.js";
import { ProgressBar } from "./progressBar.js";

/** Reads a backup file and verifies its checksums. */
export class BackupReader {
  readonly header: BackupHeader;
  /** Unverified until `payloads` has been fully consumed. */
  readonly trailer: BackupTrailer;
  readonly fileBytes: number;
  readonly #file: StorageFile;
  readonly #rawHeader: Uint8Array;
  #revokedCertificates: readonly string[] = [];

  private constructor(file: StorageFile, fileBytes: number, header: Uint8Array, end: Uint8Array) {
    this.#file = file;
    this.fileBytes = fileBytes;
    this.#rawHeader = header;
    this.header = decodeBackupHeader(header, file.path);
    this.trailer = decodeBackupTrailer(end, file.path, Math.max(0, this.#trailerAt));
  }

  /** @throws BackupError if the file is not a backup or is truncated; StorageError if it can't be opened. */
  static async open(fs: StorageFs, path: string): Promise<BackupReader> {
    const file = await fs.open(path, "read");
    try {
      const size = await file.size();
      const header = await readPart(file, 0, backupHeaderBytes);
      const end = await readPart(file, Math.max(0, size - backupTrailerBytes), backupTrailerBytes);
      const reader = new BackupReader(file, size, header, end);
      const first = await reader.#readBlock(backupHeaderBytes, getHeaderChecksum(header));
      reader.#revokedCertificates = decodeRevokedCertificates(first.subarray(blockHeadBytes), path);
      return reader;
    } catch (error) {
      await file.close();
      throw error;
    }
  }

  /** The certificate IDs of the members that had been removed. */
  get revokedCertificates(): readonly string[] {
    return this.#revokedCertificates;
  }

  /**
   * Yields the state, one block at a time. The backup is fully verified only after the last block has been read.
   * @throws BackupError with the offset of the corrupt block.
   */
  async *payloads(): AsyncGenerator<Uint8Array, void, undefined> {
    const hash = createHash("sha256").update(this.#rawHeader);
    let crc = getHeaderChecksum(this.#rawHeader);
    let at = backupHeaderBytes;
    let bytes = 0;
    while (bytes < this.trailer.payloadBytes) {
      const block = await this.#readBlock(at, crc);
      hash.update(block);
      crc = getU32(block, 4);
      bytes += block.length - blockHeadBytes;
      if (at > backupHeaderBytes) yield block.subarray(blockHeadBytes);
      at += block.length;
    }
    const end = encodeBackupEnd(at, bytes, crc);
    const isIntact =
      at + end.length + digestBytes === this.fileBytes &&
      equalBytes(await readPart(this.#file, at, end.length), end);
    if (!isIntact) throw new BackupError("invalid trailer", this.#file.path, at);
    if (!equalBytes(hash.update(end).digest(), this.trailer.digest))
      throw new BackupError("content does not match its digest", this.#file.path, at + end.length);
  }

  close(): Promise<void> {
    return this.#file.close();
  }

  get #trailerAt(): number {
    return this.fileBytes - backupTrailerBytes;
  }

  async #readBlock(at: number, crcBefore: number): Promise<Uint8Array> {
    const head = await readPart(this.#file, at, blockHeadBytes);
    const length = head.length < blockHeadBytes ? 0 : getU32(head, 0);
    const fits = length > 0 && at + blockHeadBytes + length <= this.#trailerAt;
    if (!fits || length > maxBlockPayloadBytes) {
      throw new BackupError("invalid block length", this.#file.path, at);
    }
    const block = await readPart(this.#file, at, blockHeadBytes + length);
    if (block.length < blockHeadBytes + length || getU32(block, 4) !== blockCrc(block, crcBefore)) {
      throw new BackupError("block checksum mismatch", this.#file.path, at);
    }
    return block;
  }
}

/**
 * Calls `read` with an open backup file and the format of its state, and shows the progress under `label`.
 * @param builtIn the format of any backup that is not a custom state machine's.
 * @throws BackupError if the file is not a backup, or if it or its state is corrupt.
 */
export async function readBackup<Result>(
  file: string,
  label: string,
  builtIn: StateFormat,
  context: DataContext,
  read: (backup: BackupReader, format: StateFormat) => Promise<Result>,
): Promise<Result> {
  const size = await withFile(context.fs, file, "read", (opened) => opened.size());
  const progress = new ProgressBar(context, label, size);
  const backup = await BackupReader.open(progress.watch(context.fs), file);
  try {
    const { value: first } = await backup.payloads().next();
    return await read(backup, first === undefined ? builtIn : selectFormat(first, builtIn));
  } catch (error) {
    if (!(error instanceof SnapshotFormatError)) throw error;
    throw new BackupError(error.message, file, backupHeaderBytes);
  } finally {
    progress.clear();
    await backup.close();
  }
}
