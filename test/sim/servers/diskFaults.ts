import type { DiskOpName } from "../../support/memoryDisk.js";
import type { Prng } from "../../support/prng.js";
import type { VirtualClock } from "../../support/virtualClock.js";
import type { DiskTuning } from "./serverTuning.js";

/** Factor by which a slow disk's fsync latency increases. */
const slowFactor = 20;

/** The active faults of one disk, in addition to its baseline latency and error rate. */
export class DiskFaults {
  tuning: DiskTuning;
  readonly #clock: VirtualClock;
  readonly #prng: Prng;
  #stalledUntil = 0;
  #slowUntil = 0;
  #fullUntil = 0;
  #lowUntil = 0;
  #brokenUntil = 0;

  constructor(clock: VirtualClock, prng: Prng, tuning: DiskTuning) {
    this.#clock = clock;
    this.#prng = prng;
    this.tuning = tuning;
  }

  /** Blocks all fsyncs for the next `ms`. */
  stall(ms: number): void {
    this.#stalledUntil = this.#clock.now + ms;
  }

  slowDown(ms: number): void {
    this.#slowUntil = this.#clock.now + ms;
  }

  /** Simulates a full disk: all writes fail for the next `ms`. */
  fill(ms: number): void {
    this.#fullUntil = this.#clock.now + ms;
  }

  /** Reports no free space for the next `ms`, while writes still succeed. */
  runLow(ms: number): void {
    this.#lowUntil = this.#clock.now + ms;
  }

  /** Fails all reads, writes and fsyncs for the next `ms`. */
  break(ms: number): void {
    this.#brokenUntil = this.#clock.now + ms;
  }

  mend(tuning: DiskTuning): void {
    this.tuning = tuning;
    this.#stalledUntil = this.#slowUntil = this.#fullUntil = this.#lowUntil = this.#brokenUntil = 0;
  }

  freeBytes(): number {
    return this.#clock.now < this.#lowUntil ? 0 : Infinity;
  }

  /** The error with which `operation` fails, or null. */
  getError(operation: DiskOpName): string | null {
    const { now } = this.#clock;
    if (operation === "write" && now < this.#fullUntil) return "ENOSPC";
    const isTransfer = operation === "write" || operation === "sync" || operation === "read";
    if (isTransfer && now < this.#brokenUntil) return "EIO";
    if (operation !== "write" && operation !== "sync") return null;
    return this.#prng.chance(this.tuning.failureChance) ? "EIO" : null;
  }

  /** Whether to write and fsync the next batch inline. */
  isQuick(): boolean {
    const { now } = this.#clock;
    return (
      now >= this.#stalledUntil &&
      now >= this.#slowUntil &&
      this.#prng.chance(this.tuning.waitChance)
    );
  }

  syncMs(): number {
    const { now } = this.#clock;
    const { minSyncMs, maxSyncMs } = this.tuning;
    const sync = this.#prng.between(minSyncMs, maxSyncMs);
    return Math.max(0, this.#stalledUntil - now) + (now < this.#slowUntil ? slowFactor : 1) * sync;
  }
}
