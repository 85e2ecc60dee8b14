/** `mprpc-raft bench`: measures puts, then gets of the same keys, at a configurable concurrency. */
import { createHistogram, type RecordableHistogram } from "node:perf_hooks";
import type { Clerk, ClerkSettings } from "../clerk/clerk.js";
import { exitCodes, parseInteger, type Command, type Terminal } from "./commandLine.js";
import { ClerkError } from "../clerk/clerkError.js";
import { getErrorMessage } from "../lib/errors.js";
import { clusterFlags, withClerk } from "./openClerk.js";

const description = `Measures the throughput and latency of puts, then gets, on the keys bench-0,
bench-1 and so on.`;

const notes = `Exit codes: 0 success; 1 a request failed; 2 usage error.`;

const flags = {
  "-n, --count <n>": ["number of puts, and of gets", "500"],
  "-c, --concurrency <n>": ["requests in flight", "1"],
  "--value-bytes <n>": ["value size", "16"],
  "--key-count <n>": ["number of distinct keys", "1000"],
  ...clusterFlags,
} as const;

export const command = benchCommand({});

/** @param settings Clerk overrides, which tests use to inject nodes. */
export function benchCommand(settings: ClerkSettings): Command<typeof flags> {
  return {
    name: "npx mprpc-raft bench",
    description,
    notes,
    flags,
    run(values, _operands, terminal) {
      const plan: Plan = {
        count: parseInteger("--count", values.count, 1, 1e9),
        concurrency: parseInteger("--concurrency", values.concurrency, 1, 1e9),
        valueBytes: parseInteger("--value-bytes", values.valueBytes, 0, 1e9),
        keyCount: parseInteger("--key-count", values.keyCount, 1, 1e9),
      };
      const clerkSettings = { ...settings, maxCallsInFlight: plan.concurrency };
      return withClerk(values, terminal, clerkSettings, (clerk) => bench(clerk, plan, terminal));
    },
  };
}

interface Plan {
  readonly count: number;
  readonly concurrency: number;
  readonly valueBytes: number;
  readonly keyCount: number;
}

async function bench(clerk: Clerk, plan: Plan, terminal: Terminal): Promise<number> {
  const value = Buffer.alloc(plan.valueBytes, "v");
  const keys = Array.from({ length: Math.min(plan.keyCount, plan.count) }, (_, i) => `bench-${i}`);
  const progress = new ProgressLine(terminal);
  const phases = [
    await measure("put", plan, progress, (i) => clerk.put(keys[i % keys.length]!, value)),
    await measure("get", plan, progress, (i) => clerk.get(keys[i % keys.length]!)),
  ];
  progress.clear();
  await terminal.writeOut(phases.map(formatPhase).join(""));
  return phases.every(({ failures }) => failures === 0) ? exitCodes.done : exitCodes.failed;
}

interface Phase {
  readonly name: string;
  readonly seconds: number;
  readonly failures: number;
  /** Error message of the first failed call. */
  readonly firstFailure: string | null;
  /** Latency of successful calls, in microseconds. */
  readonly latency: RecordableHistogram;
}

/** Runs `plan.count` calls. Failures are counted, and abort the run only if no call can succeed. */
async function measure(
  name: string,
  plan: Plan,
  progress: ProgressLine,
  call: (index: number) => Promise<unknown>,
): Promise<Phase> {
  const latency = createHistogram();
  let started = 0;
  let done = 0;
  let failures = 0;
  let firstFailure: string | null = null;
  const runWorker = async (): Promise<void> => {
    while (started < plan.count) {
      const startedAt = performance.now();
      try {
        await call(started++);
        latency.record(Math.max(1, Math.round((performance.now() - startedAt) * 1_000)));
      } catch (error) {
        if (error instanceof ClerkError && error.code === "NOT_SUPPORTED") throw error;
        failures++;
        firstFailure ??= getErrorMessage(error);
      }
      progress.update(`${name}: ${++done} of ${plan.count}`);
    }
  };
  const startedAt = performance.now();
  const inFlight = Math.min(plan.concurrency, plan.count);
  await Promise.all(Array.from({ length: inFlight }, runWorker));
  const seconds = (performance.now() - startedAt) / 1_000;
  return { name, seconds, failures, firstFailure, latency };
}

/** Formats throughput, latency and failures, if any, on one line each. */
function formatPhase({ name, seconds, failures, firstFailure, latency }: Phase): string {
  const succeeded = latency.count;
  const rate = Math.round(succeeded / seconds).toLocaleString("en-US");
  const lines = [`${name}: ${rate} ops/s (${succeeded} in ${seconds.toFixed(2)} s)`];
  if (succeeded > 0) {
    const percentiles = [50, 90, 99].map((p) => `p${p} ${milliseconds(latency.percentile(p))}`);
    lines.push(`     latency ms: ${percentiles.join("  ")}  max ${milliseconds(latency.max)}`);
  }
  if (failures > 0) lines.push(`     ${failures} failed; first error: ${firstFailure}`);
  return lines.map((line) => `${line}\n`).join("");
}

function milliseconds(microseconds: number): string {
  return (microseconds / 1_000).toFixed(2);
}

/** Progress output on stderr: updated in place on a terminal, otherwise printed every 5 s. */
class ProgressLine {
  readonly #terminal: Terminal;
  readonly #everyMs: number;
  #nextAt: number;
  #isShown = false;

  constructor(terminal: Terminal) {
    this.#terminal = terminal;
    this.#everyMs = terminal.stderrIsTty ? 200 : 5_000;
    this.#nextAt = performance.now() + this.#everyMs;
  }

  update(line: string): void {
    const now = performance.now();
    if (now < this.#nextAt) return;
    this.#nextAt = now + this.#everyMs;
    this.#terminal.writeErr(this.#terminal.stderrIsTty ? `\r\x1b[K${line}` : `${line}\n`);
    this.#isShown = true;
  }

  clear(): void {
    if (this.#isShown && this.#terminal.stderrIsTty) this.#terminal.writeErr("\r\x1b[K");
  }
}
