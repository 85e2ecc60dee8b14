import { clerkDefaults } from "../../../clerk/options.js";
import { rpcDefaults } from "../../../rpc/options.js";
import { maxRecoveryMs, type RunningCluster } from "./recovery.js";
import type { SteadyTuning } from "./serverTuning.js";
import type { SimServer } from "./simServer.js";

/**
 * An operation must succeed within this time under steady load, plus the time that the links need.
 */
const maxSteadyMs = 2_000;
/** No segment is delayed for longer. */
const maxDelayMs = 1_500;
/** So many of the largest requests may be on a link before an operation. */
const maxLargestRequests = 6;

/** Checks a cluster without faults, whose links can carry the load. */
export class SteadyLoad {
  readonly #cluster: RunningCluster;
  /** The longest delay, with the largest requests on the links. */
  readonly #maxLagMs: number;

  /** @param slowestLink bytes a ms. */
  constructor(cluster: RunningCluster, slowestLink: number) {
    this.#cluster = cluster;
    this.#maxLagMs = maxSteadyMs + (maxLargestRequests * rpcDefaults.maxRequestBytes) / slowestLink;
  }

  /** Nothing may fail under this load. */
  async check({ ms, followerDownMs }: SteadyTuning): Promise<void> {
    const { clients, servers, prng, runUntil } = this.#cluster;
    const { clock, trace } = this.#cluster.world;
    // Until then, a connection may wait for a segment that was delayed while there were faults.
    await runUntil(clock.now + maxDelayMs, () => false);
    const isQuiet = (): boolean => clients.every((client) => !client.isWaiting);
    const isSettled = (): boolean => isQuiet() && this.#settledLeader() !== undefined;
    if (!(await runUntil(clock.now + maxRecoveryMs, isSettled)))
      throw new Error("no leader that all follow");
    const leader = this.#settledLeader()!;
    const { term } = leader.core!;
    trace.add(clock.now, "steady", leader.id, term);
    const runOn = (forMs: number, isDone = (): boolean => false): Promise<boolean> =>
      runUntil(clock.now + forMs, () => {
        this.#mustStillLead(leader, term);
        return isDone();
      });

    // A read that any node may serve can go to the one that has just stopped, and then to another.
    const silenceMs = followerDownMs > 0 ? clerkDefaults.attemptTimeoutMs : 0;
    for (const client of clients) {
      client.mustAnswerWithin(this.#maxLagMs + silenceMs);
      client.start();
    }
    const end = clock.now + ms;
    if (followerDownMs > 0) {
      const follower = prng.pick(servers.filter((server) => server !== leader));
      follower.holdDown();
      await runOn(followerDownMs);
      follower.letUp();
      await this.#mustCatchUp(follower, runOn);
    }
    await runOn(end - clock.now);
    for (const client of clients) client.stop();
    if (!(await runOn(this.#maxLagMs + silenceMs, isQuiet)))
      throw new Error("a client still waits");
  }

  async #mustCatchUp(
    follower: SimServer,
    runOn: (forMs: number, isDone?: () => boolean) => Promise<boolean>,
  ): Promise<void> {
    const maxLagMs = this.#maxLagMs;
    await runOn(maxLagMs);
    const committed = this.#cluster.world.invariants.commitIndex;
    const hasLog = (): boolean => (follower.core?.log.commitIndex ?? 0) >= committed;
    const hasApplied = (): boolean => follower.lastApplied >= committed;
    // To restore a snapshot takes real turns of the event loop, in which any virtual time may pass.
    if ((await runOn(maxLagMs, hasLog)) && (await runOn(maxRecoveryMs, hasApplied))) return;
    throw new Error(
      `node ${follower.id} is back since ${Math.round(2 * maxLagMs)} ms and has applied ` +
        `${follower.lastApplied}; ${committed} was committed half of that time ago`,
    );
  }

  #mustStillLead(leader: SimServer, term: number): void {
    const other = this.#cluster.servers.find(({ core }) => core !== null && core.term !== term);
    if (other === undefined) return;
    const now = `node ${other.id} is ${other.core?.role} of term ${other.core?.term}`;
    throw new Error(`leader ${leader.id} of term ${term} gave way under steady load: ${now}`);
  }

  #settledLeader(): SimServer | undefined {
    const leader = this.#cluster.servers.find(({ core }) => core?.role === "leader");
    const term = leader?.core?.term;
    return this.#cluster.servers.every(({ core }) => core?.term === term) ? leader : undefined;
  }
}
