import { writeFile } from "node:fs/promises";
import path from "node:path";
import { Clerk } from "../../clerk/index.js";
import { freePorts } from "../support/freePorts.js";
import { eventually } from "../support/eventually.js";
import { ProcessCluster, temporaryFolder, type Address } from "../support/processCluster.js";
import { Wiretap } from "./wiretap.js";
import { cppHost, CppNode, readySoon, type CppEnd, type CppNodeOptions } from "./cppProcesses.js";

/** `cpp`: a C++ node; `js`: a node of this project. */
export type Kind = "cpp" | "js";

/** How long C++ nodes take to start in these tests, for the JS nodes that wait for them. */
const startOptions = ["cppStartMs=400", "cppStartMsPerNode=50"];

/** Why a C++ leader ends itself, whatever other nodes send: see `docs/reference/interop.md`. */
const lateRule = "a put was not committed within 500 ms";

/** A cluster of real processes: C++ nodes and JS nodes. */
export class MixedProcessCluster extends ProcessCluster {
  readonly kinds: readonly Kind[];
  readonly clerk: Clerk;
  /** What the test did, and how often the leader changed. */
  readonly counts = { failovers: 0, restarts: 0, kills: 0, freezes: 0 };
  /** C++ leaders that ended themselves because of a late put. */
  lateEnds = 0;
  readonly #cppOptions: CppNodeOptions;
  readonly #cppNodes = new Map<number, CppNode>();
  readonly #frozen = new Set<number>();
  readonly #badEnds: string[] = [];
  #lastLeader = "";
  #tap: Wiretap | null = null;

  private constructor(
    dir: string,
    nodes: readonly Address[],
    kinds: readonly Kind[],
    cppOptions: CppNodeOptions,
  ) {
    super(dir, nodes);
    this.kinds = kinds;
    this.#cppOptions = cppOptions;
    this.clerk = new Clerk(nodes);
  }

  /** @param options lines of the node list, with the start times of C++ nodes. */
  static async of(
    kinds: readonly Kind[],
    options: readonly string[] = startOptions,
    cppOptions: CppNodeOptions = readySoon,
  ): Promise<MixedProcessCluster> {
    const nodes = (await freePorts(kinds.length)).map((port) => ({ host: cppHost, port }));
    const cluster = new MixedProcessCluster(await temporaryFolder(), nodes, kinds, cppOptions);
    await cluster.writeFiles(["commandCodec=boost", ...options]);
    return cluster;
  }

  /** From now on all messages between nodes pass a wiretap; those of clerks do not. */
  async tapAll(options: readonly string[] = startOptions): Promise<Wiretap> {
    const tap = await Wiretap.before(this.ports);
    this.#tap = tap;
    for (const me of this.kinds.keys()) {
      const lines = this.nodes.flatMap((own, id) => {
        const { host, port } = id === me ? own : tap.nodes[id]!;
        return [`node${id}ip=${host}`, `node${id}port=${port}`];
      });
      const list = [...lines, "commandCodec=boost", ...options, ""].join("\n");
      await writeFile(this.nodesFileOf(me), list);
    }
    return tap;
  }

  override nodesFileOf(id: number): string {
    return this.#tap === null ? this.nodesFile : path.join(this.dir, `nodes-of-${id}.conf`);
  }

  idsOf(kind: Kind): number[] {
    return [...this.kinds.keys()].filter((id) => this.kinds[id] === kind);
  }

  bootAll(): void {
    for (const id of this.kinds.keys()) this.boot(id);
  }

  /** Starts node `id`; a JS node without data assumes a new cluster. */
  boot(id: number): void {
    if (this.kinds[id] === "js") this.start(id, ["--new-cluster"]);
    else {
      const cppNode = new CppNode(this.nodesFileOf(id), id, this.#cppOptions);
      this.#cppNodes.set(id, cppNode);
      void cppNode.exited.then((end) => this.#cppNodeEnded(cppNode, end));
    }
  }

  cppNode(id: number): CppNode {
    return this.#cppNodes.get(id)!;
  }

  /** Ends node `id`; C++ nodes are always killed. */
  async end(id: number, signal: NodeJS.Signals = "SIGKILL"): Promise<void> {
    this.counts.kills++;
    this.#frozen.delete(id);
    if (this.kinds[id] === "js") return this.stop(id, signal);
    const cppNode = this.cppNode(id);
    this.#cppNodes.delete(id);
    await cppNode.kill();
  }

  async restart(id: number, signal: NodeJS.Signals = "SIGKILL"): Promise<void> {
    await this.end(id, signal);
    this.boot(id);
    this.counts.restarts++;
  }

  freeze(id: number): void {
    this.counts.freezes++;
    this.#frozen.add(id);
    this.#childOf(id)?.kill("SIGSTOP");
  }

  thaw(id: number): void {
    this.#frozen.delete(id);
    this.#childOf(id)?.kill("SIGCONT");
  }

  /** C++ nodes that are not running. */
  get missing(): number[] {
    return this.idsOf("cpp").filter((id) => this.#cppNodes.get(id)?.running !== true);
  }

  /** Starts the C++ nodes that are missing; with `enough`, only until so many nodes run. */
  bootMissing(enough = this.kinds.length): void {
    for (const id of this.missing) {
      if (this.kinds.length - this.missing.length >= enough) return;
      this.boot(id);
      this.counts.restarts++;
    }
  }

  /** Without a majority there is no leader under which the missing nodes could come back. */
  keepMajority(): void {
    this.bootMissing(Math.floor(this.kinds.length / 2) + 1);
  }

  /** The running node that leads the newest term. */
  async leader(suits: (id: number) => boolean = () => true): Promise<number> {
    const [id, term] = await eventually("a leader", async () => {
      const leads = await this.#leaders();
      const newest = leads.toSorted((a, b) => b[1] - a[1])[0];
      return newest !== undefined && suits(newest[0]) && newest;
    });
    const leader = `${id} in ${term}`;
    if (this.#lastLeader !== leader && this.#lastLeader !== "") this.counts.failovers++;
    this.#lastLeader = leader;
    return id;
  }

  leads(kind: Kind): (id: number) => boolean {
    return (id) => this.kinds[id] === kind;
  }

  /** Waits until JS node `id` has applied all that the JS leader has committed by now. */
  async caughtUp(id: number): Promise<void> {
    const leader = await this.leader(this.leads("js"));
    const commit = (await this.statusOf(leader))?.CommitIndex ?? Infinity;
    await eventually(`node ${id} has caught up`, async () => {
      const status = await this.statusOf(id);
      return status !== null && status.LastApplied >= commit;
    });
  }

  /** JS nodes that ended, and C++ nodes that ended because of a message. */
  get unwantedEnds(): string[] {
    const jsNodes = [...this.processes.values()]
      .filter(({ child }) => child.exitCode !== null || child.signalCode !== null)
      .map(({ id, output }) => `JS node ${id}: ${output.slice(-2_000)}`);
    return [...this.#badEnds, ...jsNodes];
  }

  /** The newest output of each node, to explain a failure. */
  describe(): string {
    const cppNodes = [...this.#cppNodes.values()].map(
      ({ id, output, end }) => `C++ node ${id}, ${JSON.stringify(end)}:\n${output.slice(-500)}`,
    );
    const jsNodes = [...this.processes.values()].map(
      ({ id, output }) => `JS node ${id}:\n${output.slice(-3_000)}`,
    );
    return [...this.#badEnds, ...cppNodes, ...jsNodes].join("\n");
  }

  async statusOf(id: number) {
    const [answer] = await this.clerk.status({ node: id, timeoutMs: 500 });
    return answer?.status ?? null;
  }

  override async destroy(): Promise<void> {
    await this.clerk.close();
    await this.#tap?.close();
    await Promise.all([...this.#cppNodes.keys()].map((id) => this.end(id)));
    await super.destroy();
  }

  async #leaders(): Promise<[id: number, term: number][]> {
    const found: [number, number][] = [];
    for (const id of this.kinds.keys()) {
      if (this.#frozen.has(id)) continue;
      const cppNode = this.#cppNodes.get(id);
      if (cppNode?.running === true && cppNode.role === "leader") found.push([id, cppNode.term]);
      const status = this.processes.has(id) ? await this.statusOf(id) : null;
      if (status?.Role === "leader") found.push([id, status.Term]);
    }
    return found;
  }

  #childOf(id: number) {
    return this.#cppNodes.get(id)?.child ?? this.processes.get(id)?.child;
  }

  #cppNodeEnded(cppNode: CppNode, end: CppEnd): void {
    // The test ended this process.
    if (this.#cppNodes.get(cppNode.id) !== cppNode) return;
    if (end.rule.startsWith(lateRule)) {
      this.lateEnds++;
      // Keep a majority, which this end and frozen nodes could cost.
      for (const id of this.#frozen) this.thaw(id);
      this.keepMajority();
    } else this.#badEnds.push(`C++ node ${cppNode.id}: ${JSON.stringify(end)}`);
  }
}
