import { nativeVersion } from "../../../raft/core/index.js";
import { raftDefaults } from "../../../raft/options.js";
import type { Prng } from "../../support/prng.js";
import type { SimCluster } from "../simCluster.js";
import { latestVersion, type ServerTuning } from "./serverTuning.js";
import type { SimServer } from "./simServer.js";

const maxStepMs = 1_000;
const rollbackChance = 0.25;
/** Probability that the operator calls RaiseVersion at a step, once every node has been upgraded. */
const raiseChance = 0.1;
/** Probability that a server crashes when it first has the entry that raises the version, and the delay of that crash. */
const crashChance = 0.5;
const maxCrashDelayMs = 3;

/** An operator who upgrades a cluster from the previous release, and rolls nodes back until the version is raised. */
export class RollingUpgrade {
  /** `raiseCrashes` counts servers that crashed with the version's entry, before it was committed. */
  readonly counts = { rollbacks: 0, raiseCalls: 0, raiseCrashes: 0 };
  readonly #cluster: SimCluster<SimServer, ServerTuning>;
  readonly #prng: Prng;
  readonly #sawRaise = new Set<SimServer>();
  /** The server that is down for its rollback. */
  #rollingBack: SimServer | null = null;
  #isStopped = false;

  constructor(cluster: SimCluster<SimServer, ServerTuning>, prng: Prng) {
    this.#cluster = cluster;
    this.#prng = prng;
  }

  start(): void {
    this.#after(this.#prng.between(0, maxStepMs), () => {
      this.#step();
      this.start();
    });
  }

  stop(): void {
    this.#isStopped = true;
    this.#restart();
  }

  /** Called after any activity on a server. Crashes some of those that take part in the raise. */
  observe(server: SimServer): void {
    if (this.#sawRaise.has(server) || !this.#isRaising(server)) return;
    this.#sawRaise.add(server);
    if (!this.#prng.chance(crashChance)) return;
    this.#after(this.#prng.between(0, maxCrashDelayMs), () => {
      if (!this.#isRaising(server)) return;
      this.counts.raiseCrashes++;
      server.crash();
    });
  }

  #isRaising({ core }: SimServer): boolean {
    const { committedVersion } = this.#cluster.invariants.versions;
    return (
      committedVersion === nativeVersion && core?.log.versions.newest.version === latestVersion
    );
  }

  #step(): void {
    const { members, nodes, leader } = this.#cluster;
    const old = nodes.filter(({ knownVersion }) => knownVersion < latestVersion);
    const upgraded = members.filter((server) => !old.includes(server));
    if (this.#mayRollBack && upgraded.length > 0 && this.#prng.chance(rollbackChance))
      this.#rollBack(this.#prng.pick(upgraded));
    else if (old.length > 0) this.#prng.pick(old).update();
    else if (leader !== undefined && this.#prng.chance(raiseChance)) {
      this.counts.raiseCalls++;
      leader.raiseVersion();
    }
  }

  get #mayRollBack(): boolean {
    const { committedVersion, loggedVersion } = this.#cluster.invariants.versions;
    return committedVersion === nativeVersion && loggedVersion === nativeVersion;
  }

  /** A leader trusts a member's version for one election timeout, so the binary is replaced only after that. */
  #rollBack(server: SimServer): void {
    if (this.#rollingBack !== null) return;
    const { maxElectionTimeoutMs } = { ...raftDefaults, ...this.#cluster.tuning.raft };
    this.#rollingBack = server;
    server.holdDown();
    this.#after(1.5 * maxElectionTimeoutMs, () => {
      // RaiseVersion doesn't wait for this server, so its caller has given up rollbacks.
      if (this.#mayRollBack && this.counts.raiseCalls === 0) {
        this.counts.rollbacks++;
        server.event("rollback");
        server.knownVersion = nativeVersion;
      }
      this.#restart();
    });
  }

  #restart(): void {
    const server = this.#rollingBack;
    this.#rollingBack = null;
    if (server !== null && this.#cluster.members.includes(server)) server.letUp();
  }

  #after(ms: number, task: () => void): void {
    this.#cluster.clock.after(ms, () => {
      if (!this.#isStopped) task();
    });
  }
}
