import type { Prng } from "../../support/prng.js";
import type { VirtualClock } from "../../support/virtualClock.js";
import type { DurableState, LogWrite, SnapshotImage } from "../durableState.js";

export interface DiskTuning {
  readonly minSyncMs: number;
  readonly maxSyncMs: number;
  /** Probability that one fsync covers all queued writes (group commit). */
  readonly groupCommitChance: number;
  /** Maximum time to write a snapshot. */
  readonly maxSnapshotMs: number;
}

interface Queued {
  readonly write: LogWrite;
  readonly done: () => void;
}

/**
 * Simulated disk for a core. Writes become durable in order, and `done` is called after a delay. A crash preserves an
 * arbitrary prefix of the queued writes, the last of which may be torn.
 */
export class SimDisk {
  readonly state: DurableState;
  tuning: DiskTuning;
  readonly #clock: VirtualClock;
  readonly #prng: Prng;
  #queue: Queued[] = [];
  #generation = 0;
  #isBusy = false;
  #stalledUntil = 0;

  constructor(state: DurableState, clock: VirtualClock, prng: Prng, tuning: DiskTuning) {
    this.state = state;
    this.#clock = clock;
    this.#prng = prng;
    this.tuning = tuning;
  }

  append(write: LogWrite, done: () => void): void {
    this.#queue.push({ write, done });
    this.#work();
  }

  /** Snapshots are separate files, so snapshot and log writes do not block each other. */
  writeSnapshot(image: SnapshotImage, done: () => void): void {
    const generation = this.#generation;
    this.#clock.after(this.#stall + this.#prng.between(0, this.tuning.maxSnapshotMs), () => {
      if (generation !== this.#generation) return;
      this.state.writeSnapshot(image);
      done();
    });
  }

  /** Delays all writes for the next `ms`. */
  stallFor(ms: number): void {
    this.#stalledUntil = Math.max(this.#stalledUntil, this.#clock.now + ms);
  }

  crash(): void {
    const prng = this.#prng;
    const queue = this.#queue;
    this.#generation++;
    this.#queue = [];
    this.#isBusy = false;
    this.#stalledUntil = 0;
    if (queue.length === 0) return;
    const whole = prng.int(0, queue.length);
    for (const { write } of queue.slice(0, whole)) this.state.apply(write);
    const torn = queue[whole]?.write;
    if (torn !== undefined) this.state.apply(this.#tear(torn));
  }

  #tear({ reset, hardState, entries = [] }: LogWrite): LogWrite {
    const parts = this.#prng.int(0, 2 + entries.length);
    return {
      ...(reset !== undefined && parts > 0 ? { reset } : {}),
      ...(parts > 1 ? { hardState: hardState ?? null } : {}),
      entries: entries.slice(0, Math.max(0, parts - 2)),
    };
  }

  get #stall(): number {
    return Math.max(0, this.#stalledUntil - this.#clock.now);
  }

  #work(): void {
    if (this.#isBusy || this.#queue.length === 0) return;
    this.#isBusy = true;
    const generation = this.#generation;
    const { minSyncMs, maxSyncMs, groupCommitChance } = this.tuning;
    const count = this.#prng.chance(groupCommitChance) ? this.#queue.length : 1;
    this.#clock.after(this.#stall + this.#prng.between(minSyncMs, maxSyncMs), () => {
      if (generation === this.#generation) this.#synced(count);
    });
  }

  #synced(count: number): void {
    if (this.#stall > 0) {
      this.#isBusy = false;
      this.#work();
      return;
    }
    const written = this.#queue.splice(0, count);
    for (const { write } of written) this.state.apply(write);
    this.#isBusy = false;
    this.#work();
    for (const { done } of written) done();
  }
}
