import { createHash } from "node:crypto";
import { getHeaderChecksum } from "../../lib/files/fileFormat.js";
import {
  blockHeadBytes,
  maxBlockPayloadBytes,
  encodeBackupHeader,
  encodeBackupEnd,
  encodeRevokedCertificates,
  sealBlock,
  type BackupHeader,
} from "./backupFormat.js";

export interface BackupFile {
  readonly fileBytes: number;
  /** `BackupTrailer.digest` in hex. */
  readonly digest: string;
}

/** Encodes a backup file, for a disk or a stream. `append` buffers blocks in memory, and `take` returns the complete ones. */
export class BackupWriter {
  readonly #hash = createHash("sha256");
  #crc: number;
  #payloadBytes = 0;
  #fileBytes = 0;
  #block = new Uint8Array(blockHeadBytes + maxBlockPayloadBytes);
  #used = blockHeadBytes;
  readonly #waiting: Uint8Array[] = [];

  constructor(header: BackupHeader, revokedCertificates: readonly string[]) {
    const bytes = encodeBackupHeader(header);
    this.#crc = getHeaderChecksum(bytes);
    this.#add(bytes);
    this.append(encodeRevokedCertificates(revokedCertificates));
    this.#endBlock();
  }

  /** Copies the next bytes of the state into the current block. */
  append(bytes: Uint8Array): void {
    this.#payloadBytes += bytes.length;
    for (let at = 0; at < bytes.length;) {
      if (this.#used === this.#block.length) this.#endBlock();
      const end = Math.min(bytes.length, at + this.#block.length - this.#used);
      this.#block.set(bytes.subarray(at, end), this.#used);
      this.#used += end - at;
      at = end;
    }
  }

  /** Returns the parts of the file that have been completed since the last call. */
  take(): Uint8Array[] {
    return this.#waiting.splice(0);
  }

  /** Completes the file. Call `take` once more afterwards. */
  finish(): BackupFile {
    this.#endBlock();
    this.#add(encodeBackupEnd(this.#fileBytes, this.#payloadBytes, this.#crc));
    const digest = this.#hash.digest();
    this.#waiting.push(digest);
    return { fileBytes: this.#fileBytes + digest.length, digest: digest.toString("hex") };
  }

  #endBlock(): void {
    if (this.#used === blockHeadBytes) return;
    const block = this.#block.subarray(0, this.#used);
    this.#crc = sealBlock(block, this.#crc);
    this.#add(block);
    this.#block = new Uint8Array(blockHeadBytes + maxBlockPayloadBytes);
    this.#used = blockHeadBytes;
  }

  #add(bytes: Uint8Array): void {
    this.#hash.update(bytes);
    this.#fileBytes += bytes.length;
    this.#waiting.push(bytes);
  }
}
