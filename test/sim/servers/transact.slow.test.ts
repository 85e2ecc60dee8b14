import { expect, test } from "vitest";
import { Bookings } from "../../clerk/transact/bookings.js";
import { getSampleSize } from "../../support/thorough.js";
import { sameMembers } from "../memberChanges.js";
import { reliableNetwork } from "../network.js";
import { SimCluster } from "../simCluster.js";
import { Servers, type ServerCluster } from "./servers.js";
import { healthyDisk, plainClients } from "./serverTuning.js";

const maxThinkMs = 100;
const maxCheckMs = 30_000;

/** Beside its usual operations, each Clerk has two callers that make bookings. */
class BookingServers extends Servers {
  readonly bookings: Bookings;
  readonly #cluster: ServerCluster;
  #callers: Promise<void>[] = [];
  #isStopped = false;

  constructor(cluster: ServerCluster) {
    super(cluster);
    this.#cluster = cluster;
    this.bookings = new Bookings(cluster.prng.fork().float);
  }

  override startLoad(): void {
    super.startLoad();
    const prng = this.#cluster.prng.fork();
    this.#callers = [...this.clients, ...this.clients].map(async (client) => {
      while (!this.#isStopped) {
        await client.use((clerk) => this.bookings.run(clerk)).catch((error) => this.fail(error));
        await this.#cluster.sleep(prng.between(0, maxThinkMs));
      }
    });
  }

  override stopLoad(): void {
    super.stopLoad();
    this.#isStopped = true;
  }

  override async checkRecovery(): Promise<void> {
    await this.#finish("a booking hangs", Promise.all(this.#callers));
    await super.checkRecovery();
    const checking = this.clients[0]!.use((clerk) => this.bookings.check(clerk));
    await this.#finish("the bookings can't be read", checking);
  }

  async #finish(problem: string, task: Promise<unknown>): Promise<void> {
    let isDone = false;
    void Promise.allSettled([task]).then(() => (isDone = true));
    await this.#cluster.runUntilOrFail(problem, maxCheckMs, () => isDone);
    await task;
  }
}

const seeds = Array.from({ length: getSampleSize(4) }, (_, at) => at + 1);
const writers = new Set(["book", "cancel", "cancelByCount", "addGuests"]);

test.each(seeds)(
  "range reads are strictly serializable while leaders fail: seed %i",
  async (seed) => {
    const cluster = new SimCluster(BookingServers, seed, {
      nodes: 3,
      oldVersionNodes: 0,
      runMs: 20_000,
      raft: { heartbeatMs: 25, minElectionTimeoutMs: 100, maxElectionTimeoutMs: 200 },
      kv: { commandCodec: "compact" },
      users: false,
      links: null,
      steady: null,
      members: sameMembers,
      disk: healthyDisk,
      maxClockDrift: 0.01,
      network: { ...reliableNetwork, maxDelayMs: 5, lossChance: 0.005, duplicateChance: 0.01 },
      faults: {
        maxIntervalMs: 2_000,
        maxDurationMs: 1_000,
        minStableMs: 0,
        kinds: ["crash", "isolate leader", "isolate leader", "transfer"],
      },
      client: plainClients,
    });
    const { faults } = await cluster.run();
    expect(Object.keys(faults)).toEqual(expect.arrayContaining(["crash", "isolate leader"]));
    const lastTerm = Math.max(...cluster.nodes.map(({ core }) => core?.term ?? 0));
    expect(lastTerm, "elections").toBeGreaterThan(5);
    expect(cluster.kind.bookings.coverage).toEqual({ committed: writers, conflicted: writers });
  },
);
