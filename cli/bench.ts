/** `mprpc bench`: puts, then gets of the same keys, with any number of calls in flight. */
import { createHistogram, type RecordableHistogram } from "node:perf_hooks";
import type { Clerk, ClerkSettings } from "../clerk/clerk.js";
import {
  checkOperands,
  exitCodes,
  parseInteger,
  type Command,
  type Terminal,
} from "../lib/commandLine.js";
import { messageOf } from "../lib/errors.js";
import { clusterFlags, clusterHelp, withClerk } from "./openClerk.js";

const help = `Usage: mprpc bench [options]

Measures puts, then gets, of keys that are named bench-0, bench-1 ...

${clusterHelp}
  --timeout MS       give up a call after MS milliseconds (30000)
  -n, --count N      calls of each kind (500)
  -c, --concurrency N  calls in flight (1)
  --value-bytes N    size of a value (16)
  --key-count N      different keys (1000)
  -h, --help

Exit codes: 0 done; 1 a call failed; 2 wrong usage.
`;

const number = { type: "string" } as const;
const flags = {
  ...clusterFlags,
  count: { ...number, short: "n", default: "500" },
  concurrency: { ...number, short: "c", default: "1" },
  "value-bytes": { ...number, default: "16" },
  "key-count": { ...number, default: "1000" },
} as const;

export const command = benchCommand({});

/** @param settings for a Clerk that a test provides with its own nodes. */
export function benchCommand(settings: ClerkSettings): Command<typeof flags> {
  return {
    help,
    flags,
    run(values, operands, terminal) {
      checkOperands("bench", [], operands);
      const numberOf = (name: "count" | "concurrency" | "value-bytes" | "key-count", min = 1) =>
        parseInteger(`--${name}`, values[name], min, 1_000_000_000);
      const plan: Plan = {
        count: numberOf("count"),
        concurrency: numberOf("concurrency"),
        valueBytes: numberOf("value-bytes", 0),
        keyCount: numberOf("key-count"),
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
  /** The message of the first failure. */
  readonly firstFailure: string | null;
  /** In microseconds, of the calls that succeeded. */
  readonly latency: RecordableHistogram;
}

/** Makes `plan.count` calls. A failed call is counted, and the next one is made. */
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
  const callInTurn = async (): Promise<void> => {
    while (started < plan.count) {
      const startedAt = performance.now();
      try {
        await call(started++);
        latency.record(Math.max(1, Math.round((performance.now() - startedAt) * 1_000)));
      } catch (error) {
        failures++;
        firstFailure ??= messageOf(error);
      }
      progress.update(`${name}: ${++done} of ${plan.count}`);
    }
  };
  const startedAt = performance.now();
  const inFlight = Math.min(plan.concurrency, plan.count);
  await Promise.all(Array.from({ length: inFlight }, callInTurn));
  const seconds = (performance.now() - startedAt) / 1_000;
  return { name, seconds, failures, firstFailure, latency };
}

/** Two lines, rate and latency; and a third when calls failed. */
function formatPhase({ name, seconds, failures, firstFailure, latency }: Phase): string {
  const succeeded = latency.count;
  const rate = Math.round(succeeded / seconds).toLocaleString("en-US");
  const lines = [`${name}: ${rate} ops/s (${succeeded} in ${seconds.toFixed(2)} s)`];
  if (succeeded > 0) {
    const percentiles = [50, 90, 99].map((p) => `p${p} ${milliseconds(latency.percentile(p))}`);
    lines.push(`     latency ms: ${percentiles.join("  ")}  max ${milliseconds(latency.max)}`);
  }
  if (failures > 0) lines.push(`     ${failures} failed; the first: ${firstFailure}`);
  return lines.map((line) => `${line}\n`).join("");
}

function milliseconds(microseconds: number): string {
  return (microseconds / 1_000).toFixed(2);
}

/** One line on stderr: rewritten in place on a terminal, and written anew every 5 s elsewhere. */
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
