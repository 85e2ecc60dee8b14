import { execFile } from "node:child_process";
import { promisify } from "node:util";
import { host, type Cluster } from "./cluster.js";
import { readCpuMs } from "./processes.js";
import type { Sample } from "./results.js";

export type Endpoints = "leader" | "follower" | "all";

/**
 * Runs etcd's `benchmark` program with space-separated arguments. `perSecond` counts successful requests, and `cpuUs`
 * is the CPU time of all nodes for each of them.
 */
export async function runBenchmark(cluster: Cluster, at: Endpoints, args: string): Promise<Sample> {
  const all = (await cluster.listLeaderFirst()).map(({ etcdPort }) => `${host}:${etcdPort}`);
  const endpoints = { leader: all.slice(0, 1), follower: all.slice(1, 2), all }[at];
  const cpuMsBefore = readCpuMs(cluster.pids);
  const { stdout } = await promisify(execFile)(
    "benchmark",
    ["--endpoints", endpoints.join(","), "--precise", ...args.split(" ")],
    { maxBuffer: Infinity },
  );
  const cpuMs = readCpuMs(cluster.pids) - cpuMsBefore;

  // `watch` first prints a report on creating the watchers.
  const report = stdout.slice(stdout.lastIndexOf("Summary:"));
  const read = (pattern: RegExp): number => {
    const value = Number(pattern.exec(report)?.[1]);
    if (Number.isNaN(value)) throw new Error(`benchmark printed no ${pattern}:\n${stdout}`);
    return value;
  };
  const perSecond = read(/Requests\/sec:\s+(\S+)/);
  const errors = [...report.matchAll(/^\s*\[(\d+)\]\t.*/gm)];
  for (const [line] of errors) console.error(`    ${cluster.name}: ${line.trim()}`);
  return {
    perSecond,
    // The latencies of `watch` are those of a loop within the client, not of the events.
    ...(!args.includes("watch") && { p99Ms: read(/ 99% in (\S+) secs/) * 1000 }),
    cpuUs: (cpuMs * 1000) / (perSecond * read(/Total:\s+(\S+) secs/)),
    errors: errors.reduce((sum, [, count]) => sum + Number(count), 0),
  };
}

/** `benchmark` prints no p99 for fewer than 100 successful requests. */
export const minRequests = 150;
