import { spawn, type ChildProcess } from "node:child_process";
import { existsSync } from "node:fs";
import { cp, mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import path from "node:path";
import { fileURLToPath } from "node:url";
import type { Clerk } from "../../clerk/index.js";
import { freePorts } from "./freePorts.js";
import { ClusterKey } from "../../raft/transport/clusterKey.js";
import { eventually } from "./eventually.js";

/** Finds the package, because this file also runs from the folder of compiled tools. */
function packageRoot(from: string): string {
  return existsSync(path.join(from, "package.json")) ? from : packageRoot(path.dirname(from));
}

export const root = packageRoot(path.dirname(fileURLToPath(import.meta.url)));
export const mainScript = path.join(root, "dist/kvserver/main.js");
/** `mprpc`. */
export const mprpcScript = path.join(root, "dist/cli/main.js");

/**
 * Flags for Node.js that run `code` before a node starts. The code can change the classes `Raft` and `SkipList`. Only
 * tests can use them, because only the program of `nodeBundle.ts` lets itself be changed.
 */
export function changedProgram(code: string): readonly string[] {
  const module = `globalThis.changeProgram = ({ Raft, SkipList }) => { ${code} };`;
  return ["--import", `data:text/javascript,${encodeURIComponent(module)}`];
}

export function temporaryFolder(): Promise<string> {
  return mkdtemp(path.join(tmpdir(), "kv-cluster-"));
}

export interface Address {
  readonly host: string;
  readonly port: number;
}

export interface NodeProcess {
  readonly id: number;
  readonly child: ChildProcess;
  readonly exited: Promise<{ code: number | null; signal: NodeJS.Signals | null }>;
  output: string;
  /** The part of `output` that went to stderr. */
  errors: string;
}

/** Only so many characters of the output of a node are kept. */
const outputKept = 20_000;

/** Real node processes on loopback, with their data in a temporary folder. */
export class ProcessCluster {
  readonly dir: string;
  readonly nodes: readonly Address[];
  readonly nodesFile: string;
  readonly processes = new Map<number, NodeProcess>();
  /** Flags for Node.js, such as `--cpu-prof`. */
  nodeFlags: readonly string[] = [];
  /** The program of the nodes that start next. */
  script = mainScript;

  protected constructor(dir: string, nodes: readonly Address[]) {
    this.dir = dir;
    this.nodes = nodes;
    this.nodesFile = path.join(dir, "nodes.conf");
  }

  /** @param options extra lines of the node list, such as `snapshotLogBytes=65536`. */
  static async create(
    size: number,
    options: readonly string[] = [],
    host = "127.0.0.1",
  ): Promise<ProcessCluster> {
    const ports = await freePorts(size);
    const dir = await temporaryFolder();
    const cluster = new ProcessCluster(
      dir,
      ports.map((port) => ({ host, port })),
    );
    await cluster.writeFiles(options);
    return cluster;
  }

  /** The node list for node `id`. */
  nodesFileOf(_id: number): string {
    return this.nodesFile;
  }

  get dataDir(): string {
    return path.join(this.dir, "data");
  }

  get ports(): number[] {
    return this.nodes.map(({ port }) => port);
  }

  /**
   * @param shell a command that bash runs first, such as `ulimit -f 64`.
   * @param wrapper a command that starts the node, such as `unshare --net`, and becomes its
   *   process.
   */
  start(
    id: number,
    extra: readonly string[] = [],
    shell = "",
    wrapper: readonly string[] = [],
  ): NodeProcess {
    const args = ["-f", this.nodesFileOf(id), "-i", `${id}`, "--data-dir", this.dataDir, ...extra];
    return this.#run(id, args, shell, wrapper);
  }

  /** Starts a node that joins the cluster, with a folder of its own. `id`: the one that it will get. */
  async join(id: number, extra: readonly string[] = [], seeds = this.nodes): Promise<NodeProcess> {
    const dataDir = path.join(this.dir, `joined${id}`);
    await cp(path.join(this.dataDir, "cluster.key"), path.join(dataDir, "cluster.key"));
    const join = seeds.map(({ host, port }) => `${host}:${port}`).join(",");
    // The default port can't serve several nodes on one machine. A restart remembers its port.
    const isRestart = existsSync(path.join(dataDir, `node${id}`)) || extra.includes("--data-dir");
    const listen = isRestart ? [] : ["--listen", `127.0.0.1:${(await freePorts(1))[0]}`];
    return this.#run(id, ["--join", join, "--data-dir", dataDir, ...listen, ...extra]);
  }

  #run(
    id: number,
    args: readonly string[],
    shell = "",
    wrapper: readonly string[] = [],
  ): NodeProcess {
    const bundle = this.script === mainScript ? process.env["NODE_BUNDLE"] : undefined;
    const node = [
      process.execPath,
      ...this.nodeFlags,
      bundle ?? this.script,
      ...args,
      "--log-level",
      "info",
    ];
    const shelled = shell === "" ? node : ["bash", "-c", `${shell}; exec "$@"`, "bash", ...node];
    const [command, ...rest] = [...wrapper, ...shelled];
    // By default the admin page takes the port 1000 above the node's, which may be that of another node.
    const env = { ...process.env, KV_ADMIN_PORT: "0" };
    const child = spawn(command!, rest, { env, stdio: ["ignore", "pipe", "pipe"] });
    const exited = new Promise<{ code: number | null; signal: NodeJS.Signals | null }>((resolve) =>
      child.once("close", (code, signal) => resolve({ code, signal })),
    );
    const started: NodeProcess = { id, child, exited, output: "", errors: "" };
    const keep = (chunk: Buffer): void => {
      started.output = (started.output + chunk.toString()).slice(-outputKept);
    };
    child.stdout.on("data", keep);
    child.stderr.on("data", keep);
    child.stderr.on("data", (chunk: Buffer) => {
      started.errors = (started.errors + chunk.toString()).slice(-outputKept);
    });
    this.processes.set(id, started);
    return started;
  }

  startAll(): void {
    for (let id = 0; id < this.nodes.length; id++) this.start(id);
  }

  /** Sends `signal`, and waits until the process has ended. */
  async stop(id: number, signal: NodeJS.Signals): Promise<void> {
    const node = this.processes.get(id);
    if (node === undefined) return;
    node.child.kill(signal);
    if (signal === "SIGKILL") node.child.kill("SIGCONT");
    await node.exited;
    this.processes.delete(id);
  }

  stopAll(signal: NodeJS.Signals): Promise<unknown> {
    return Promise.all([...this.processes.keys()].map((id) => this.stop(id, signal)));
  }

  /** In the three steps that the file explains. `afterStep` is called when all running nodes have taken a step. */
  async rotateClusterKey(afterStep = async (): Promise<void> => {}): Promise<void> {
    const file = path.join(this.dataDir, "cluster.key");
    const text = await readFile(file, "utf8");
    const [old = ""] = /^key=.*$/m.exec(text) ?? [];
    const key = `key=${"5a".repeat(32)}`;
    for (const [step, keys] of [`${old}\n${key}`, `${key}\n${old}`, key].entries()) {
      await writeFile(file, text.replace(old, keys));
      await eventually("all nodes have read the new key", async () =>
        [...this.processes.values()].every(
          ({ output }) => output.split(`read ${file} again`).length > step + 1,
        ),
      );
      await afterStep();
    }
  }

  /** Writes the node list and the cluster key. */
  protected async writeFiles(options: readonly string[]): Promise<void> {
    await ClusterKey.create(path.join(this.dataDir, "cluster.key"));
    const nodes = this.nodes.map(
      ({ host, port }, id) => `node${id}ip=${host}\nnode${id}port=${port}`,
    );
    await writeFile(this.nodesFile, [...nodes, ...options, ""].join("\n"));
  }

  async destroy(): Promise<void> {
    await this.stopAll("SIGKILL");
    await rm(this.dir, { recursive: true, force: true });
  }
}

/** The id of the node that leads the newest term, once there is one. */
export function leaderOf(clerk: Clerk): Promise<number> {
  return eventually("a leader", async () => {
    const states = await clerk.status({ timeoutMs: 500 });
    const leaders = states.filter(({ status }) => status?.Role === "leader");
    return leaders.sort((a, b) => b.status!.Term - a.status!.Term)[0]?.id;
  });
}
