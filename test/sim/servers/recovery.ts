import type { Prng } from "../../support/prng.js";
import { newestProgram } from "./serverTuning.js";
import type { SimClient } from "./simClient.js";
import type { ServerWorld, SimServer } from "./simServer.js";

/** A cluster must serve again within this time after the faults. */
export const maxRecoveryMs = 30_000;

export interface RunningCluster {
  readonly world: ServerWorld;
  /** All that have ever started. */
  readonly servers: readonly SimServer[];
  readonly clients: readonly SimClient[];
  /** Whether each client knows where one of these members is. */
  readonly clientsFind: (ids: readonly number[]) => boolean;
  readonly prng: Prng;
  /** Resolves to whether `isDone` became true by `deadline`. */
  readonly runUntil: (deadline: number, isDone: () => boolean) => Promise<boolean>;
}

/** Checks that a cluster recovers when the faults have ended. */
export class Recovery {
  readonly #cluster: RunningCluster;
  readonly #world: ServerWorld;

  constructor(cluster: RunningCluster) {
    this.#cluster = cluster;
    this.#world = cluster.world;
  }

  /** All changes of the members are completed, and the nodes that were removed end. */
  async membersMustSettle(areComplete: () => boolean): Promise<void> {
    const isSettled = (): boolean => areComplete() && this.#allIsCommitted;
    if (!(await this.#cluster.runUntil(this.#world.clock.now + maxRecoveryMs, isSettled)))
      throw new Error(`the members don't settle: ${this.#describe()}`);
    const members = new Set(this.#world.members());
    for (const server of this.#cluster.servers) if (!members.has(server)) server.retire();
  }

  /**
   * Checks liveness: a majority must serve while a minority is down. When the minority is back, all
   * servers must serve and vote.
   */
  async mustServeAgain(): Promise<void> {
    const lost = this.#drawLost();
    for (const server of lost) server.holdDown();
    await this.#mustServe(this.#world.members().filter((server) => !lost.has(server)));
    for (const server of lost) server.letUp();
    await this.#mustServe(this.#world.members(), (server) => !server.isJoining);
  }

  /** Without clients that renew their leases, all keys with a time to live disappear. */
  async leasesMustEnd(): Promise<void> {
    // An operation that is under way may still create a lease.
    const areQuiet = (): boolean => this.#cluster.clients.every((client) => !client.isWaiting);
    await this.#cluster.runUntil(this.#world.clock.now + maxRecoveryMs, areQuiet);
    for (const client of this.#cluster.clients) void client.endLease();
    const haveEnded = (): boolean => this.#world.members().every(({ leases }) => leases === 0);
    if (await this.#cluster.runUntil(this.#world.clock.now + maxRecoveryMs, haveEnded)) return;
    const left = this.#world.members().map(({ id, leases }) => `node ${id} has ${leases}`);
    throw new Error(`leases don't end: ${left.join(", ")}`);
  }

  #drawLost(): ReadonlySet<SimServer> {
    if (!this.#cluster.prng.chance(this.#world.tuning.minorityLostChance)) return new Set();
    const { members } = this.#world.invariants.members.committed;
    const voters = members
      .filter(({ role }) => role === "voter")
      .map(({ id }) => this.#world.server(id)!);
    const nodes = voters.length;
    const first = this.#cluster.prng.int(0, nodes - 1);
    // A joining server counts as failed until all others have answered it.
    const joining = voters.filter(({ isJoining }) => isJoining).length;
    const count = this.#cluster.prng.int(0, Math.max(0, Math.floor((nodes - 1) / 2) - joining));
    const lost = Array.from({ length: count }, (_, at) => voters[(first + at) % nodes]!);
    // A client that has followed the members may know only those that it has needed.
    const left = members
      .map(({ id }) => id)
      .filter((id) => !lost.some((server) => server.id === id));
    return new Set(this.#cluster.clientsFind(left) ? lost : []);
  }

  /**
   * Waits until each client is served, and all `servers` have applied everything and are `isWell`. A client
   * that was idle may have a dead connection to a node that had an old program, and learns of it here.
   */
  async #mustServe(
    servers: readonly SimServer[],
    isWell: (server: SimServer) => boolean = () => true,
  ): Promise<void> {
    const unserved = new Set(this.#cluster.clients);
    const ask = (client: SimClient): void => {
      client.probe().then(
        (answered) => (answered ? unserved.delete(client) : ask(client)),
        (error: unknown) => this.#world.failed(error as Error),
      );
    };
    for (const client of this.#cluster.clients) ask(client);
    // The version rises only while all servers run.
    const isComplete = servers.length === this.#world.members().length;
    const version =
      this.#world.tuning.kv.commandCodec === "boost" || !isComplete ? 1 : newestProgram;
    const isCurrent = (server: SimServer): boolean =>
      server.lastApplied === this.#world.invariants.commitIndex &&
      server.clusterVersion >= version &&
      isWell(server);
    const isDone = (): boolean => unserved.size === 0 && servers.every(isCurrent);
    if (await this.#cluster.runUntil(this.#world.clock.now + maxRecoveryMs, isDone)) {
      for (const server of servers) server.compareState();
      return;
    }
    throw new Error(`no recovery: ${unserved.size} clients wait, ${this.#describe()}`);
  }

  #describe(): string {
    const nodes = this.#cluster.servers.map(
      ({ id, core, lastApplied, isJoining, clusterVersion }) =>
        `${id} ${core?.role} of ${core?.term}, version ${clusterVersion}${isJoining ? ", joining," : ""} applied ${lastApplied}`,
    );
    const { commitIndex, members } = this.#world.invariants;
    return `committed ${commitIndex}, members ${JSON.stringify(members.committed)}; ${nodes.join("; ")}`;
  }

  /** Whether no log can still bring an entry that is not committed yet. */
  get #allIsCommitted(): boolean {
    const cores = this.#cluster.servers.flatMap(({ core }) => core ?? []);
    const term = Math.max(...cores.map((core) => core.term));
    const leader = cores.find((core) => core.role === "leader" && core.term === term);
    return leader?.log.lastIndex === this.#world.invariants.commitIndex;
  }
}
