import { noBytes } from "../../lib/bytes.js";
import { delay, type RaftEnvironment } from "../../lib/environment.js";
import type { InstallSnapshot, InstallSnapshotReply, SnapshotMeta } from "../core/types.js";
import type { Persister, SnapshotReader } from "../persister/persister.js";
import type { RaftPeer } from "../raftPeer.js";

export interface TransferOptions {
  readonly snapshotChunkBytes: number;
  readonly snapshotWindowBytes: number;
  readonly heartbeatMs: number;
}

/** A transfer is aborted after this many consecutive attempts without progress. The leader may restart it. */
const maxAttempts = 5;

export interface TransferEvents {
  /** Returns true while this node is the leader in the same term. Otherwise the transfer is aborted. */
  isCurrent(): boolean;
  /** Called for each reply to a chunk. */
  progressed(reply: InstallSnapshotReply): void;
}

interface Transfer {
  readonly reader: SnapshotReader;
  readonly term: number;
  readonly from: number;
  readonly events: TransferEvents;
}

/**
 * Streams this node's latest snapshot to one follower (Raft Figure 13), with a sliding window of in-flight chunks:
 *
 *     query the follower's offset ──► send from that offset ──► last chunk accepted: installed
 *              ▲                               │
 *              └── chunk rejected or lost ◄────┘   (after draining the window)
 */
export class SnapshotSender {
  readonly #peer: RaftPeer;
  readonly #persister: Persister;
  readonly #options: TransferOptions;
  readonly #environment: RaftEnvironment;

  constructor(
    peer: RaftPeer,
    persister: Persister,
    options: TransferOptions,
    environment: RaftEnvironment,
  ) {
    this.#peer = peer;
    this.#persister = persister;
    this.#options = options;
    this.#environment = environment;
  }

  /** @returns the snapshot that was sent, and whether the follower has installed it. */
  async send(
    term: number,
    from: number,
    events: TransferEvents & { started(meta: SnapshotMeta): void },
  ): Promise<{ meta: SnapshotMeta; installed: boolean }> {
    const reader = await this.#persister.openSnapshot();
    if (reader === null) return { meta: { index: 0, term: 0 }, installed: false };
    events.started(reader.meta);
    try {
      const installed = await this.#stream({ reader, term, from, events });
      return { meta: reader.meta, installed };
    } finally {
      await reader.close();
    }
  }

  async #stream(transfer: Transfer): Promise<boolean> {
    const { events } = transfer;
    let reached = 0;
    for (let failures = 0; failures < maxAttempts && events.isCurrent(); failures++) {
      if (failures > 0) await delay(this.#environment, this.#options.heartbeatMs * 2 ** failures);
      const held = await this.#sendChunk(transfer, 0, noBytes, false);
      // A rejection at offset 0 means that the follower is out of disk space. Retry after a backoff.
      if (held === null || (!held.accepted && held.nextOffset === 0)) continue;
      const end = await this.#sendFrom(transfer, held.nextOffset);
      if (end === "installed") return true;
      if (end > reached) failures = -1;
      reached = Math.max(reached, end);
    }
    return false;
  }

  /** @returns "installed", or the number of bytes that the follower accepted before the attempt failed. */
  async #sendFrom(transfer: Transfer, start: number): Promise<number | "installed"> {
    const { snapshotChunkBytes, snapshotWindowBytes } = this.#options;
    const { size } = transfer.reader;
    const maxChunks = Math.max(1, Math.floor(snapshotWindowBytes / snapshotChunkBytes));
    const out: Promise<InstallSnapshotReply | null>[] = [];
    let accepted = start;
    let next = Math.min(start, size);
    let isDone = false;
    while (transfer.events.isCurrent()) {
      if (!isDone && out.length < maxChunks) {
        const data = await transfer.reader.read(next, snapshotChunkBytes);
        isDone = next + data.length === size;
        const inflightBytes = out.length * snapshotChunkBytes + data.length;
        out.push(this.#sendChunk(transfer, next, data, isDone, inflightBytes));
        next += data.length;
        continue;
      }
      const reply = await out.shift()!;
      if (reply?.accepted !== true) break;
      accepted = reply.nextOffset;
      if (isDone && out.length === 0) return "installed";
    }
    await Promise.all(out);
    return accepted;
  }

  async #sendChunk(
    { reader, term, from, events }: Transfer,
    offset: number,
    data: Uint8Array,
    done: boolean,
    inflightBytes = 0,
  ): Promise<InstallSnapshotReply | null> {
    const { index, term: lastIncludedTerm, clusterVersion, members } = reader.meta;
    const request: InstallSnapshot = {
      type: "InstallSnapshot",
      term,
      from,
      lastIncludedIndex: index,
      lastIncludedTerm,
      ...(clusterVersion && { clusterVersion }),
      ...(members && { members }),
      offset,
      totalSize: reader.size,
      done,
      data,
    };
    const reply = await new Promise<InstallSnapshotReply | null>((resolve) => {
      this.#peer.InstallSnapshot(request, resolve, inflightBytes);
    });
    if (reply !== null) events.progressed(reply);
    return reply;
  }
}
