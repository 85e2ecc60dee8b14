import { createHash } from "node:crypto";
import { dataSync, type StorageFile, type StorageFs } from "../../raft/persister/disk/storageFs.js";
import {
  blockHeadBytes,
  maxBlockPayloadBytes,
  encodeBackupHeader,
  encodeBackupTrailer,
  encodeRevokedCertificates,
  headerCrc,
  sealBlock,
  type BackupHeader,
} from "./backupFormat.js";

export interface BackupFile {
  readonly fileBytes: number;
  /** `BackupTrailer.digest` in hex. */
  readonly digest: string;
}

/** Writes a backup file. `begin` and `append` buffer blocks in memory, and `flush` writes the complete ones. */
export class BackupWriter {
  readonly #file: StorageFile;
  readonly #hash = createHash("sha256");
  #crc = 0;
  #payloadBytes = 0;
  #written = 0;
  #block = new Uint8Array(blockHeadBytes + maxBlockPayloadBytes);
  #used = blockHeadBytes;
  #waiting: Uint8Array[] = [];

  private constructor(file: StorageFile) {
    this.#file = file;
  }

  static async create(fs: StorageFs, path: string): Promise<BackupWriter> {
    return new BackupWriter(await fs.open(path, "create"));
  }

  /** Must be called exactly once, before `append`. */
  begin(header: BackupHeader, revokedCertificates: readonly string[]): void {
    const bytes = encodeBackupHeader(header);
    this.#crc = headerCrc(bytes);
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

  async flush(): Promise<void> {
    const waiting = this.#waiting;
    this.#waiting = [];
    for (const bytes of waiting) {
      await this.#file.write(bytes, this.#written);
      this.#written += bytes.length;
    }
  }

  /** Writes the remaining blocks and the trailer, then fsyncs. */
  async finish(): Promise<BackupFile> {
    this.#endBlock();
    const digest = this.#hash.digest();
    const payloadBytes = this.#payloadBytes;
    this.#waiting.push(encodeBackupTrailer({ payloadBytes, digest }, this.#crc));
    await this.flush();
    await dataSync(this.#file);
    return { fileBytes: this.#written, digest: digest.toString("hex") };
  }

  close(): Promise<void> {
    return this.#file.close();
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
    this.#waiting.push(bytes);
  }
}
