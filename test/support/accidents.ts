/** Real clusters in trouble: what somebody may find who is woken at night. */
import { spawn } from "node:child_process";
import { mkdir, statfs, writeFile } from "node:fs/promises";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { Authority } from "../../cli/cert/authority.js";
import { writeIdentity } from "../../cli/cert/identityFolder.js";
import { command as cert } from "../../cli/cert.js";
import { Clerk } from "../../clerk/index.js";
import { MprpcConfig } from "../../config/index.js";
import { freePorts } from "./freePorts.js";
import { FailingDisk } from "../process/failingDisk.js";
import { callPauseMs, patienceMs } from "./eventually.js";
import { leaderOf, mprpcScript, ProcessCluster } from "./processCluster.js";
import { runInTerminal } from "./terminal.js";
import { Tmpfs } from "./tmpfs.js";

const MiB = 1024 * 1024;
const settings = [`segmentBytes=${8 * MiB}`, `diskReserveBytes=${64 * MiB}`];
const smallDiskKiB = 256 * 1024;
/** Less than the reserve. */
const leftBytes = 20 * MiB;
const slowSyncMs = 150;

interface Accident {
  readonly size: number;
  /** Runs before the nodes start. Resolves to the reason when the accident can't be staged here. */
  readonly prepare?: (cluster: DoomedCluster) => Promise<string | null>;
  readonly strike: (cluster: DoomedCluster, leader: number, follower: number) => Promise<unknown>;
}

const accidents = {
  none: { size: 3, strike: async () => {} },
  fullDisk: {
    size: 3,
    async prepare(cluster) {
      for (const id of cluster.ids) {
        await mkdir(cluster.folderOf(id), { recursive: true });
        const disk = await Tmpfs.mount(cluster.folderOf(id), smallDiskKiB);
        if (typeof disk === "string") return disk;
        cluster.cleanups.push(() => disk.unmount());
      }
      return null;
    },
    async strike(cluster, _leader, follower) {
      const { bavail, bsize } = await statfs(cluster.folderOf(follower));
      const ballast = path.join(cluster.folderOf(follower), "ballast");
      await writeFile(ballast, Buffer.alloc(bavail * bsize - leftBytes));
    },
  },
  slowDisk: {
    size: 3,
    async prepare(cluster) {
      for (const id of cluster.ids) {
        const disk = await FailingDisk.make(cluster.nodes.dir, id);
        if (typeof disk === "string") return disk;
        cluster.disks.push(disk);
      }
      return null;
    },
    strike: ({ disks }, leader) => disks[leader]!.slow("fdatasync", slowSyncMs, ".log"),
  },
  expiredCertificate: {
    size: 3,
    async prepare(cluster) {
      const certs = path.join(cluster.nodes.dir, "certs");
      await runInTerminal(cert, ["init", certs]);
      await runInTerminal(cert, ["node", certs, "-f", cluster.nodes.nodesFile]);
      await runInTerminal(cert, ["client", certs, "operator"]);
      cluster.certs = certs;
      return null;
    },
    async strike({ certs, nodes, start }, _leader, follower) {
      const authority = await Authority.load(certs!);
      const { nodeId } = MprpcConfig.loadFile(nodes.nodesFile).nodes[follower]!;
      const expired = await authority.issueNode(nodeId!, { days: -0.5 });
      await nodes.stop(follower, "SIGTERM");
      await writeIdentity(path.join(certs!, `node${follower}`), authority.ca, expired);
      start(follower);
    },
  },
  flood: {
    size: 3,
    async strike({ nodes, cleanups }) {
      const calls = ["--count", "100000000", "--concurrency", "2000", "--value-bytes", "1000"];
      const args = [mprpcScript, "bench", "-f", nodes.nodesFile, ...calls];
      const client = spawn(process.execPath, args, { stdio: "ignore" });
      cleanups.push(async () => void client.kill("SIGKILL"));
    },
  },
  nodesGone: {
    size: 5,
    strike: ({ nodes }, _leader, follower) =>
      Promise.all([follower, (follower + 1) % 5].map((id) => nodes.stop(id, "SIGKILL"))),
  },
} satisfies Record<string, Accident>;

export type AccidentName = keyof typeof accidents;

/** A cluster with admin pages that works until `strike`. */
export class DoomedCluster {
  readonly nodes: ProcessCluster;
  readonly disks: FailingDisk[] = [];
  readonly cleanups: (() => Promise<void>)[] = [];
  certs: string | null = null;
  readonly #accident: Accident;
  readonly #adminPorts: readonly number[];
  #clerk: Clerk | null = null;
  #isOver = false;

  private constructor(accident: Accident, nodes: ProcessCluster, adminPorts: readonly number[]) {
    this.nodes = nodes;
    this.#accident = accident;
    this.#adminPorts = adminPorts;
  }

  /** Starts a cluster, or resolves to the reason why this accident can't be staged here. */
  static async start(name: AccidentName): Promise<DoomedCluster | string> {
    const accident: Accident = accidents[name];
    const nodes = await ProcessCluster.create(accident.size, settings);
    const cluster = new DoomedCluster(accident, nodes, await freePorts(accident.size));
    const problem = (await accident.prepare?.(cluster)) ?? null;
    if (problem === null) {
      cluster.ids.forEach(cluster.start);
      void cluster.#work();
      return cluster;
    }
    await cluster.destroy();
    return problem;
  }

  get ids(): number[] {
    return this.nodes.nodes.map((_, id) => id);
  }

  get clerk(): Clerk {
    const tls = this.certs === null ? {} : { tls: path.join(this.certs, "operator") };
    return (this.#clerk ??= new Clerk(this.nodes.nodes, { timeoutMs: patienceMs, ...tls }));
  }

  readonly start = (id: number): void => {
    const args = ["--set", `adminPort=${this.#adminPorts[id]}`];
    if (this.certs !== null) args.push("--certs", path.join(this.certs, `node${id}`));
    this.nodes.start(id, args, this.disks[id]?.shell);
  };

  folderOf(id: number): string {
    return path.join(this.nodes.dataDir, `node${id}`);
  }

  /** The address of a node's admin page. */
  pageOf(id: number): string {
    return `http://127.0.0.1:${this.#adminPorts[id]}/`;
  }

  /** Lets the accident happen. Resolves to the id of the leader, which still works. */
  async strike(): Promise<number> {
    const leader = await leaderOf(this.clerk);
    await this.#accident.strike(this, leader, (leader + 1) % this.#accident.size);
    return leader;
  }

  /** An idle cluster would not notice that its disk is slow. */
  async #work(): Promise<void> {
    for (let order = 100_000; !this.#isOver; order++) {
      const value = JSON.stringify({ customer: order % 700, total: 5 * order });
      const calls = [this.clerk.put(`orders/${order}`, value), this.clerk.get("config/currency")];
      await Promise.allSettled(calls);
      await sleep(callPauseMs);
    }
  }

  async destroy(): Promise<void> {
    this.#isOver = true;
    await this.#clerk?.close();
    await this.nodes.stopAll("SIGKILL");
    for (const clean of this.cleanups) await clean();
    await this.nodes.destroy();
  }
}
