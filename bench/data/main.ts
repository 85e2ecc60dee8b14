/**
 * Benchmarks transactions, ranges and leases against etcd, on three-node clusters. Each workload has its own JIT
 * warm-up.
 */
import { randomBytes } from "node:crypto";
import { parseArgs } from "node:util";
import { EtcdCluster } from "../kv/etcdCluster.js";
import { formatKey } from "../kv/keys.js";
import { closedLoop } from "../kv/load.js";
import { MprpcCluster } from "../kv/mprpcCluster.js";
import { eventually } from "../kv/processes.js";
import { inMs, whole } from "../kv/report.js";
import { note, createTarget } from "../kv/targets.js";
import { markdownTable } from "../markdown.js";
import { median } from "../median.js";
import { orUsage } from "../usage.js";
import { connectTo } from "./connect.js";
import { workloads, type WorkloadContext, type Figure, type Workload } from "./workloads.js";

const help = `usage: npm run bench -- data [options]

  --targets LIST  any of mprpc-raft, etcd, and etcd-port, which is mprpc-raft with
                  etcd's API (mprpc-raft,etcd)
  --work PATTERN  run only workloads that match this regular expression
  --warm-up S     warm-up seconds per workload (5)
  --seconds S     measured seconds per workload (3)
  --rounds N      runs per workload; the table shows medians (1)`;

const values = orUsage(help, () =>
  parseArgs({
    options: {
      targets: { type: "string", default: "mprpc-raft,etcd" },
      work: { type: "string", default: "" },
      "warm-up": { type: "string", default: "5" },
      seconds: { type: "string", default: "3" },
      rounds: { type: "string", default: "1" },
      help: { type: "boolean", short: "h", default: false },
    },
  }),
);
const nodes = 3;
const keys = Array.from({ length: 10_000 }, (_, n) => formatKey(n));
const value = randomBytes(256);
const times = {
  warmUpMs: Number(values["warm-up"]) * 1000,
  measureMs: Number(values.seconds) * 1000,
};
const chosen = Object.entries(workloads).filter(([name]) => new RegExp(values.work).test(name));

/** Starts the nodes and preloads all keys. */
async function open(target: MprpcCluster | EtcdCluster): Promise<WorkloadContext> {
  await target.start();
  const address = await target.leaderAddress();
  const client = connectTo(target.name, address);
  // Wait until the new cluster accepts transactions.
  await eventually(() => client.swap("warm", value, 0));
  let written = 0;
  const put = (): Promise<unknown> => client.put(keys[written++ % keys.length]!, value);
  while (written < keys.length) await closedLoop(put, 64, { ...times, measureMs: 1 });
  return { store: target.name, address, client, keys, value, times };
}

/** Returns one result per store. The runs are interleaved, because machine speed drifts over time. */
async function measure(
  name: string,
  work: Workload,
  benches: readonly WorkloadContext[],
): Promise<(Figure | undefined)[]> {
  const figures = benches.map((): Figure[] => []);
  for (let round = 0; round < Number(values.rounds); round++)
    for (const [index, bench] of benches.entries()) {
      const figure = await work(bench);
      if (figure === null) continue;
      figures[index]!.push(figure);
      note(`${bench.store}: ${name}: ${formatFigure(figure).join(", p99 ")}`);
    }
  return figures.map(getMedianFigure);
}

function getMedianFigure(figures: readonly Figure[]): Figure | undefined {
  const [first] = figures;
  if (first === undefined) return undefined;
  const middle = { unit: first.unit, value: median(figures.map((figure) => figure.value)) };
  if (first.p99 === undefined) return middle;
  return { ...middle, p99: median(figures.map((figure) => figure.p99!)) };
}

function formatFigure(figure: Figure | undefined): string[] {
  if (figure === undefined) return ["", ""];
  const { value: number, unit, p99 } = figure;
  const text = unit === "/s" ? `${whole(number)}/s` : `${inMs(number)} ms`;
  return [text, p99 === undefined ? "" : inMs(p99)];
}

/** Formats the speedup of `one` over `other`. */
function formatRatio(one: Figure | undefined, other: Figure | undefined): string {
  if (one === undefined || other === undefined) return "";
  const ratio = one.unit === "/s" ? one.value / other.value : other.value / one.value;
  return `${ratio.toFixed(1)}x`;
}

const targets = values.targets
  .split(",")
  .map((name) => createTarget(name, nodes))
  .filter((target) => target instanceof MprpcCluster || target instanceof EtcdCluster);
const rows: string[][] = [];
try {
  const benches: WorkloadContext[] = [];
  for (const target of targets) benches.push(await open(target));
  for (const [name, work] of chosen) {
    const figures = await measure(name, work, benches);
    rows.push([name, ...figures.flatMap(formatFigure), formatRatio(figures[0], figures[1])]);
  }
  await Promise.all(benches.map(({ client }) => client.close()));
} finally {
  await Promise.all(targets.map((target) => target.stop()));
}
note("");
const names = targets.flatMap(({ name }) => [name, "p99 ms"]);
console.log(markdownTable([["work", ...names, "ratio"], ...rows], 1));
