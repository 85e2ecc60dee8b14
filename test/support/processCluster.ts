import { spawn, type ChildProcess } from "node:child_process";
import { existsSync } from "node:fs";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import path from "node:path";
import { fileURLToPath } from "node:url";
import { Clerk, type ClerkSettings, type ServerStatus } from "../../clerk/index.js";
import { command as cert } from "../../cli/cert.js";
import { formatConfigFile } from "../../config/mprpcConfig.js";
import {
  cppHost,
  CppNode,
  fastStartup,
  type CppNodeOptions,
} from "../system/interop/cppProcesses.js";
import type { NamespaceNetwork } from "../system/processes/network/namespaceNetwork.js";
import { eventually, waitTimeoutMs } from "./eventually.js";
import { freePorts } from "./freePorts.js";
import { runInTerminal } from "./terminal.js";

/** Searches upward for the package root, because this file also runs from build/. */
function packageRoot(from: string): string {
  return existsSync(path.join(from, "package.json")) ? from : packageRoot(path.dirname(from));
}

export const root = packageRoot(path.dirname(fileURLToPath(import.meta.url)));
export const mainScript = path.join(root, "dist/kvserver/main.js");
/** Entry point of the `mprpc-raft` CLI. */
export const mprpcScript = path.join(root, "dist/cli/main.js");

/**
 * Returns Node.js flags that run `code` before a node starts, to patch `ClusterNode`, `Raft` or `SkipList`. The hook
 * exists only in the test bundle built by `nodeBundle.ts`.
 */
export function createPatchFlags(code: string): readonly string[] {
  const module = `globalThis.changeProgram = ({ ClusterNode, Raft, SkipList }) => { ${code} };`;
  return ["--import", `data:text/javascript,${encodeURIComponent(module)}`];
}

export function createTemporaryDirectory(): Promise<string> {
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

/** `cpp`: the C++ node built from `test/system/interop/cpp/`; `js`: this implementation. */
export type Kind = "cpp" | "js";

export interface ProcessClusterOptions {
  /** Default: 127.0.0.1, or the fixed listen address of the C++ implementation in a mixed cluster. */
  readonly host?: string;
  /** Puts each node in its own network namespace, so that tests can partition the network. */
  readonly network?: NamespaceNetwork;
  /** Serves the admin UI of each node at `adminUrl(id)`. */
  readonly admin?: boolean;
  /** Issues certificates for the nodes and for the client "me": see `certs`. */
  readonly tls?: boolean;
  /** Command-line arguments for every JS node. */
  readonly args?: readonly string[];
  readonly cpp?: CppNodeOptions;
}

const maxOutputChars = 20_000;

/** The multi-process harness: real node processes, with their data in a temporary directory. */
export class ProcessCluster {
  readonly dir: string;
  readonly dataDir: string;
  readonly nodesFile: string;
  readonly nodes: readonly Address[];
  /** The implementation that `start` runs for each node. */
  readonly kinds: Kind[];
  /** The latest process of each node, until the test stops it. */
  readonly processes = new Map<number, NodeProcess>();
  /** Processes that exited without a call to `stop`. */
  readonly exits: NodeProcess[] = [];
  readonly paused = new Set<number>();
  /** Counters for soak test summaries. */
  readonly counts = { starts: 0, stops: 0, pauses: 0, failovers: 0 };
  /** Per-node config files that override `nodesFile`. */
  readonly configFiles: string[] = [];
  /** Per-node default for the `shell` argument of `start`. */
  readonly shells: string[] = [];
  /** Flags for Node.js, such as `--cpu-prof`. */
  nodeFlags: readonly string[] = [];
  /** The ID that the next joining node will get. */
  nextId: number;
  /** Called for each process in `exits`. */
  onExit: (node: NodeProcess) => void = () => {};
  readonly #options: ProcessClusterOptions;
  readonly #clerks: Clerk[] = [];
  readonly #cleanups: (() => unknown)[] = [];
  #adminPorts: readonly number[] = [];
  #client: Clerk | undefined;
  #leaderTerm: number | undefined;

  private constructor(
    dir: string,
    nodes: Address[],
    kinds: Kind[],
    options: ProcessClusterOptions,
  ) {
    this.dir = dir;
    this.dataDir = path.join(dir, "data");
    this.nodesFile = path.join(dir, "nodes.conf");
    this.nodes = nodes;
    this.kinds = kinds;
    this.nextId = nodes.length;
    this.#options = options;
  }

  /**
   * Writes the config file, and starts no node.
   * @param size the number of JS nodes, or the kind of each node.
   * @param settings lines of the config file, such as `snapshotLogBytes=65536`.
   */
  static async create(
    size: number | readonly Kind[],
    settings: readonly string[] = [],
    options: ProcessClusterOptions = {},
  ): Promise<ProcessCluster> {
    const kinds = typeof size === "number" ? Array<Kind>(size).fill("js") : [...size];
    const { network, host = kinds.includes("cpp") ? cppHost : "127.0.0.1" } = options;
    const ports = await freePorts(kinds.length);
    const nodes = ports.map((port, id) => network?.getAddress(id) ?? { host, port });
    const cluster = new ProcessCluster(await createTemporaryDirectory(), nodes, kinds, options);
    await writeFile(cluster.nodesFile, formatConfigFile(nodes) + [...settings, ""].join("\n"));
    if (network) cluster.defer(() => network.close());
    if (options.admin) cluster.#adminPorts = await freePorts(nodes.length);
    if (options.tls) {
      await cluster.runCert("init");
      await cluster.issueCertificates();
    }
    return cluster;
  }

  get ports(): number[] {
    return this.nodes.map(({ port }) => port);
  }

  nodeDir(id: number): string {
    return path.join(this.dataDir, `node${id}`);
  }

  adminUrl(id: number): string {
    return `http://127.0.0.1:${this.#adminPorts[id]}/`;
  }

  /** Returns the certificate directory for an identity such as "node0" or "me", or the CA directory by default. */
  certs(name = ""): string {
    return path.join(this.dir, "certs", name);
  }

  /** Runs a subcommand of `mprpc-raft cert` on `certs()`. */
  async runCert(subcommand: string, ...args: readonly string[]): Promise<void> {
    const { code, err } = await runInTerminal(cert, [subcommand, this.certs(), ...args]);
    if (code !== 0 || err !== "") throw new Error(`cert ${subcommand} exited with ${code}: ${err}`);
  }

  async issueCertificates(): Promise<void> {
    await this.runCert("node", "-f", this.nodesFile);
    await this.runCert("client", "me");
  }

  /** Creates a Clerk that is closed with the cluster. */
  clerk(settings: ClerkSettings = {}, nodes = this.nodes): Clerk {
    const tls = this.#options.tls ? { tls: this.certs("me") } : { allowPlaintext: true };
    const clerk = new Clerk(nodes, { timeoutMs: waitTimeoutMs, ...tls, ...settings });
    this.#clerks.push(clerk);
    return clerk;
  }

  /** A shared Clerk, also used by `leader` and `status`. */
  get client(): Clerk {
    return (this.#client ??= this.clerk());
  }

  /** @param shell a command that bash runs first, such as `ulimit -f 64`. */
  start(id: number, extra: readonly string[] = [], shell = this.shells[id]): NodeProcess {
    const { admin, tls, cpp = fastStartup, args: common = [] } = this.#options;
    const file = this.configFiles[id] ?? this.nodesFile;
    if (this.kinds[id] === "cpp") return this.#register(new CppNode(file, id, cpp));
    const args = ["-f", file, "-i", `${id}`, "--data-dir", this.dataDir, ...common];
    if (admin) args.push("--set", `adminPort=${this.#adminPorts[id]}`);
    if (tls) args.push("--certs", this.certs(`node${id}`));
    return this.#spawn(id, [...args, ...extra], shell);
  }

  startAll(): void {
    for (const id of this.nodes.keys()) this.start(id);
  }

  /** Starts a node that joins the cluster, in its own directory. `id` is the ID that it will get. */
  async join(id: number, extra: readonly string[] = [], seeds = this.nodes): Promise<NodeProcess> {
    this.nextId = Math.max(this.nextId, id + 1);
    const dataDir = path.join(this.dir, `joined${id}`);
    const join = seeds.map(({ host, port }) => `${host}:${port}`).join(",");
    // Nodes on one machine can't share the default port. A restarted node reuses its stored port.
    const isRestart = existsSync(path.join(dataDir, `node${id}`)) || extra.includes("--data-dir");
    const listen = isRestart ? [] : ["--listen", `127.0.0.1:${(await freePorts(1))[0]}`];
    return this.#spawn(id, ["--join", join, "--data-dir", dataDir, ...listen, ...extra]);
  }

  /** Sends `signal`, and waits until the process has exited. */
  async stop(id: number, signal: NodeJS.Signals = "SIGKILL"): Promise<void> {
    const node = this.processes.get(id);
    if (node === undefined) return;
    this.processes.delete(id);
    this.paused.delete(id);
    this.counts.stops++;
    node.child.kill(signal);
    if (signal === "SIGKILL") node.child.kill("SIGCONT");
    await node.exited;
    this.#options.network?.detach(id);
  }

  stopAll(signal?: NodeJS.Signals): Promise<unknown> {
    return Promise.all([...this.processes.keys()].map((id) => this.stop(id, signal)));
  }

  async restart(id: number, signal?: NodeJS.Signals): Promise<NodeProcess> {
    await this.stop(id, signal);
    return this.start(id);
  }

  /** Kills a node and deletes its data directory. */
  async wipe(id: number): Promise<void> {
    await this.stop(id);
    await rm(this.nodeDir(id), { recursive: true });
  }

  pause(id: number): void {
    this.counts.pauses++;
    this.paused.add(id);
    this.processes.get(id)?.child.kill("SIGSTOP");
  }

  resume(id: number): void {
    this.paused.delete(id);
    this.processes.get(id)?.child.kill("SIGCONT");
  }

  cppNode(id: number): CppNode {
    return this.processes.get(id) as CppNode;
  }

  /** Waits until the current process of a node has logged `text`. */
  async logs(id: number, text: string): Promise<void> {
    await eventually(`node ${id} logs "${text}"`, async () =>
      this.processes.get(id)!.output.includes(text),
    );
  }

  /** Null if the node does not respond in time. */
  async status(id: number): Promise<ServerStatus | null> {
    const [node] = await this.client.status({ node: id, timeoutMs: 500 });
    return node?.status ?? null;
  }

  /** Waits until the leader of the highest term is an initial node that satisfies `accept`. */
  leader(accept: (id: number) => boolean = () => true): Promise<number> {
    return eventually("a leader", async () => {
      const running = [...this.processes.values()].filter(
        (node) => !this.paused.has(node.id) && !this.exits.includes(node),
      );
      const terms = await Promise.all(running.map((node) => this.#termAsLeader(node)));
      const term = Math.max(0, ...terms);
      const leader = running[terms.indexOf(term)];
      if (leader === undefined || !accept(leader.id)) return false;
      if (term !== (this.#leaderTerm ?? term)) this.counts.failovers++;
      this.#leaderTerm = term;
      return leader.id;
    });
  }

  /** Waits for a leader, and returns the ID of a follower among the initial nodes. */
  async follower(): Promise<number> {
    return ((await this.leader()) + 1) % this.nodes.length;
  }

  /** Describes each process in `exits`, except for C++ leaders that exited after a put timed out. */
  get unexpectedExits(): string[] {
    return this.exits
      .filter((node) => !(node instanceof CppNode && node.timedOut))
      .map(({ id, output, errors }) => `node ${id} exited: ${output.slice(-2_000)}${errors}`);
  }

  /** Runs `cleanup` in `close`, after the nodes have exited and before their files are deleted. */
  defer(cleanup: () => unknown): void {
    this.#cleanups.push(cleanup);
  }

  async close(): Promise<void> {
    await Promise.all(this.#clerks.map((clerk) => clerk.close()));
    await this.stopAll();
    for (const cleanup of this.#cleanups.splice(0).toReversed()) await cleanup();
    await rm(this.dir, { recursive: true, force: true });
  }

  /** Returns the node's term if it considers itself the leader, otherwise -1. */
  async #termAsLeader(node: NodeProcess): Promise<number> {
    if (node instanceof CppNode) return node.role === "leader" ? node.term : -1;
    const status = node.id < this.nodes.length ? await this.status(node.id) : null;
    return status?.role === "leader" ? status.term : -1;
  }

  #spawn(id: number, args: readonly string[], shell = ""): NodeProcess {
    const bundle = process.env["NODE_BUNDLE"];
    const node = [
      process.execPath,
      ...this.nodeFlags,
      bundle ?? mainScript,
      ...args,
      "--log-level",
      "info",
    ];
    const shelled = shell === "" ? node : ["bash", "-c", `${shell}; exec "$@"`, "bash", ...node];
    const [command, ...rest] = [...(this.#options.network?.wrapper ?? []), ...shelled];
    // The admin UI defaults to the node's port plus 1000, which may collide with another node.
    const env = { ...process.env, KV_ADMIN_PORT: "0" };
    const child = spawn(command!, rest, { env, stdio: ["ignore", "pipe", "pipe"] });
    const exited: NodeProcess["exited"] = new Promise((resolve) =>
      child.once("close", (code, signal) => resolve({ code, signal })),
    );
    const started: NodeProcess = { id, child, exited, output: "", errors: "" };
    const append = (field: "output" | "errors") => (chunk: Buffer) => {
      started[field] = (started[field] + chunk.toString()).slice(-maxOutputChars);
    };
    child.stdout.on("data", append("output"));
    child.stderr.on("data", append("output")).on("data", append("errors"));
    this.#register(started);
    this.#options.network?.attach(id, child.pid!);
    return started;
  }

  #register(node: NodeProcess): NodeProcess {
    this.counts.starts++;
    this.processes.set(node.id, node);
    void node.exited.then(() => {
      if (this.processes.get(node.id) !== node) return;
      this.exits.push(node);
      return this.onExit(node);
    });
    return node;
  }
}
