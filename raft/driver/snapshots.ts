import type { Logger } from "../../lib/logger.js";
import type { FollowerStatus } from "../core/leader.js";
import type { RaftLog } from "../core/raftLog.js";
import type { InstallSnapshot, SnapshotMeta } from "../core/types.js";
import type { RaftEnvironment } from "../../lib/environment.js";
import type { Persister, SnapshotReader, SnapshotWriter } from "../persister/persister.js";
import type { RaftPeer } from "../raftPeer.js";
import { SnapshotReceiver, snapshotOf, type ChunkResult } from "./snapshotReceiver.js";
import { SnapshotSender, type TransferEvents, type TransferOptions } from "./snapshotSender.js";

/** How much of the log is kept before a snapshot, for followers that are a little behind. */
export interface TrailingLog {
  readonly maxEntries: number;
  readonly maxBytes: number;
}

/** The log is kept for slow followers until it is larger than this, and larger than so many snapshots. */
const minFollowerLogBytes = 128 * 1024 * 1024;
const followerLogSnapshots = 2;

/** What followers need that are being sent a snapshot, and what it costs to keep that. */
export interface NeededLog {
  /** All these followers have the entries up to here, or will get them with the snapshot. */
  readonly after: number;
  /** Bytes of the whole log. */
  readonly logBytes: number;
  readonly snapshotBytes: number;
}

/**
 * The last entry that may be dropped after a snapshot at `index`. A follower that is being sent an older
 * snapshot needs the entries after it; without them it would need the next snapshot at once, and might
 * never catch up. But if the log is much larger than the state, another snapshot is quicker.
 */
export function compactionPoint(
  log: RaftLog,
  index: number,
  trailing: TrailingLog,
  needed: NeededLog,
): number {
  let through = Math.min(index, log.commitIndex);
  let bytes = 0;
  while (through >= log.firstIndex && index - through < trailing.maxEntries) {
    bytes += log.bytesAt(through);
    if (bytes > trailing.maxBytes) break;
    through--;
  }
  const maxBytes = Math.max(followerLogSnapshots * needed.snapshotBytes, minFollowerLogBytes);
  return needed.logBytes <= maxBytes ? Math.min(through, needed.after) : through;
}

export interface SnapshotsOptions extends TransferOptions {
  readonly snapshotReceiveTimeoutMs: number;
}

/** The snapshots that one node takes, sends and receives. */
export class Snapshots {
  readonly #persister: Persister;
  readonly #options: SnapshotsOptions;
  readonly #environment: RaftEnvironment;
  readonly #receiver: SnapshotReceiver;
  #newestOnDisk: SnapshotMeta;
  #taking: Promise<number | null> | null = null;
  /** Ends the wait for `replaces`, see `take`. */
  #giveUp: () => void = () => {};
  /** By follower: the index of the snapshot that it is being sent, or from which it is catching up. */
  readonly #sent = new Map<number, number>();

  constructor(
    persister: Persister,
    options: SnapshotsOptions,
    environment: RaftEnvironment,
    log: Logger,
  ) {
    this.#persister = persister;
    this.#options = options;
    this.#environment = environment;
    const { snapshotReceiveTimeoutMs } = options;
    this.#receiver = new SnapshotReceiver(persister, environment, snapshotReceiveTimeoutMs, log);
    this.#newestOnDisk = persister.recovered.snapshot ?? { index: 0, term: 0 };
  }

  get newest(): SnapshotMeta {
    return this.#newestOnDisk;
  }

  /**
   * Saves the state of this node's state machine. Returns its size in bytes, or null if another snapshot
   * is being saved, `meta` is not newer than the last one, `goOn` has returned false, or `replaces` has
   * resolved with false.
   */
  async take(
    meta: SnapshotMeta,
    state: Iterable<Uint8Array> | AsyncIterable<Uint8Array>,
    replaces: Promise<boolean> | undefined,
    goOn: () => boolean,
  ): Promise<number | null> {
    if (this.#taking !== null || meta.index <= this.#newestOnDisk.index) return null;
    this.#taking = this.#write(meta, state, replaces, goOn);
    try {
      return await this.#taking;
    } finally {
      this.#taking = null;
    }
  }

  async send(
    peer: RaftPeer,
    to: number,
    term: number,
    from: number,
    events: TransferEvents,
  ): Promise<{ meta: SnapshotMeta; installed: boolean }> {
    const sender = new SnapshotSender(peer, this.#persister, this.#options, this.#environment);
    const began = ({ index }: SnapshotMeta): void => void this.#sent.set(to, index);
    const result = await sender.send(term, from, { ...events, began });
    if (!result.installed) this.#sent.delete(to);
    return result;
  }

  /** `NeededLog.after` for a snapshot at `index`: which entries `followers` have or will get. */
  neededAfter(index: number, followers: readonly FollowerStatus[]): number {
    let after = index;
    for (const { id, matchIndex } of followers) {
      const has = Math.max(matchIndex, this.#sent.get(id) ?? index);
      if (has >= index) this.#sent.delete(id);
      else after = Math.min(after, has);
    }
    return after;
  }

  async receive(chunk: InstallSnapshot): Promise<ChunkResult> {
    const result = await this.#receiver.receive(chunk);
    if (result.complete) this.#note(snapshotOf(chunk));
    return result;
  }

  /** See `SnapshotReceiver.expire`. */
  expire(): void {
    this.#receiver.expire();
  }

  async open(): Promise<SnapshotReader> {
    const reader = await this.#persister.openSnapshot();
    if (reader === null) throw new Error("there is no snapshot on disk any more");
    return reader;
  }

  /** Waits until nothing is being written any more. */
  async close(): Promise<void> {
    this.#giveUp();
    await this.#taking?.catch(() => undefined);
    await this.#receiver.close().catch(() => undefined);
  }

  async #write(
    meta: SnapshotMeta,
    state: Iterable<Uint8Array> | AsyncIterable<Uint8Array>,
    replaces: Promise<boolean> | undefined,
    goOn: () => boolean,
  ): Promise<number | null> {
    const writer = await this.#persister.createSnapshot(meta, "local");
    let saved = false;
    try {
      for await (const chunk of state) {
        await writer.write(chunk);
        if (!goOn()) break;
      }
      saved = goOn() && (replaces === undefined || (await this.#waitFor(replaces, writer)));
      if (saved) await writer.commit();
    } catch (error) {
      await writer.abort();
      throw error;
    }
    if (!saved || !goOn()) {
      await writer.abort();
      return null;
    }
    this.#note(meta);
    return writer.size;
  }

  /** False also if the node stops meanwhile. */
  async #waitFor(replaces: Promise<boolean>, writer: SnapshotWriter): Promise<boolean> {
    const givenUp = new Promise<boolean>((resolve) => (this.#giveUp = () => resolve(false)));
    // The wait may be long, and the disk should have nothing to do meanwhile.
    await writer.sync();
    return Promise.race([replaces, givenUp]);
  }

  #note(meta: SnapshotMeta): void {
    if (meta.index > this.#newestOnDisk.index) this.#newestOnDisk = meta;
  }
}
