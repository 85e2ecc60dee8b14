/** Runs the code of any built checkout. Workloads may use only the API that all compared versions have. */

import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { createRequire } from "node:module";
import { tmpdir } from "node:os";
import path from "node:path";
import type * as ClerkModule from "mprpc-raft/clerk";
import type * as RecipesModule from "mprpc-raft/recipes";
import type * as RpcModule from "mprpc-raft/rpc";
import type * as ServicesModule from "mprpc-raft/rpc/services";
import { formatConfigFile } from "../../../config/mprpcConfig.js";
import { freePorts } from "../../../lib/freePorts.js";
import { host } from "../support/cluster.js";
import {
  readThreadsCpuMs,
  startProcess,
  stopProcess,
  waitUntilIdle,
} from "../support/processes.js";

interface Modules {
  clerk: typeof ClerkModule;
  recipes: typeof RecipesModule;
  rpc: typeof RpcModule;
  "rpc/services": typeof ServicesModule;
}

export function load<Name extends keyof Modules>(checkout: string, name: Name): Modules[Name] {
  return createRequire(path.resolve(checkout, "package.json"))(`mprpc-raft/${name}`);
}

const timeoutMs = 120_000;

/** A cluster with default settings. */
export interface Store {
  readonly checkout: string;
  readonly clerk: ClerkModule.Clerk;
  /** Opens another Clerk, which `stop` closes. */
  connect(): ClerkModule.Clerk;
  /** Returns the CPU time of all nodes for `work`, including what they finish in the background. */
  measureCpuMs(work: () => Promise<unknown>): Promise<number>;
  stop(): Promise<void>;
}

export async function startStore(checkout: string, nodeCount: number): Promise<Store> {
  const { Clerk } = load(checkout, "clerk");
  const dir = await mkdtemp(path.join(tmpdir(), "compare-"));
  const file = path.join(dir, "nodes.conf");
  const ports = await freePorts(2 * nodeCount);
  await writeFile(file, formatConfigFile(ports.slice(nodeCount).map((port) => ({ host, port }))));
  const main = path.resolve(checkout, "dist/kvserver/main.js");
  const command = [process.execPath, main, "-f", file, "--data-dir", dir];
  const nodes = ports
    .slice(0, nodeCount)
    .map((port, id) => startProcess([...command, "-i", `${id}`, "--set", `adminPort=${port}`]));
  const kill = (): void => nodes.forEach((node) => node.kill("SIGKILL"));
  process.once("exit", kill);

  const pids = nodes.map((node) => node.pid!);
  const clerks: ClerkModule.Clerk[] = [];
  const connect = (): ClerkModule.Clerk => {
    clerks.push(new Clerk(file, { timeoutMs }));
    return clerks.at(-1)!;
  };
  const clerk = connect();
  await clerk.put("ready", "");
  return {
    checkout,
    clerk,
    connect,
    async measureCpuMs(work) {
      await waitUntilIdle([{ pids }]);
      const before = readThreadsCpuMs(pids);
      await work();
      await waitUntilIdle([{ pids }]);
      return readThreadsCpuMs(pids) - before;
    },
    async stop() {
      await Promise.all(clerks.map((each) => each.close()));
      await Promise.all(nodes.map((node) => stopProcess(node)));
      process.off("exit", kill);
      await rm(dir, { recursive: true, force: true });
    },
  };
}

export async function withStore<T>(
  checkout: string,
  nodeCount: number,
  use: (store: Store) => Promise<T>,
): Promise<T> {
  const store = await startStore(checkout, nodeCount);
  try {
    return await use(store);
  } finally {
    await store.stop();
  }
}
