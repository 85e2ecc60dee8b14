/** The throughput of a limited queue, in virtual time. */

import { expect, test } from "vitest";
import { Queue, type RateLimit } from "../../../clerk/recipes/index.js";
import { sameMembers } from "../../sim/memberChanges.js";
import { reliableNetwork } from "../../sim/network.js";
import { AppProcess, disposeAll, virtualizeHost } from "../../sim/recipes/appProcess.js";
import { Servers, type ServerCluster } from "../../sim/servers/servers.js";
import { healthyDisk, plainClients } from "../../sim/servers/serverTuning.js";
import { SimCluster } from "../../sim/simCluster.js";

interface Load extends RateLimit {
  readonly workers: number;
  readonly concurrency: number;
  readonly roundTripMs: number;
}

const minWindows = 8;
const minDurationMs = 3_000;

/** Returns the times at which the jobs of a backlog have started. */
async function drainBacklog({ max, windowMs, workers, concurrency, roundTripMs }: Load) {
  const startsMs: number[] = [];
  const windows = Math.max(minWindows, minDurationMs / windowMs);
  const jobs = (windows + 1) * max;

  class LimitedQueue extends Servers {
    override readonly maxEvents = 1_000_000;
    readonly #cluster: ServerCluster;
    readonly #apps: AppProcess[];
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

    override startLoad(): void {
      const producer = this.#apps[0]!;
      producer.spawn(async () => {
        const queue = new Queue(producer.clerk, "q");
        await Promise.all(Array.from({ length: jobs }, () => queue.enqueue("")));
        const handle = () => void startsMs.push(this.#cluster.clock.now);
        const options = { limit: { max, windowMs }, concurrency };
        for (const app of this.#apps)
          app.run(() => new Queue(app.clerk, "q").work(handle, options));
      });
    }

    override stopLoad(): void {}

    override async checkRecovery(): Promise<void> {
      await this.#cluster.runUntilOrFail(
        "the queue is stuck",
        10 * windows * windowMs,
        () => startsMs.length === jobs,
      );
    }
  }

  await new SimCluster(LimitedQueue, 1, {
    nodes: 1,
    oldVersionNodes: 0,
    runMs: 3_000,
    raft: { heartbeatMs: 100, minElectionTimeoutMs: 400, maxElectionTimeoutMs: 800 },
    kv: { commandCodec: "compact" },
    users: false,
    links: null,
    steady: null,
    members: sameMembers,
    newNodesVote: true,
    disk: healthyDisk,
    maxClockDrift: 0,
    maxTickMs: 0.2,
    network: { ...reliableNetwork, minDelayMs: 0.47 * roundTripMs, maxDelayMs: 0.53 * roundTripMs },
    faults: { maxIntervalMs: Infinity, maxDurationMs: 0, minStableMs: 0, kinds: [] },
    client: { ...plainClients, clients: workers },
  }).run();
  return startsMs;
}

test.each([
  { max: 1, windowMs: 100, workers: 1, concurrency: 1, roundTripMs: 40 },
  { max: 20, windowMs: 1_000, workers: 1, concurrency: 1, roundTripMs: 40 },
  { max: 10, windowMs: 1_000, workers: 3, concurrency: 8, roundTripMs: 2 },
  { max: 20, windowMs: 100, workers: 1, concurrency: 32, roundTripMs: 40 },
  { max: 40, windowMs: 500, workers: 8, concurrency: 1, roundTripMs: 40 },
  { max: 50, windowMs: 500, workers: 1, concurrency: 8, roundTripMs: 40 },
])(
  "a backlog nearly reaches $max in $windowMs ms with $workers × $concurrency slots at a round trip of $roundTripMs ms",
  async (load) => {
    const { max, windowMs, roundTripMs } = load;
    const startsMs = await drainBacklog(load);
    const spansMs = startsMs.slice(max).map((ms, at) => ms - startsMs[at]!);
    const meanMs = spansMs.reduce((sum, ms) => sum + ms) / spansMs.length;
    expect(windowMs / meanMs).toBeGreaterThanOrEqual(roundTripMs > 2 ? 0.8 : 0.9);
    // The time from a claim to its start varies with the network and the disk.
    expect(Math.min(...spansMs)).toBeGreaterThan(windowMs - roundTripMs - 2);
  },
);
