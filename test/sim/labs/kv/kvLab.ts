import { raftDefaults, type RaftOptions } from "../../../../raft/options.js";
import { ServerSimulation } from "../../servers/serverSimulation.js";
import { calmDisk } from "../../servers/serverTuning.js";
import type { SimClient } from "../../servers/simClient.js";
import type { SimServer } from "../../servers/simServer.js";
import { sameMembers } from "../../memberChanges.js";
import { calmNetwork, unreliableNetwork } from "../../network.js";
import { tightBoundPpm } from "../../nodeClock.js";
import { Prng } from "../../../support/prng.js";
import type { LinkTuning } from "../../sockets/simTcp.js";

/** A cluster with a connected majority has a leader after this time. */
export const electionMs = 1_000;
/** The default limit for the simulated time of a story. */
const storyMsDefault = 300_000;
const maxClockDrift = 0.01;
/** Small, so that compaction drops whole segments soon. */
const segmentBytes = 4_096;

export interface KvLabOptions {
  readonly servers: number;
  readonly clients: number;
  readonly unreliable?: boolean;
  /** A server takes a snapshot after so many bytes of log; by default never. */
  readonly snapshotLogBytes?: number;
  /** The real RPC layer, over these links. */
  readonly links?: LinkTuning;
  /** The servers have an old program, which keeps no history of the keys. */
  readonly isOld?: boolean;
  /** Overrides the settings of the lab. */
  readonly raft?: Partial<RaftOptions>;
  /** The limit for the simulated time of the story. */
  readonly maxStoryMs?: number;
}

/**
 * The operations of the course's KV lab, for a `ServerSimulation`: tests cut servers off, crash and
 * start them. All `Invariants` are checked, and the history of the clients must be linearizable.
 */
export class KvLab {
  readonly cluster: ServerSimulation;
  readonly prng: Prng;
  readonly #maxStoryMs: number;

  constructor(seed: number, options: KvLabOptions) {
    const { servers, clients, unreliable = false, snapshotLogBytes = -1, links = null } = options;
    const { maxStoryMs = storyMsDefault } = options;
    this.#maxStoryMs = maxStoryMs;
    this.prng = new Prng(seed);
    this.cluster = new ServerSimulation(seed, {
      tuning: {
        nodes: servers,
        oldPrograms: options.isOld === true ? servers : 0,
        raft: {
          readMode: "readIndex",
          maxLeaseClockDriftPpm: tightBoundPpm(maxClockDrift),
          // Shorter than the defaults, because lost messages are noticed only by timeouts here.
          snapshotChunkTimeoutMs: 300,
          snapshotInstallTimeoutMs: 1_000,
          ...options.raft,
        },
        kv: { snapshotLogBytes, trailingEntries: 0, commandCodec: "compact" },
        segmentBytes,
        links,
        users: false,
        members: sameMembers,
        network: unreliable ? unreliableNetwork : calmNetwork,
        disk: { ...calmDisk, keepChance: 0 },
        maxClockDrift,
        maxTickMs: 0.2,
        client: {
          clients,
          timeoutMs: maxStoryMs,
          maxThinkMs: 0,
          keys: 1,
          readChance: 0,
          appendChance: 0,
          maxValueBytes: 0,
          largeChance: 0,
          storeChance: 0,
          locks: false,
        },
      },
    });
  }

  get servers(): readonly SimServer[] {
    return this.cluster.servers;
  }

  get clients(): readonly SimClient[] {
    return this.cluster.clients;
  }

  /** Starts the servers, runs `story`, and checks the invariants and the history. */
  async play(story: () => Promise<void>): Promise<void> {
    const { cluster } = this;
    const maxStoryMs = this.#maxStoryMs;
    const isUnreliable = cluster.network.tuning.lossChance > 0;
    let end: { readonly error?: unknown } | undefined;
    cluster.begin();
    story().then(
      () => (end = {}),
      (error: unknown) => (end = { error }),
    );
    try {
      if (!(await cluster.runFor(maxStoryMs, () => end !== undefined)))
        throw new Error(`the story does not end within ${maxStoryMs} ms`);
      if (end !== undefined && "error" in end) throw end.error;
      if (isUnreliable && cluster.network.lostCount === 0) throw new Error("no message was lost");
      cluster.invariants.checkAll();
      cluster.checkClients();
    } finally {
      await cluster.end();
    }
  }

  sleep(ms: number): Promise<void> {
    return new Promise((resolve) => {
      this.cluster.clock.after(ms, resolve);
    });
  }

  /** Waits for a leader, and returns the one with the newest term. */
  async leader(): Promise<SimServer> {
    for (;;) {
      const leaders = this.servers.filter(({ core }) => core?.role === "leader");
      const newest = leaders.sort((a, b) => b.core!.term - a.core!.term)[0];
      if (newest !== undefined) return newest;
      await this.sleep(raftDefaults.heartbeatMs);
    }
  }

  // --- the network

  /** Separates the servers in `group` from the others; clients reach all of them. */
  split(group: readonly SimServer[]): void {
    const { network } = this.cluster;
    network.heal();
    for (const from of this.servers)
      for (const to of this.servers)
        if (group.includes(from) !== group.includes(to)) network.block(from.id, to.id);
  }

  /** From now on `client` reaches only the servers in `group`. */
  confine(client: number, group: readonly SimServer[]): void {
    const { network } = this.cluster;
    const place = this.servers.length + client;
    for (const server of this.servers) {
      if (group.includes(server)) continue;
      network.block(place, server.id);
      network.block(server.id, place);
    }
  }

  heal(): void {
    this.cluster.network.heal();
  }

  setReliable(): void {
    this.cluster.network.tuning = calmNetwork;
  }

  // --- servers

  crashAll(): void {
    for (const server of this.servers) server.holdDown();
  }

  startAll(): void {
    for (const server of this.servers) server.letUp();
  }

  /** Waits until `servers` have applied all committed entries. @throws Error after `withinMs`. */
  async allApplied(servers = this.servers, withinMs = 5 * electionMs): Promise<void> {
    const deadline = this.cluster.clock.now + withinMs;
    const isBehind = ({ lastApplied }: SimServer): boolean =>
      lastApplied < this.cluster.invariants.commitIndex;
    while (servers.some(isBehind)) {
      if (this.cluster.clock.now > deadline) throw new Error("a server does not catch up");
      await this.sleep(raftDefaults.heartbeatMs);
    }
  }

  /** The size of the longest log. */
  get logBytes(): number {
    return Math.max(...this.servers.map((server) => server.logBytes));
  }
}
