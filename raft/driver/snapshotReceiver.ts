import type { Logger } from "../../lib/logger.js";
import type { InstallSnapshot, SnapshotMeta } from "../core/types.js";
import type { RaftEnvironment } from "../../lib/environment.js";
import { snapshotFits } from "../persister/disk/diskReserve.js";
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
  /** The chunk was stored. */
  readonly stored: boolean;
  readonly nextOffset: number;
  /** The whole snapshot is on disk. */
  readonly complete: boolean;
}

/**
 * Stores the chunks of a snapshot on disk. There is one transfer at a time: a chunk of another snapshot,
 * or from another leader, ends the transfer before it. A transfer also ends if no chunk comes for a while.
 */
export class SnapshotReceiver {
  readonly #persister: Persister;
  readonly #environment: RaftEnvironment;
  readonly #timeoutMs: number;
  readonly #log: Logger;
  /** The lack of room was logged, and there has been no room since. */
  #complained = false;
  #transfer: Transfer | null = null;
  /** The last snapshot that was received completely. */
  #received: SnapshotMeta | null = null;
  /** Chunks are handled one after the other, in the order in which they come. */
  #queue: Promise<unknown> = Promise.resolve();

  constructor(persister: Persister, environment: RaftEnvironment, timeoutMs: number, log: Logger) {
    this.#persister = persister;
    this.#environment = environment;
    this.#timeoutMs = timeoutMs;
    this.#log = log;
  }

  receive(chunk: InstallSnapshot): Promise<ChunkResult> {
    return this.#inTurn(() => this.#take(chunk));
  }

  /** Ends the transfer if no chunk has come for a while. */
  expire(): void {
    const transfer = this.#transfer;
    if (transfer === null || this.#environment.now() - transfer.touchedAt < this.#timeoutMs) return;
    void this.#inTurn(async () => {
      if (this.#transfer === transfer) await this.#drop();
    });
  }

  close(): Promise<void> {
    return this.#inTurn(() => this.#drop());
  }

  /** Runs `task` after all earlier tasks, even if these have failed. */
  #inTurn<T>(task: () => Promise<T>): Promise<T> {
    const result = this.#queue.then(task);
    this.#queue = result.catch(() => undefined);
    return result;
  }

  async #take(chunk: InstallSnapshot): Promise<ChunkResult> {
    // The leader repeats a chunk because the reply to the last one was lost or late.
    if (this.#received !== null && isOf(chunk, this.#received))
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
      isOf(chunk, transfer.meta) &&
      transfer.totalSize === chunk.totalSize
    );
  }

  async #begin(chunk: InstallSnapshot): Promise<Transfer | null> {
    await this.#drop();
    if (!this.#hasCapacity(chunk.totalSize)) return null;
    const meta = snapshotOf(chunk);
    const writer = await this.#persister.createSnapshot(meta, "received");
    const { from, term, totalSize } = chunk;
    this.#transfer = { from, term, meta, totalSize, writer, touchedAt: this.#environment.now() };
    return this.#transfer;
  }

  /** A full disk would end the node. The leader can send the snapshot again later. */
  #hasCapacity(bytes: number): boolean {
    const { space } = this.#persister;
    const fits = snapshotFits(bytes, space);
    if (!fits && !this.#complained) this.#log.warn({ ...space, bytes }, "no room for a snapshot");
    this.#complained = !fits;
    return fits;
  }

  async #drop(): Promise<void> {
    const transfer = this.#transfer;
    this.#transfer = null;
    await transfer?.writer.abort();
  }
}

/** The snapshot that the chunk belongs to. */
export function snapshotOf(chunk: InstallSnapshot): SnapshotMeta {
  const { lastIncludedIndex: index, lastIncludedTerm: term, clusterVersion, members } = chunk;
  return { index, term, ...(clusterVersion && { clusterVersion }), ...(members && { members }) };
}

function isOf(chunk: InstallSnapshot, { index, term }: SnapshotMeta): boolean {
  return chunk.lastIncludedIndex === index && chunk.lastIncludedTerm === term;
}
