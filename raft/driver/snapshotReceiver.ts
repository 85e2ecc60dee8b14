import type { RaftEnvironment } from "../../lib/environment.js";
import type { Logger } from "../../lib/logger.js";
import type { RaftCore } from "../core/index.js";
import type { InstallSnapshot, SnapshotMeta } from "../core/types.js";
import { snapshotFits } from "../persister/diskReserve.js";
import type { Persister, SnapshotWriter } from "../persister/persister.js";

interface Transfer {
  readonly from: number;
  readonly term: number;
  readonly meta: SnapshotMeta;
  readonly totalSize: number;
  readonly writer: SnapshotWriter;
  touchedAt: number;
}

export interface ChunkResult {
  /** True if the chunk was written. */
  readonly stored: boolean;
  readonly nextOffset: number;
  /** True if the entire snapshot is on disk. */
  readonly complete: boolean;
}

/**
 * Writes incoming snapshot chunks to disk, one transfer at a time. A chunk from a different snapshot or leader aborts
 * the current transfer, as does an idle timeout.
 */
export class SnapshotReceiver {
  readonly #persister: Persister;
  readonly #environment: RaftEnvironment;
  readonly #timeoutMs: number;
  readonly #log: Logger;
  /** Suppresses repeated warnings until there is enough disk space again. */
  #warned = false;
  #transfer: Transfer | null = null;
  /** The last fully received snapshot. */
  #received: SnapshotMeta | null = null;
  /** Serializes chunk handling in arrival order. */
  #queue: Promise<unknown> = Promise.resolve();

  constructor(persister: Persister, environment: RaftEnvironment, timeoutMs: number, log: Logger) {
    this.#persister = persister;
    this.#environment = environment;
    this.#timeoutMs = timeoutMs;
    this.#log = log;
  }

  receive(chunk: InstallSnapshot): Promise<ChunkResult> {
    return this.#enqueue(() => this.#handleChunk(chunk));
  }

  /** Aborts an idle transfer, unless its leader still has to send it: on a slow link, one chunk can take minutes. */
  expire({ term, currentLeader, log }: Pick<RaftCore, "term" | "currentLeader" | "log">): void {
    const transfer = this.#transfer;
    if (transfer === null || this.#environment.now() - transfer.touchedAt < this.#timeoutMs) return;
    const isFromLeader = transfer.term === term && transfer.from === currentLeader;
    if (isFromLeader && log.commitIndex < transfer.meta.index) return;
    void this.#enqueue(async () => {
      if (this.#transfer === transfer) await this.#drop();
    });
  }

  close(): Promise<void> {
    return this.#enqueue(() => this.#drop());
  }

  /** Runs `task` after all earlier tasks have settled. */
  #enqueue<T>(task: () => Promise<T>): Promise<T> {
    const result = this.#queue.then(task);
    this.#queue = result.catch(() => undefined);
    return result;
  }

  async #handleChunk(chunk: InstallSnapshot): Promise<ChunkResult> {
    // The leader is retrying because the reply to the final chunk was lost or delayed.
    if (this.#received !== null && isChunkOfSnapshot(chunk, this.#received))
      return { stored: true, nextOffset: chunk.totalSize, complete: true };
    const transfer = this.#belongs(chunk) ? this.#transfer! : await this.#begin(chunk);
    if (transfer === null) return { stored: false, nextOffset: 0, complete: false };
    transfer.touchedAt = this.#environment.now();
    const { writer } = transfer;
    if (chunk.offset !== writer.size || writer.size + chunk.data.length > transfer.totalSize)
      return { stored: false, nextOffset: writer.size, complete: false };
    if (chunk.data.length > 0) await writer.write(chunk.data);
    if (!chunk.done) return { stored: true, nextOffset: writer.size, complete: false };
    this.#transfer = null;
    if (writer.size !== transfer.totalSize) {
      await writer.abort();
      return { stored: false, nextOffset: 0, complete: false };
    }
    await writer.commit();
    this.#received = transfer.meta;
    return { stored: true, nextOffset: writer.size, complete: true };
  }

  #belongs(chunk: InstallSnapshot): boolean {
    const transfer = this.#transfer;
    return (
      transfer !== null &&
      transfer.from === chunk.from &&
      transfer.term === chunk.term &&
      isChunkOfSnapshot(chunk, transfer.meta) &&
      transfer.totalSize === chunk.totalSize
    );
  }

  async #begin(chunk: InstallSnapshot): Promise<Transfer | null> {
    await this.#drop();
    if (!this.#hasCapacity(chunk.totalSize)) return null;
    const meta = getSnapshotMeta(chunk);
    const writer = await this.#persister.createSnapshot(meta, "received");
    const { from, term, totalSize } = chunk;
    this.#transfer = { from, term, meta, totalSize, writer, touchedAt: this.#environment.now() };
    return this.#transfer;
  }

  /** Checks free space up front, because a full disk is fatal. The leader can resend the snapshot later. */
  #hasCapacity(bytes: number): boolean {
    const { space } = this.#persister;
    const fits = snapshotFits(bytes, space);
    if (!fits && !this.#warned)
      this.#log.warn({ ...space, bytes }, "not enough disk space for a snapshot");
    this.#warned = !fits;
    return fits;
  }

  async #drop(): Promise<void> {
    const transfer = this.#transfer;
    this.#transfer = null;
    await transfer?.writer.abort();
  }
}

/** Returns the metadata of the snapshot that the chunk belongs to. */
export function getSnapshotMeta(chunk: InstallSnapshot): SnapshotMeta {
  const { lastIncludedIndex: index, lastIncludedTerm: term, clusterVersion, members } = chunk;
  return { index, term, ...(clusterVersion && { clusterVersion }), ...(members && { members }) };
}

function isChunkOfSnapshot(chunk: InstallSnapshot, { index, term }: SnapshotMeta): boolean {
  return chunk.lastIncludedIndex === index && chunk.lastIncludedTerm === term;
}
