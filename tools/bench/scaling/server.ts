import { execFile, type ChildProcess } from "node:child_process";
import { mkdtemp, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import path from "node:path";
import { promisify } from "node:util";
import { Clerk, type Namespace } from "mprpc-raft/clerk";
import { formatConfigFile } from "../../../config/mprpcConfig.js";
import { freePorts } from "../../../lib/freePorts.js";
import { host } from "../support/cluster.js";
import { readCpuMs, readChildrenCpuMs, startProcess, waitUntilIdle } from "../support/processes.js";

export const timeoutMs = 120_000;
const keysPerTransaction = 1_000;
const main = "dist/cli/main.js";

/** A server of one node with default settings, and a Clerk of it. */
export class Server {
  readonly dir: string;
  readonly address: string;
  readonly child: ChildProcess;
  readonly clerk: Clerk;

  private constructor(dir: string, address: string, child: ChildProcess) {
    this.dir = dir;
    this.address = address;
    this.child = child;
    this.clerk = new Clerk(address, { timeoutMs });
  }

  static async start(): Promise<Server> {
    const dir = await mkdtemp(path.join(tmpdir(), "scaling-"));
    const [port, adminPort] = (await freePorts(2)) as [number, number];
    const file = path.join(dir, "nodes.conf");
    await writeFile(file, formatConfigFile([{ host, port }]));
    const flags = ["-f", file, "-i", "0", "--data-dir", dir, "--set", `adminPort=${adminPort}`];
    const child = startProcess([process.execPath, main, "server", ...flags]);
    const server = new Server(dir, `${host}:${port}`, child);
    await server.clerk.put("ready", "");
    return server;
  }

  /** Runs `mprpc-raft` against this server, and returns its output. */
  run(...args: string[]): Promise<string> {
    return runCommand(...args, "-f", this.address);
  }

  /** Returns the CPU time of this process, its commands and the server during `work`. */
  async measureCpuMs(work: () => Promise<unknown>): Promise<number> {
    const pids = [this.child.pid!];
    const read = (): number => {
      const { user, system } = process.cpuUsage();
      return (user + system) / 1000 + readChildrenCpuMs() + readCpuMs(pids);
    };
    await waitUntilIdle([{ pids }]);
    const before = read();
    await work();
    return read() - before;
  }
}

export async function runCommand(...args: string[]): Promise<string> {
  const options = { maxBuffer: Infinity };
  return (await promisify(execFile)(process.execPath, [main, ...args], options)).stdout;
}

export function listKeys(count: number): string[] {
  return Array.from({ length: count }, (_, n) => String(n).padStart(8, "0"));
}

export async function putAll(view: Namespace, keys: readonly string[], value = "v"): Promise<void> {
  for (let at = 0; at < keys.length; at += keysPerTransaction) {
    const steps = view.transaction();
    for (const key of keys.slice(at, at + keysPerTransaction)) steps.put(key, value);
    await steps.commit();
  }
}
