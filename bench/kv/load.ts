import { performance } from "node:perf_hooks";
import { LatencyRecorder, type Latency } from "./latency.js";

export interface LoadResult extends Latency {
  readonly opsPerSecond: number;
  readonly failures: number;
}

/** Issues one call. `n` is its sequence number, which selects the key and the caller. */
export type Operation = (n: number) => Promise<unknown>;

export interface LoadTimes {
  readonly warmUpMs: number;
  readonly measureMs: number;
}

class Meter {
  readonly #recorder = new LatencyRecorder();
  readonly #from: number;
  readonly until: number;
  #failures = 0;

  constructor({ warmUpMs, measureMs }: LoadTimes) {
    this.#from = performance.now() + warmUpMs;
    this.until = this.#from + measureMs;
  }

  /** Records the completion of a call that was sent, or scheduled to be sent, at `startedAt`. */
  ended(startedAt: number, failed: boolean): void {
    const now = performance.now();
    if (now < this.#from || now >= this.until) return;
    if (failed) this.#failures++;
    else this.#recorder.add(now - startedAt);
  }

  result(): LoadResult {
    const seconds = (this.until - this.#from) / 1000;
    return {
      opsPerSecond: this.#recorder.count / seconds,
      failures: this.#failures,
      ...this.#recorder.summary(),
    };
  }
}

/** Keeps `inFlight` calls in flight: each reply starts the next call. */
export async function closedLoop(
  operation: Operation,
  inFlight: number,
  times: LoadTimes,
): Promise<LoadResult> {
  const meter = new Meter(times);
  let n = 0;
  const caller = async (): Promise<void> => {
    for (let now = performance.now(); now < meter.until; now = performance.now()) {
      let failed = false;
      try {
        await operation(n++);
      } catch {
        failed = true;
      }
      meter.ended(now, failed);
    }
  };
  await Promise.all(Array.from({ length: inFlight }, caller));
  return meter.result();
}

/**
 * Sends calls at a fixed rate. Latency is measured from each call's scheduled start, so that a stall shows up in every
 * call it delays (this avoids coordinated omission).
 */
export async function openLoop(
  operation: Operation,
  callsPerSecond: number,
  times: LoadTimes,
): Promise<LoadResult> {
  const meter = new Meter(times);
  const startedAt = performance.now();
  const calls: Promise<void>[] = [];
  let n = 0;
  const call = (due: number): Promise<void> =>
    operation(n++).then(
      () => meter.ended(due, false),
      () => meter.ended(due, true),
    );
  const everyMs = 1000 / callsPerSecond;
  for (let due = startedAt; due < meter.until;) {
    for (; due <= performance.now() && due < meter.until; due = startedAt + n * everyMs)
      calls.push(call(due));
    await new Promise((resolve) => setTimeout(resolve, 1));
  }
  await Promise.all(calls);
  return meter.result();
}
