/** Scripted scenarios for the recipes, in virtual time. */

import { sameMembers } from "../memberChanges.js";
import { reliableNetwork, type NetworkTuning } from "../network.js";
import { Servers, type ServerCluster } from "../servers/servers.js";
import { healthyDisk, plainClients } from "../servers/serverTuning.js";
import { SimCluster } from "../simCluster.js";
import { AppProcess, disposeAll, virtualizeHost } from "./appProcess.js";

const maxScenarioMs = 300_000;

export interface ScenarioOptions {
  readonly apps: number;
  readonly nodes?: number;
  readonly roundTripMs?: number;
  readonly maxDataBytes?: number;
}

export function createNetwork(roundTripMs: number): NetworkTuning {
  return { ...reliableNetwork, minDelayMs: 0.47 * roundTripMs, maxDelayMs: 0.53 * roundTripMs };
}

/** Runs `script` in the first of the processes. The only faults are those that it injects. */
export async function runScenario(
  { apps: clients, nodes = 1, roundTripMs = 2, maxDataBytes }: ScenarioOptions,
  script: (cluster: ServerCluster, apps: readonly AppProcess[]) => Promise<void>,
): Promise<void> {
  class Scenario extends Servers {
    override readonly maxEvents = 1_000_000;
    readonly #cluster: ServerCluster;
    readonly #apps: AppProcess[];
    #isDone = false;
    #restoreHost = (): void => {};

    constructor(cluster: ServerCluster) {
      super(cluster);
      this.#cluster = cluster;
      this.#apps = this.clientEndpoints.map(
        (endpoint) => new AppProcess(`app${endpoint}`, cluster, endpoint, cluster.prng.fork()),
      );
    }

    override setUp(): void {
      super.setUp();
      this.#restoreHost = virtualizeHost(this.#cluster, this.#cluster.prng.fork());
    }

    override async tearDown(): Promise<void> {
      await disposeAll(this.#cluster, this.#apps);
      await super.tearDown();
      this.#restoreHost();
    }

    override startLoad(): void {}

    override stopLoad(): void {}

    override async checkRecovery(): Promise<void> {
      const cluster = this.#cluster;
      cluster.network.tuning = createNetwork(roundTripMs);
      this.#apps[0]!.spawn(async () => {
        await script(cluster, this.#apps);
        this.#isDone = true;
      });
      await cluster.runUntilOrFail("the scenario is stuck", maxScenarioMs, () => this.#isDone);
    }
  }

  await new SimCluster(Scenario, 1, {
    nodes,
    oldVersionNodes: 0,
    // Long enough for the first election.
    runMs: 2_000,
    raft: { heartbeatMs: 100, minElectionTimeoutMs: 400, maxElectionTimeoutMs: 800 },
    kv: { commandCodec: "compact", ...(maxDataBytes !== undefined && { maxDataBytes }) },
    segmentBytes: 512 * 1024,
    users: false,
    links: null,
    steady: null,
    members: sameMembers,
    newNodesVote: true,
    disk: healthyDisk,
    maxClockDrift: 0,
    maxTickMs: 0.2,
    network: reliableNetwork,
    faults: { maxIntervalMs: Infinity, maxDurationMs: 0, minStableMs: 0, kinds: [] },
    client: { ...plainClients, clients },
  }).run();
}
