import { delay, type RaftEnvironment } from "../../lib/environment.js";
import type { mprpc } from "../../proto/index.js";

type BusyKey = mprpc.kv.v1.BusyKey.$Properties;

interface Count {
  reads: number;
  writes: number;
  /** The Misra-Gries counter: `reads` plus `writes`, minus the decrements. */
  weight: number;
}

const periodMs = 1_000;
const maxKeys = 1_000;
const keysShown = 20;
/** Longer keys are truncated to this length. */
const maxKeyBytes = 256;

/**
 * Finds hot keys. Per-key counting is active only while a `count` call is pending.
 *
 * Memory is bounded with the Misra-Gries algorithm ("Finding repeated elements", 1982): a new key in a full table
 * decrements every counter. A key that receives more than 0.1% of all requests is never evicted.
 */
export class BusyKeys {
  /** Total number of read requests, including those through the etcd API. */
  readCount = 0;
  readonly #environment: Pick<RaftEnvironment, "now" | "setTimer">;
  #counts: Map<string, Count> | null = null;
  #counting: Promise<BusyKey[]> | null = null;

  constructor(environment: Pick<RaftEnvironment, "now" | "setTimer">) {
    this.#environment = environment;
  }

  /** Records a request's keys. A range is attributed to its start key. */
  add(what: "reads" | "writes", items: readonly { readonly key: Uint8Array }[]): void {
    if (what === "reads") this.readCount++;
    if (this.#counts === null) return;
    for (const { key } of items) this.#add(what, key, this.#counts);
  }

  /** Samples requests for one period and returns the busiest keys. Concurrent callers share the period. */
  count(): Promise<BusyKey[]> {
    this.#counting ??= this.#countNow();
    return this.#counting;
  }

  async #countNow(): Promise<BusyKey[]> {
    const counts = new Map<string, Count>();
    this.#counts = counts;
    const startMs = this.#environment.now();
    await delay(this.#environment, periodMs);
    this.#counts = null;
    this.#counting = null;
    const seconds = (this.#environment.now() - startMs) / 1000;
    return Array.from(counts)
      .sort(([, a], [, b]) => b.reads + b.writes - a.reads - a.writes)
      .slice(0, keysShown)
      .map(([key, { reads, writes }]) => ({
        key: Buffer.from(key, "latin1"),
        reads_per_s: reads / seconds,
        writes_per_s: writes / seconds,
      }));
  }

  #add(what: "reads" | "writes", key: Uint8Array, counts: Map<string, Count>): void {
    const { buffer, byteOffset, length } = key;
    const name = Buffer.from(buffer, byteOffset, Math.min(length, maxKeyBytes)).toString("latin1");
    let count = counts.get(name);
    if (count === undefined) {
      if (counts.size === maxKeys) return decrementAll(counts);
      counts.set(name, (count = { reads: 0, writes: 0, weight: 0 }));
    }
    count[what]++;
    count.weight++;
  }
}

/** Decrements every counter and evicts the keys that reach zero. */
function decrementAll(counts: Map<string, Count>): void {
  for (const [name, count] of counts) {
    count.weight--;
    if (count.weight === 0) counts.delete(name);
  }
}
