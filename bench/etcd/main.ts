/** Runs etcd's own `benchmark` program against this store's etcd port and against etcd, in turn. */
import { randomBytes } from "node:crypto";
import { writeFile } from "node:fs/promises";
import { parseArgs } from "node:util";
import { whole } from "../kv/report.js";
import type { EtcdTarget } from "../kv/target.js";
import { note } from "../kv/targets.js";
import { markdownTable } from "../markdown.js";
import { median } from "../median.js";
import { orUsage } from "../usage.js";
import { createEtcdTarget, describeSetup, runBenchmark, type Run } from "./benchmarkTool.js";
import { coldPuts, manyGets, rangeKeys, valueBytes, workloads } from "./workloads.js";

const help = `usage: npm run bench -- etcd [options]

Requires etcd's programs etcd and benchmark on PATH.

  --only A;B     only the workloads whose name contains one of these strings (all)
  --targets A,B  any of mprpc-raft, etcd (both)
  --rounds N     runs of each workload; shows medians (3)
  --out FILE     also writes the results as JSON`;

const values = orUsage(help, () =>
  parseArgs({
    options: {
      only: { type: "string", default: "" },
      targets: { type: "string", default: "mprpc-raft,etcd" },
      rounds: { type: "string", default: "3" },
      out: { type: "string" },
      help: { type: "boolean", short: "h", default: false },
    },
  }),
);
const setup = describeSetup();
const names = values.targets.split(",");
const targets = names.map((name) => createEtcdTarget(name));
const selected = workloads.filter(({ name }) =>
  values.only.split(";").some((part) => name.includes(part)),
);

/** Warms up a new cluster, writes the keys that the workloads read, and returns the cold run. */
async function prepare(target: EtcdTarget): Promise<Run> {
  await target.start();
  const cold = await runBenchmark(target, coldPuts.at, coldPuts.args);
  const [caller] = await target.connect(1);
  const keys = ["x", ...Array.from({ length: rangeKeys }, (_, i) => `r/${10_000 + i}`)];
  const value = randomBytes(valueBytes);
  const write = async (): Promise<void> => {
    while (keys.length > 0) await caller!.put(keys.pop()!, value);
  };
  await Promise.all(Array.from({ length: 64 }, write));
  await caller!.close();
  await runBenchmark(target, manyGets.at, manyGets.args);
  return cold;
}

function summarize(runs: readonly Run[]): Run {
  return {
    perSecond: median(runs.map((run) => run.perSecond)),
    p99Ms: median(runs.map((run) => run.p99Ms)),
    cpuMicros: median(runs.map((run) => run.cpuMicros)),
    errors: runs.reduce((sum, run) => sum + run.errors, 0),
  };
}

/** For each workload, one result per target. */
const results: Record<string, Run[]> = {};
try {
  const cold: Run[] = [];
  for (const target of targets) cold.push(await prepare(target));
  for (const { name, at, args } of selected) {
    note(name);
    const runs = targets.map((): Run[] => []);
    for (let round = 0; round < Number(values.rounds); round++)
      for (const [i, target] of targets.entries())
        runs[i]!.push(await runBenchmark(target, at, args));
    results[name] = runs.map(summarize);
  }
  results[coldPuts.name] = cold;
} finally {
  await Promise.all(targets.map((target) => target.stop()));
}
note("");

const formatFigure = (value: number): string =>
  value >= 100 ? whole(value) : value.toPrecision(2);

function formatRow([name, runs]: [string, Run[]]): string[] {
  const cells = (["perSecond", "p99Ms", "cpuMicros"] as const).map((figure) => {
    const [ours, theirs] = runs.map((run) => run[figure]) as [number, number?];
    if (theirs === undefined) return formatFigure(ours);
    const ratio = figure === "perSecond" ? ours / theirs : theirs / ours;
    return `${formatFigure(ours)} / ${formatFigure(theirs)} (${ratio.toFixed(2)})`;
  });
  return [name, ...cells, runs.map((run) => run.errors).join(" / ")];
}

console.log(`${setup}. ${names.join(" / ")}; a ratio above 1 favors the first.\n`);
const columns = ["workload, clients", "requests/s", "p99 ms", "server CPU us", "errors"];
console.log(markdownTable([columns, ...Object.entries(results).map(formatRow)], 1));
if (values.out !== undefined)
  await writeFile(values.out, `${JSON.stringify({ setup, names, results }, null, 1)}\n`);
