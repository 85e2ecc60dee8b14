import { execFile, execFileSync } from "node:child_process";
import { cpus, totalmem } from "node:os";
import { promisify } from "node:util";
import { EtcdCluster } from "../kv/etcdCluster.js";
import { EtcdPortCluster } from "../kv/etcdPortCluster.js";
import { cpuSeconds, findExecutable } from "../kv/processes.js";
import type { EtcdTarget } from "../kv/target.js";

export type Endpoints = "leader" | "follower" | "all";

/** One run of etcd's `benchmark` program. */
export interface Run {
  /** Successful requests per second. For `watch`: events per second. */
  readonly perSecond: number;
  readonly p99Ms: number;
  /** User and system time of all nodes together, per successful request. */
  readonly cpuMicros: number;
  readonly errors: number;
}

const clusterSize = 3;

function requireProgram(name: string): string {
  const file = findExecutable(name);
  if (file !== null) return file;
  console.error(
    `${name} is not on PATH. Build server/ and tools/benchmark from etcd's repository, and add both programs to PATH.`,
  );
  return process.exit(2);
}

/** @param etcdFlags additional flags for etcd, without the leading dashes. */
export function createEtcdTarget(name: string, etcdFlags: Record<string, string> = {}): EtcdTarget {
  if (name === "mprpc-raft") return new EtcdPortCluster(clusterSize);
  if (name === "etcd")
    return new EtcdCluster(requireProgram("etcd"), clusterSize, false, etcdFlags);
  throw new Error(`unknown target ${name}: use mprpc-raft or etcd`);
}

/** Describes the machine and the programs. `benchmark` cannot print a version. */
export function describeSetup(): string {
  const version = execFileSync(requireProgram("etcd"), ["--version"], { encoding: "utf8" });
  return (
    `etcd ${/Version: (\S+)/.exec(version)?.[1]}, Node ${process.versions.node}, ${clusterSize} nodes, ` +
    `${cpus().length} cores, ${Math.round(totalmem() / 2 ** 30)} GiB`
  );
}

export async function listPids(target: EtcdTarget): Promise<number[]> {
  const { leader, followers } = await target.processes();
  return [leader, ...followers];
}

/** Runs `benchmark` with space-separated arguments. */
export async function runBenchmark(target: EtcdTarget, at: Endpoints, args: string): Promise<Run> {
  const all = await target.endpoints();
  const endpoints = { leader: all.slice(0, 1), follower: all.slice(1, 2), all }[at];
  const pids = await listPids(target);
  const readCpuSeconds = (): number => pids.reduce((sum, pid) => sum + cpuSeconds(pid), 0);
  const before = readCpuSeconds();
  const { stdout } = await promisify(execFile)(
    requireProgram("benchmark"),
    ["--endpoints", endpoints.join(","), "--precise", ...args.split(" ")],
    { maxBuffer: Infinity },
  );
  return parseReport(stdout, readCpuSeconds() - before);
}

function parseReport(output: string, usedCpuSeconds: number): Run {
  // `watch` prints a report on creating the watchers first.
  const report = output.slice(output.lastIndexOf("Summary:"));
  const read = (pattern: RegExp): number => {
    const value = Number(pattern.exec(report)?.[1]);
    if (Number.isNaN(value)) throw new Error(`benchmark printed no ${pattern}:\n${output}`);
    return value;
  };
  const perSecond = read(/Requests\/sec:\s+(\S+)/);
  const [, errorLines = ""] = report.split("Error distribution:");
  return {
    perSecond,
    p99Ms: read(/ 99% in (\S+) secs/) * 1000,
    cpuMicros: (usedCpuSeconds * 1e6) / (perSecond * read(/Total:\s+(\S+) secs/)),
    errors: [...errorLines.matchAll(/^\s*\[(\d+)\]/gm)].reduce((sum, [, n]) => sum + Number(n), 0),
  };
}
