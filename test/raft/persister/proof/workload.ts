/** A miniature node storage workload that tracks the durability guarantees at each step. */

import type { StorageFs } from "../../../../lib/files/storageFs.js";
import type { LogEntry, HardState, SnapshotMeta } from "../../../../raft/core/types.js";
import { WalPersister } from "../../../../raft/persister/walPersister.js";
import type { Prng } from "../../../support/prng.js";
import { type Recorded, RecordingDisk } from "../../../support/recordingDisk.js";
import { type LogState, nothing, getIntermediateStates } from "../logModel.js";
import { directory, segmentBytes, writeSnapshot } from "../support.js";

/** The states that a recovery may return. */
export interface Guarantees {
  /** The last acknowledged state, and those saved since. */
  readonly states: readonly LogState[];
  /** The snapshots that recovery may return as the newest. */
  readonly snapshots: readonly (SnapshotMeta | null)[];
}

export const nothingPromised: Guarantees = { states: [nothing], snapshots: [null] };

/** Deterministic, so that a failure can be reproduced. */
export function openOptions(waits: boolean) {
  return {
    nodeId: 1,
    segmentBytes,
    now: () => 0,
    // Disable timers, which tens of thousands of killed simulated processes would otherwise leak.
    every: () => () => {},
    randomBytes: (count: number) => new Uint8Array(count).fill(7),
    syncPolicy: { shouldSyncInline: () => waits, observe: () => {} },
  };
}

export interface Host {
  readonly directory: string;
  /** Called for each `open`. */
  mount(): StorageFs;
}

export class StorageWorkload {
  promised: Guarantees = nothingPromised;
  phase: "opening" | "running" | "closing" | "closed" = "closed";
  /** The errors passed to `onFailure`. */
  readonly failures: Error[] = [];
  /** Batches that were acknowledged after a failure. */
  lateAcknowledgements = 0;
  #persister: WalPersister | null = null;
  readonly #waits: boolean;
  readonly #host: Host;
  #filler = 0;
  /** Rejects when the persister fails, since no callback of `save` runs after that. */
  #failed: Promise<never> = new Promise(() => {});

  constructor(waits: boolean, host: Host) {
    this.#waits = waits;
    this.#host = host;
  }

  async open(): Promise<void> {
    this.phase = "opening";
    const options = { ...openOptions(this.#waits), fs: this.#host.mount() };
    const persister = await WalPersister.open(this.#host.directory, options);
    this.#persister = persister;
    this.#failed = new Promise((_, reject) => {
      persister.onFailure = (error) => {
        this.failures.push(error);
        reject(error);
      };
    });
    this.#failed.catch(() => {});
    this.phase = "running";
  }

  /** Does nothing when the persister is not open. */
  async close(): Promise<void> {
    const persister = this.#persister;
    this.#persister = null;
    this.phase = "closing";
    await persister?.close();
    this.phase = "closed";
  }

  /** Resolves when the batch is acknowledged. Callers need not await it. */
  save(hardState: HardState | null, entries: readonly LogEntry[] = []): Promise<void> {
    const { states, snapshots } = this.promised;
    const all = [...states, ...getIntermediateStates(states.at(-1)!, hardState, entries)];
    this.promised = { states: all, snapshots };
    const saved = all.at(-1)!;
    const durable = new Promise<void>((resolve) => {
      this.#running.save({ hardState, entries }, () => {
        if (this.failures.length > 0) this.lateAcknowledgements++;
        this.#acknowledge(saved);
        resolve();
      });
    });
    const ended = Promise.race([durable, this.#failed]);
    ended.catch(() => {});
    return ended;
  }

  entries(from: number, term: number, sizes: readonly number[]): LogEntry[] {
    return sizes.map((bytes, i) => ({
      index: from + i,
      term,
      command: new Uint8Array(bytes).fill(++this.#filler),
      ...(this.#filler % 4 === 0 ? { type: 1 } : {}),
    }));
  }

  /** Writes a snapshot. Callers need not await the result. */
  snapshot(meta: SnapshotMeta, kind: "local" | "received"): Promise<void> {
    const taken = this.#takeSnapshot(meta, kind);
    taken.catch(() => {});
    return taken;
  }

  compact(meta: SnapshotMeta, through: number): Promise<void> {
    const compacted = this.#running.compact(meta, through);
    compacted.catch(() => {});
    return compacted;
  }

  async reset(meta: SnapshotMeta): Promise<void> {
    const { states, snapshots } = this.promised;
    const state = { ...states.at(-1)!, log: [], base: meta };
    this.promised = { states: [...states, state], snapshots };
    await this.#running.resetLog(meta);
    this.#acknowledge(state);
  }

  /** The log state after all saves so far. */
  get now(): LogState {
    return this.promised.states.at(-1)!;
  }

  get end(): SnapshotMeta {
    return this.now.log.at(-1) ?? this.now.base;
  }

  /** Entries up to this index are committed, and never replaced. */
  get committed(): number {
    return Math.max(this.promised.snapshots.at(-1)?.index ?? 0, this.now.base.index);
  }

  get #running(): WalPersister {
    if (this.#persister === null) throw new Error("the log is not open");
    return this.#persister;
  }

  async #takeSnapshot(meta: SnapshotMeta, kind: "local" | "received"): Promise<void> {
    const { states, snapshots } = this.promised;
    this.promised = { states, snapshots: [...snapshots, meta] };
    await writeSnapshot(this.#running, meta, stateAt(meta), kind);
    this.promised = { ...this.promised, snapshots: [meta] };
  }

  #acknowledge(state: LogState): void {
    const { states, snapshots } = this.promised;
    const at = states.indexOf(state);
    // A later state may have been acknowledged first.
    if (at > 0) this.promised = { states: states.slice(at), snapshots };
  }
}

/** The content of a snapshot; longer than a sector, so that it can be torn. */
export function stateAt({ index }: SnapshotMeta): Uint8Array {
  return new TextEncoder().encode(`state ${index};`.repeat(80));
}

/** Records all disk changes of a workload. */
export async function record(
  waits: boolean,
  script: (workload: StorageWorkload) => Promise<void>,
): Promise<Recorded<Guarantees>[]> {
  const disk = new RecordingDisk<Guarantees>(() => workload.promised);
  const workload = new StorageWorkload(waits, { directory, mount: () => disk.mount() });
  await script(workload);
  return disk.trace;
}

/**
 * Exercises elections, single and batched appends, an entry larger than a segment, conflicts, local and received
 * snapshots, compaction, and a restart.
 */
export async function runWorkload(workload: StorageWorkload): Promise<void> {
  await workload.open();
  await workload.save({ term: 1, votedFor: 1 });
  await workload.save(null, workload.entries(1, 1, [0, 10, 700]));
  const first = workload.save(null, workload.entries(4, 1, [30]));
  void workload.save(null, workload.entries(5, 1, [900, 900]));
  await first;
  await workload.save({ term: 2, votedFor: -1 }, workload.entries(7, 2, [20, 20, 20]));
  // A conflict: the leader of term 3 has different entries at indexes 8 and 9.
  await workload.save({ term: 3, votedFor: 0 }, workload.entries(8, 3, [600, 600, 1200]));
  await workload.save(null, workload.entries(11, 3, [6000, 5]));
  const taken = workload.snapshot({ index: 9, term: 3 }, "local");
  await workload.save(null, workload.entries(13, 3, [400, 400]));
  await taken;
  const compacted = workload.compact({ index: 9, term: 3 }, 7);
  await workload.save({ term: 4, votedFor: 2 }, workload.entries(15, 4, [1500, 1500]));
  await compacted;
  await workload.close();
  await workload.open();
  await workload.save(null, workload.entries(16, 4, [50, 50]));
  // A snapshot from a leader that is far ahead.
  const clusterVersion = { version: 2, id: new Uint8Array(16).fill(3) };
  const ahead = { index: 40, term: 5, clusterVersion };
  await workload.save({ term: 5, votedFor: -1 });
  await workload.snapshot(ahead, "received");
  await workload.reset(ahead);
  const late = [
    workload.save(null, workload.entries(41, 5, [10, 10])),
    workload.save({ term: 6, votedFor: 1 }),
  ];
  await Promise.all(late);
  await workload.save(null, workload.entries(42, 6, [2000, 300]));
  await workload.snapshot({ index: 42, term: 6, clusterVersion }, "local");
  await workload.compact({ index: 42, term: 6 }, 42);
  await workload.save(null, workload.entries(44, 6, [1]));
  await workload.close();
}

/** Like `runWorkload`, but with random steps. */
export async function runRandomWorkload(workload: StorageWorkload, random: Prng): Promise<void> {
  await workload.open();
  let pending: Promise<unknown>[] = [];
  const settle = async (): Promise<void> => {
    await Promise.all(pending);
    pending = [];
  };
  for (let step = 0; step < 14; step++) {
    const kind = random.pick(["save", "save", "save", "save", "snapshot", "reset", "reopen"]);
    if (kind === "save") pending.push(saveAtRandom(workload, random));
    else await settle();
    if (random.chance(0.6)) await settle();
    if (kind === "snapshot") pending.push(snapshotAtRandom(workload, random));
    if (kind === "reset") {
      const term = workload.now.hardState.term + 1;
      const meta = { index: workload.end.index + random.int(1, 9), term };
      await workload.save({ term, votedFor: -1 });
      await workload.snapshot(meta, "received");
      pending.push(workload.reset(meta));
    }
    if (kind === "reopen") {
      await workload.close();
      await workload.open();
    }
  }
  await settle();
}

function saveAtRandom(workload: StorageWorkload, random: Prng): Promise<void> {
  const term = workload.now.hardState.term + random.int(0, 1);
  const back = random.chance(0.25) ? random.int(1, 4) : 0;
  const from = Math.max(workload.end.index + 1 - back, workload.committed + 1);
  // Replaced entries have an older term, because a leader never replaces its own entries.
  const hardState = { term: term + 1, votedFor: random.int(-1, 2) };
  const sizes = Array.from({ length: random.int(0, 4) }, () =>
    random.pick([0, 9, 60, 500, 1100, 1500]),
  );
  return workload.save(hardState, workload.entries(from, hardState.term, sizes));
}

async function snapshotAtRandom(workload: StorageWorkload, random: Prng): Promise<void> {
  const { log } = workload.now;
  const entry = log.at(-random.int(1, 3));
  if (entry === undefined || entry.index <= workload.committed) return;
  const meta = { index: entry.index, term: entry.term };
  await workload.snapshot(meta, "local");
  await workload.compact(meta, Math.max(0, meta.index - random.int(0, 3)));
}
