import { randomBytes } from "node:crypto";
import { existsSync } from "node:fs";
import path from "node:path";
import { Clerk, type ClerkNode, type ServerStatus } from "mprpc-raft/clerk";
import { formatAddress } from "../../lib/address.js";
import { ProcessCluster } from "../../test/support/processCluster.js";
import { issueCertificates, openAll } from "./certificates.js";
import { eventually, maxRestartMs, restartPollMs } from "./processes.js";
import type { Caller, Counters, Processes, Target } from "./target.js";

/** Status request timeout, normally reached only by a paused node. */
const statusTimeoutMs = 1_000;

/** An mprpc-raft cluster and its Clerk. */
export class MprpcCluster implements Target {
  readonly name: string;
  readonly #size: number;
  readonly #options: readonly string[];
  readonly #tls: boolean;
  #cluster: ProcessCluster | null = null;
  #clerk: Clerk | null = null;
  #killed: readonly number[] = [];
  /** The commit index at the time the nodes were killed. */
  #committed = 0;

  /** @param options extra lines for the config file. */
  constructor(size: number, options: readonly string[] = [], tls = false) {
    this.name = tls ? "mprpc-raft-tls" : "mprpc-raft";
    this.#size = size;
    this.#options = options;
    this.#tls = tls;
  }

  async start(): Promise<void> {
    const ids = Array.from({ length: this.#size }, () => randomBytes(16).toString("hex"));
    const lines = this.#tls ? ids.map((nodeId, id) => `node${id}id=${nodeId}`) : [];
    this.#cluster = await ProcessCluster.create(this.#size, [...this.#options, ...lines]);
    if (this.#tls)
      await issueCertificates(this.#certs, this.#size, (ca, id) => ca.issueNode(ids[id]!));
    for (let id = 0; id < this.#size; id++) this.#startNode(id);
    this.#clerk = this.#createClerk(this.#cluster.nodes);
    await this.#clerk.put("warm", "up");
  }

  async connect(connections: number): Promise<Caller[]> {
    const node = await this.leaderNode();
    return openAll(connections, this.#tls, async () => {
      const clerk = this.#createClerk([node]);
      await clerk.put("warm", "up");
      return clerk;
    });
  }

  /** `host:port`. */
  async leaderAddress(): Promise<string> {
    const { host, port } = await this.leaderNode();
    return formatAddress(host, port);
  }

  protected get nodes(): readonly ClerkNode[] {
    return this.#cluster!.nodes;
  }

  protected async leaderNode(): Promise<ClerkNode> {
    const nodes = await this.#clerk!.status();
    const leader = nodes.findIndex(({ status }) => status?.Role === "leader");
    const node = this.#cluster!.nodes[leader];
    if (node === undefined) throw new Error("the cluster has no leader");
    return node;
  }

  async processes(): Promise<Processes> {
    const nodes = await this.#clerk!.status({ timeoutMs: statusTimeoutMs });
    const ids = nodes.map(({ id }) => id);
    const leader = nodes.findIndex(({ status }) => status?.Role === "leader");
    const pid = (id: number): number => this.getPid(id);
    return { leader: pid(leader), followers: ids.filter((id) => id !== leader).map(pid) };
  }

  getPid(id: number): number {
    return this.#cluster!.processes.get(id)!.child.pid!;
  }

  async counters(): Promise<Counters | null> {
    const leader = await this.leaderStatus();
    return leader === null ? null : { entries: leader.LastLogIndex, syncs: leader.LogSyncs };
  }

  /** Null while no leader is known. */
  async leaderStatus(): Promise<ServerStatus | null> {
    const nodes = await this.#clerk!.status({ timeoutMs: statusTimeoutMs });
    return nodes.find(({ status }) => status?.Role === "leader")?.status ?? null;
  }

  async kill(which: "one" | "all"): Promise<void> {
    const nodes = await this.#clerk!.status();
    const leader = nodes.find(({ status }) => status?.Role === "leader");
    this.#committed = leader?.status?.CommitIndex ?? 0;
    const ids = nodes.map(({ id }) => id);
    this.#killed = which === "all" ? ids : ids.filter((id) => id !== leader?.id).slice(0, 1);
    await Promise.all(this.#killed.map((id) => this.#cluster!.stop(id, "SIGKILL")));
  }

  /** Kills a follower and deletes its data directory. */
  async wipeFollower(): Promise<void> {
    await this.kill("one");
    await this.#cluster!.wipe(this.#killed[0]!);
  }

  async revive(): Promise<void> {
    for (const id of this.#killed)
      this.#startNode(id, existsSync(this.#cluster!.nodeDir(id)) ? [] : ["--rebuild"]);
    await Promise.all(
      this.#killed.map((id) => eventually(() => this.#caughtUp(id), maxRestartMs, restartPollMs)),
    );
    await this.#clerk!.get("any");
    this.#killed = [];
  }

  get #certs(): string {
    return path.join(this.#cluster!.dir, "certs");
  }

  #startNode(id: number, args: readonly string[] = []): void {
    const certs = this.#tls ? ["--certs", path.join(this.#certs, `node${id}`)] : [];
    this.#cluster!.start(id, [...certs, ...args]);
  }

  #createClerk(nodes: readonly ClerkNode[]): Clerk {
    return new Clerk(nodes, this.#tls ? { tls: path.join(this.#certs, "client") } : {});
  }

  async #caughtUp(node: number): Promise<void> {
    const [one] = await this.#clerk!.status({ node, timeoutMs: 1_000 });
    if ((one?.status?.LastApplied ?? 0) < this.#committed)
      throw new Error("node has not caught up");
  }

  async stop(): Promise<void> {
    await this.#clerk?.close();
    await this.#cluster?.close();
  }
}
