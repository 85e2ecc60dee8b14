/** Fills a cluster, and measures write amplification, memory and restarts. */

import { setTimeout as sleep } from "node:timers/promises";
import { minRequests, runBenchmark } from "../support/benchmarkTool.js";
import { Cluster, stores, type StoreName } from "../support/cluster.js";
import { readMemoryBytes, readWrittenBytes } from "../support/processes.js";
import { measureRounds, valueBytes, type Plan, type Row, type Sample } from "../support/results.js";

const keyBytes = 8;
const putsPerTxn = 100;
export const minKeys = minRequests * putsPerTxn;

async function measureStore(name: StoreName, keys: number): Promise<Sample> {
  const cluster = await Cluster.start(name);
  const readPerDataByte = (read: (pid: number) => number): number =>
    Math.max(...cluster.pids.map(read)) / (keys * (keyBytes + valueBytes));
  const readMemory = (field: "VmRSS" | "RssAnon"): number =>
    readPerDataByte((pid) => readMemoryBytes(pid, field));

  const fill = await runBenchmark(
    cluster,
    "leader",
    `--conns 4 --clients 16 txn-put --txn-ops ${putsPerTxn} --total ${Math.ceil(keys / putsPerTxn)} ` +
      `--key-size ${keyBytes} --val-size ${valueBytes} --key-space-size ${keys}`,
  );
  if (fill["errors"] !== 0) throw new Error(`${name} rejected ${fill["errors"]} transactions`);
  // Time for a snapshot and a garbage collection to finish.
  await sleep(keys / 200);
  const filled = {
    keysPerSecond: fill["perSecond"]! * putsPerTxn,
    written: readPerDataByte(readWrittenBytes),
    resident: readMemory("VmRSS"),
    anonymous: readMemory("RssAnon"),
  };
  const [, follower] = await cluster.listLeaderFirst();
  const restarted = {
    followerRestartSeconds: (await cluster.restart([follower])) / 1000,
    clusterRestartSeconds: (await cluster.restart(cluster.nodes)) / 1000,
    anonymousAfterRestart: readMemory("RssAnon"),
  };
  await cluster.stop();
  return { ...filled, ...restarted };
}

export async function measure({ keys }: Plan): Promise<Row[]> {
  return [await measureRounds(`${keys} keys`, stores, 1, ({ name }) => measureStore(name, keys))];
}
