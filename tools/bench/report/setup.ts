import { execFileSync, spawnSync } from "node:child_process";
import { existsSync, readFileSync } from "node:fs";
import { availableParallelism, cpus, release, totalmem } from "node:os";
import { denoKvDir } from "../support/embeddedStores.js";
import type { Plan, Row } from "../support/results.js";

export const sections = [
  "single",
  "application",
  "pages",
  "etcd",
  "clerk",
  "rpc",
  "failover",
  "recipes",
  "feeds",
  "followers",
  "scaling",
  "startup",
  "aged",
  "large",
] as const;
export type Section = (typeof sections)[number];

/** What was measured, and where. A run is resumed only if all of this is equal. */
export interface Setup {
  readonly commit: string;
  readonly machine: string;
  readonly versions: Readonly<Record<string, string>>;
  readonly plan: Plan;
}

export interface Results {
  readonly date: string;
  readonly setup: Setup;
  readonly sections: Partial<Record<Section, readonly Row[]>>;
  /** The sections that `--update` has measured since, in runs of their own. */
  readonly updates?: Partial<Record<Section, Pick<Results, "date" | "setup">>>;
}

function run(program: string, ...args: string[]): string {
  return execFileSync(program, args, { encoding: "utf8" }).trim();
}

/** Lists the files that differ from the commit and could affect a measurement. */
export function listChanges(commit: string): string {
  return run("git", "diff", "--name-only", commit, "--", ".", ":!docs", ":!*.md");
}

const getEtcd =
  "Build server/ and tools/benchmark from etcd's repository, and put both programs on PATH.";

function readOutput(program: string, argument: string, remedy: string): string {
  const { error, stdout } = spawnSync(program, [argument], { encoding: "utf8" });
  if (error !== undefined) throw new Error(`${program} is not on PATH. ${remedy}`);
  return stdout;
}

function readPackageVersion(dir: string): string {
  return (JSON.parse(readFileSync(`${dir}/package.json`, "utf8")) as { version: string }).version;
}

/** Returns the versions of the programs that the sections need, or throws an error that says how to get them. */
function readVersions(selected: readonly Section[]): Record<string, string> {
  const versions: Record<string, string> = { "Node.js": process.versions.node };
  if (
    selected.some(
      (section) =>
        !["single", "rpc", "recipes", "feeds", "followers", "scaling", "aged", "pages"].includes(
          section,
        ),
    )
  ) {
    const etcd = /Version: (\S+)/.exec(readOutput("etcd", "--version", getEtcd))![1]!;
    if (etcd.localeCompare("3.7", "en", { numeric: true }) < 0)
      throw new Error(`etcd on PATH is version ${etcd}, but 3.7 or later is required. ${getEtcd}`);
    readOutput("benchmark", "--help", getEtcd);
    versions["etcd"] = etcd;
  }
  if (
    selected.some((section) =>
      ["application", "clerk", "recipes", "feeds", "aged", "pages"].includes(section),
    )
  )
    versions["Redis"] = /v=(\S+)/.exec(
      readOutput("redis-server", "--version", "Install Redis."),
    )![1]!;
  if (selected.includes("pages")) readOutput("wrk", "--version", "Install wrk.");
  const clients = ["bullmq", "connect-redis", "etcd3", "ioredis", "rate-limit-redis"];
  for (const name of ["@grpc/grpc-js", "@connectrpc/connect-node", ...clients])
    versions[name.split("/").at(-1)!] = readPackageVersion(`node_modules/${name}`);
  if (process.versions["sqlite"] !== undefined) versions["SQLite"] = process.versions["sqlite"];
  if (existsSync(denoKvDir)) versions["@deno/kv"] = readPackageVersion(denoKvDir);
  return versions;
}

export function readSetup(plan: Plan, selected: readonly Section[]): Setup {
  const machine = [
    `${availableParallelism()} cores (${cpus()[0]!.model.trim()})`,
    `${Math.round(totalmem() / 2 ** 30)} GiB of memory`,
    run("df", "--output=fstype", "build").split("\n")[1],
    `Linux ${/^\d+\.\d+/.exec(release())![0]}`,
  ];
  return {
    commit: run("git", "rev-parse", "--short=10", "HEAD"),
    machine: machine.join(", "),
    versions: readVersions(selected),
    plan,
  };
}
