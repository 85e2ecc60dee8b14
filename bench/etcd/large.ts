/** Fills a cluster with gigabytes, and measures write amplification, memory, restarts and the remaining put rate. */
import { setTimeout as sleep } from "node:timers/promises";
import { parseArgs } from "node:util";
import { EtcdPortCluster } from "../kv/etcdPortCluster.js";
import { anonymousBytes, writtenBytes } from "../kv/processes.js";
import { whole } from "../kv/report.js";
import type { EtcdTarget } from "../kv/target.js";
import { note } from "../kv/targets.js";
import { markdownTable } from "../markdown.js";
import { orUsage } from "../usage.js";
import { createEtcdTarget, describeSetup, listPids, runBenchmark } from "./benchmarkTool.js";
import { valueBytes } from "./workloads.js";

const help = `usage: npm run bench -- large [options]

Requires etcd's programs etcd and benchmark on PATH.

  --keys N       number of keys of 8 bytes, with values of ${valueBytes} bytes (4000000)
  --targets A,B  any of mprpc-raft, etcd (both)`;

const values = orUsage(help, () =>
  parseArgs({
    options: {
      keys: { type: "string", default: "4000000" },
      targets: { type: "string", default: "mprpc-raft,etcd" },
      help: { type: "boolean", short: "h", default: false },
    },
  }),
);
const keys = Number(values.keys);
const dataBytes = keys * (8 + valueBytes);
const perDataByte = (bytes: number): string => (bytes / dataBytes).toFixed(2);
const putsPerTxn = 100;
/** Time for a snapshot, garbage collection and disk writeback to finish. */
const settleMs = 2_000 + keys / 400;

/** Returns puts per second, for random keys out of `keySpace`. */
async function measurePuts(target: EtcdTarget, keySpace: number): Promise<number> {
  const args = `--conns 16 --clients 256 put --total 60000 --val-size ${valueBytes} --key-space-size ${keySpace}`;
  return (await runBenchmark(target, "leader", args)).perSecond;
}

async function timeRevival(target: EtcdTarget): Promise<string> {
  const startedAt = performance.now();
  await target.revive();
  return ((performance.now() - startedAt) / 1000).toFixed(1);
}

async function measure(target: EtcdTarget): Promise<Record<string, string>> {
  const figures: Record<string, string> = {};
  const record = (name: string, value: string): void => {
    figures[name] = value;
    note(`${target.name}: ${name}: ${value}`);
  };
  const perNode = async (read: (pid: number) => number): Promise<number> =>
    Math.max(...(await listPids(target)).map(read));

  const smallKeySpace = 1_000;
  // The first run warms up the nodes.
  await measurePuts(target, smallKeySpace);
  const emptyRate = await measurePuts(target, smallKeySpace);
  const writtenBefore = await perNode(writtenBytes);
  const fill = await runBenchmark(
    target,
    "leader",
    `--conns 4 --clients 16 txn-put --txn-ops ${putsPerTxn} --total ${keys / putsPerTxn} ` +
      `--val-size ${valueBytes} --key-space-size ${keys}`,
  );
  if (fill.errors > 0) throw new Error(`${target.name} rejected ${fill.errors} transactions`);
  record("keys per second while filling", whole(fill.perSecond * putsPerTxn));
  await sleep(settleMs);
  const written = (await perNode(writtenBytes)) - writtenBefore;
  record("bytes written per byte of data", perDataByte(written));
  record("anonymous memory per byte of data", perDataByte(await perNode(anonymousBytes)));
  const fullRate = await measurePuts(target, keys);
  record("put rate, relative to an empty store", (fullRate / emptyRate).toFixed(2));
  await target.kill("one");
  record("a follower restarts, s", await timeRevival(target));
  await target.kill("all");
  record("all nodes restart, s", await timeRevival(target));
  record("memory after the restart", perDataByte(await perNode(anonymousBytes)));
  if (target instanceof EtcdPortCluster) {
    await target.wipeFollower();
    record("an empty node catches up, s", await timeRevival(target));
  }
  return figures;
}

const setup = describeSetup();
const names = values.targets.split(",");
const columns: Record<string, string>[] = [];
for (const name of names) {
  const target = createEtcdTarget(name, { "quota-backend-bytes": `${8 * 2 ** 30}` });
  try {
    await target.start();
    columns.push(await measure(target));
  } finally {
    await target.stop();
  }
}
note("");
console.log(`${setup}. ${whole(keys)} keys of ${valueBytes} B; restarts after SIGKILL.\n`);
const figures = [...new Set(columns.flatMap((column) => Object.keys(column)))];
const rows = figures.map((figure) => [figure, ...columns.map((column) => column[figure] ?? "")]);
console.log(markdownTable([["", ...names], ...rows], 1));
