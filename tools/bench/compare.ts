/**
 * Compares this checkout with others, such as worktrees of earlier commits. Speed depends on core placement, so all
 * processes are restarted several times.
 */

import path from "node:path";
import { parseArgs } from "node:util";
import { getErrorMessage } from "../../lib/errors.js";
import { costs, type Cost } from "./comparison/costs.js";
import { compareDecoding } from "./comparison/decode.js";
import {
  callNames,
  compareRates,
  startSide,
  warmUp,
  type CallName,
  type Side,
} from "./comparison/rates.js";
import { formatFigure, median, type Sample } from "./support/results.js";
import { orUsage } from "./support/usage.js";

const help = `usage: npm run bench -- compare --with DIR [options]

  --with DIR     another checkout of this project, in which npm ci has run; may be repeated
  --work LIST    workloads, separated by commas
                 (put:1,put:16,put:64,put:256,get:1,get:16,get:64,get:256,rpc:1,rpc:64,rpc:256)
  --starts N     number of times all processes are started (6)
  --scale X      multiplies the numbers of keys and jobs, and the warm-up (1)
  --seconds N    duration of each throughput workload per start (10)
  --value BYTES  value size for put, get and transact (256)
  --watch        watch all keys during put and get, in this checkout only

Throughput on three nodes, with N calls in flight:
  put:N, get:N
  transact:N       transactions that read a key and write it
  rpc:N            calls to a service without the store

Costs, which "--work costs" selects together:
  delete           50,000 single deletes
  delete-range     one range delete of 200,000 keys
  expiry           200,000 keys with the same deadline
  expiry-in-order  200,000 keys that were loaded at full speed with one TTL
  NAME+past        one of these four, while a client reads a past revision
  get-many         getMany of 50,000 keys beside a busy queue
  keys             inserts and deletes 50,000 short keys, and as many with a long shared prefix
  jobs             4,000 jobs for 1, 3 and 30 workers, on three nodes
  decode           a list with one unknown field per item

A ratio is this checkout's figure divided by the other's: the median, and the range across starts.`;

const costNames = [...costs.keys(), "decode"];
const ratePattern = new RegExp(`^(${callNames.join("|")})(?::([1-9]\\d*))?$`);

const values = orUsage(help, () => {
  const parsed = parseArgs({
    options: {
      with: { type: "string", multiple: true, default: [] },
      work: {
        type: "string",
        default: "put:1,put:16,put:64,put:256,get:1,get:16,get:64,get:256,rpc:1,rpc:64,rpc:256",
      },
      starts: { type: "string", default: "6" },
      scale: { type: "string", default: "1" },
      seconds: { type: "string", default: "10" },
      value: { type: "string", default: "256" },
      watch: { type: "boolean", default: false },
      help: { type: "boolean", short: "h", default: false },
    },
  });
  if (parsed.values.with.length === 0 && !parsed.values.help)
    throw new Error("missing required option --with DIR");
  for (const work of parsed.values.work.split(","))
    if (work !== "costs" && !costNames.includes(work) && !ratePattern.test(work))
      throw new Error(`--work: unknown workload "${work}"`);
  for (const name of ["starts", "scale", "seconds"] as const)
    if (!(Number(parsed.values[name]) > 0)) throw new Error(`--${name} must be a positive number`);
  return parsed;
});
const workloads = values.work.split(",").flatMap((work) => (work === "costs" ? costNames : work));
const checkouts = [".", ...values.with];
const scale = Number(values.scale);

/** For each workload and start, one sample per checkout. */
const results = new Map<string, Sample[][]>(workloads.map((work) => [work, []]));

async function runRates(): Promise<void> {
  const rates = workloads.flatMap((work) => {
    const [, name, inFlight = "1"] = ratePattern.exec(work) ?? [];
    return name === undefined ? [] : { work, name: name as CallName, inFlight: Number(inFlight) };
  });
  if (rates.length === 0) return;
  const value = Buffer.alloc(Number(values.value), 7);
  const sides: Side[] = [];
  // Clusters that start together could choose the same free port.
  for (const [at, checkout] of checkouts.entries())
    sides.push(await startSide(checkout, value, values.watch && at === 0));
  for (const name of new Set(rates.map((rate) => rate.name)))
    if (name !== "rpc") await warmUp(sides, name, scale);
  for (const { work, name, inFlight } of rates) {
    const calls = sides.map((side) => side.calls[name]);
    const perSecond = await compareRates(calls, inFlight, Number(values.seconds) * 1000);
    results.get(work)!.push(perSecond.map((rate) => ({ "calls/s": rate })));
  }
  await Promise.all(sides.map((side) => side.stop()));
}

/** A checkout that fails gets no figures, because an earlier version may be unable to run a workload. */
async function runCost(work: string, cost: Cost, isReversed: boolean): Promise<Sample[]> {
  const samples = checkouts.map((): Sample => ({}));
  const order = [...checkouts.entries()];
  for (const [at, checkout] of isReversed ? order.toReversed() : order) {
    try {
      samples[at] = await cost.measure(checkout, Math.ceil(cost.size * scale));
    } catch (error) {
      console.error(`${work} failed in ${checkout}: ${getErrorMessage(error)}`);
      if (at === 0) process.exitCode = 1;
    }
  }
  return samples;
}

function formatRatios(all: readonly number[]): string {
  const ratios = all.filter(Number.isFinite);
  if (ratios.length === 0) return "–";
  const range = `${Math.min(...ratios).toFixed(2)} to ${Math.max(...ratios).toFixed(2)}`;
  return `${median(ratios).toFixed(3)} (${range})`;
}

function summarize(starts: readonly Sample[][], figure: string): Record<string, string> {
  const list = (at: number): number[] => starts.map((samples) => samples[at]![figure] ?? NaN);
  const ours = list(0);
  const row: Record<string, string> = { this: formatFigure(median(ours.filter(Number.isFinite))) };
  for (const [at, checkout] of values.with.entries()) {
    const ratios = list(at + 1).map((other, start) => ours[start]! / other);
    row[`this / ${path.normalize(checkout)}`] = formatRatios(ratios);
  }
  return row;
}

// Decoding comes first, because other message types would deoptimize the runtime that it shares with them.
if (results.has("decode"))
  for (let start = 0; start < Number(values.starts); start++)
    results.get("decode")!.push(await compareDecoding(checkouts, scale));
for (let start = 0; start < Number(values.starts); start++) {
  await runRates();
  for (const [work, samples] of results) {
    const cost = costs.get(work);
    if (cost === undefined) continue;
    console.error(`start ${start + 1}: ${work}`);
    samples.push(await runCost(work, cost, start % 2 === 1));
  }
}
const table: Record<string, Record<string, string>> = {};
for (const [work, starts] of results)
  for (const figure of new Set(starts.flat().flatMap(Object.keys)))
    table[`${work}: ${figure}`] = summarize(starts, figure);
console.table(table);
process.exit();
