import { LatencyHistogram } from "./latencyHistogram.js";
import { readCpuMs } from "./processes.js";
import type { Sample } from "./results.js";

/** Starts one call, and calls `done` after the reply. */
export type StartCall = (done: () => void) => void;

export interface Load {
  readonly inFlight: number;
  readonly durationMs: number;
  /** The servers whose CPU time is reported. */
  readonly pids: readonly number[];
}

/** A client of a key-value store, with one connection. */
export interface KvClient {
  put(key: string, value: Uint8Array): Promise<unknown>;
  get(key: string): Promise<unknown>;
  close(): Promise<void>;
}

/** Ends the process, because a failed call invalidates the measurement. */
export function failed(error: unknown): never {
  console.error(error);
  return process.exit(1);
}

/** Warms up for a fifth of the duration, and then measures. */
export async function measureLoad(startCall: StartCall, load: Load): Promise<Sample> {
  await runClosedLoop(startCall, { ...load, durationMs: load.durationMs / 5 });
  return runClosedLoop(startCall, load);
}

/** Each reply starts the next call. It uses callbacks, because promises would limit the raw socket. */
async function runClosedLoop(
  startCall: StartCall,
  { inFlight, durationMs, pids }: Load,
): Promise<Sample> {
  // Reading the clock adds 10% to the fastest calls, so only some of many concurrent calls are timed.
  const timeEvery = Math.min(inFlight, 8);
  const latencies = new LatencyHistogram();
  const cpuMsBefore = readCpuMs(pids);
  const startedAt = performance.now();
  let calls = 0;
  let isOver = false;

  const runLane = (lane: number, finish: () => void): void => {
    let count = lane;
    let sentAt = 0;
    const send = (): void => {
      if (count % timeEvery === 0) sentAt = performance.now();
      startCall(onReply);
    };
    const onReply = (): void => {
      calls++;
      if (count++ % timeEvery === 0) {
        const now = performance.now();
        latencies.add((now - sentAt) * 1000);
        if (now > startedAt + durationMs) isOver = true;
      }
      if (isOver) finish();
      else send();
    };
    send();
  };
  await Promise.all(
    Array.from({ length: inFlight }, (_, lane) => new Promise<void>((done) => runLane(lane, done))),
  );
  return {
    perSecond: (calls * 1000) / (performance.now() - startedAt),
    p99Ms: latencies.percentile(0.99) / 1000,
    cpuUs: ((readCpuMs(pids) - cpuMsBefore) * 1000) / calls,
  };
}

/** Calls `call(0)` to `call(total - 1)`, `inFlight` at a time. */
export async function runAll(
  total: number,
  call: (n: number) => Promise<unknown>,
  inFlight = 16,
): Promise<void> {
  let next = 0;
  const runLane = async (): Promise<void> => {
    while (next < total) await call(next++);
  };
  await Promise.all(Array.from({ length: inFlight }, runLane));
}

/** Precomputed, because the client shares the CPU with the nodes. The prime stride keeps consecutive keys apart. */
export const keys = Array.from(
  { length: 10_000 },
  (_, n) => `key-${String((n * 6_173) % 10_000).padStart(9, "0")}`,
);
