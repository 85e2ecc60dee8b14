import type { LogEntry, SnapshotMeta } from "../../../raft/core/index.js";
import type { CommitHint } from "../../../raft/core/types.js";
import type {
  DiskSpace,
  Persister,
  RecoveredState,
  SaveBatch,
  SnapshotReader,
  SnapshotWriter,
} from "../../../raft/persister/persister.js";
import type { DurableState, LogWrite } from "../durableState.js";

/** Wraps the real persister and records what it reports as durable. */
export class WatchedPersister implements Persister {
  /** The state reported as durable so far. */
  readonly promised: DurableState;
  readonly #inner: Persister;
  readonly #saving: (entries: readonly LogEntry[]) => void;
  /** In-flight writes, in order. */
  #pending: LogWrite[] = [];

  /** @param saving called with the entries of each save. */
  constructor(
    inner: Persister,
    promised: DurableState,
    saving: (entries: readonly LogEntry[]) => void = () => {},
  ) {
    this.#saving = saving;
    this.#inner = inner;
    this.promised = promised;
  }

  get recovered(): RecoveredState {
    return this.#inner.recovered;
  }

  recordPeerCount(count: number): Promise<void> | null {
    return this.#inner.recordPeerCount(count);
  }

  get diskSteps(): number {
    return this.#inner.diskSteps;
  }

  get maxCommandBytes(): number {
    return this.#inner.maxCommandBytes;
  }

  get logSyncs(): number {
    return this.#inner.logSyncs;
  }

  get syncingMs(): number {
    return this.#inner.syncingMs;
  }

  get syncTimes(): Persister["syncTimes"] {
    return this.#inner.syncTimes;
  }

  get fs(): Persister["fs"] {
    return this.#inner.fs;
  }

  get logBytes(): number {
    return this.#inner.logBytes;
  }

  get onFailure(): (error: Error) => void {
    return this.#inner.onFailure;
  }

  set onFailure(handler: (error: Error) => void) {
    this.#inner.onFailure = handler;
  }

  get space(): DiskSpace {
    return this.#inner.space;
  }

  get onSpace(): (space: DiskSpace) => void {
    return this.#inner.onSpace;
  }

  set onSpace(handler: (space: DiskSpace) => void) {
    this.#inner.onSpace = handler;
  }

  /** Lowest index that an in-flight write may have changed on disk. */
  get firstUncertain(): number {
    return Math.min(
      ...this.#pending.map(({ reset, entries }) =>
        reset === undefined ? (entries?.[0]?.index ?? Infinity) : 0,
      ),
    );
  }

  save(batch: SaveBatch, onDurable: () => void): void {
    const write: LogWrite = batch;
    this.#saving(write.entries ?? []);
    this.#pending.push(write);
    this.#inner.save(batch, () => {
      this.#settle(write);
      onDurable();
    });
  }

  readEntries(from: number, through: number, maxBytes: number): Promise<readonly LogEntry[]> {
    return this.#inner.readEntries(from, through, maxBytes);
  }

  saveCommitHint(hint: CommitHint): void {
    this.#inner.saveCommitHint(hint);
  }

  async createSnapshot(meta: SnapshotMeta, kind: "local" | "received"): Promise<SnapshotWriter> {
    const writer = await this.#inner.createSnapshot(meta, kind);
    const { promised } = this;
    return {
      meta,
      get size() {
        return writer.size;
      },
      write: (chunk) => writer.write(chunk),
      abort: () => writer.abort(),
      commit: async () => {
        await writer.commit();
        promised.writeSnapshot({ meta, hash: unknownHash });
      },
    };
  }

  openSnapshot(): Promise<SnapshotReader | null> {
    return this.#inner.openSnapshot();
  }

  async compact(meta: SnapshotMeta, throughIndex: number): Promise<void> {
    await this.#inner.compact(meta, throughIndex);
    const write: LogWrite = { compactThrough: throughIndex };
    // Committed entries may be compacted while their local write is still in flight.
    if (this.#pending.length > 0) this.#pending.push(write);
    else this.promised.apply(write);
  }

  async resetLog(meta: SnapshotMeta): Promise<void> {
    const write: LogWrite = { reset: meta };
    this.#pending.push(write);
    await this.#inner.resetLog(meta);
    this.#settle(write);
  }

  close(): Promise<void> {
    return this.#inner.close();
  }

  /** Marks `write` and all earlier writes as durable. */
  #settle(write: LogWrite): void {
    const last = this.#pending.indexOf(write);
    for (const done of this.#pending.splice(0, last + 1)) this.promised.apply(done);
  }
}

/** Sentinel for a snapshot whose state was not hashed. */
export const unknownHash = -1;
