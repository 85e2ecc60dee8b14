import type { Prng } from "../support/prng.js";
import type { NetworkTuning } from "./network.js";
import type { ClusterParts, SimNode } from "./nodeKind.js";

const storm: Partial<NetworkTuning> = {
  lossChance: 0.3,
  duplicateChance: 0.3,
  slowChance: 0.5,
  maxSlowMs: 300,
  inOrder: false,
};

/** Picks a random subset of `kinds` (swarm testing), because some fault combinations mask bugs. */
export function drawFaults(
  prng: Prng,
  kinds: readonly string[],
  chance: number,
  readMode: string,
): string[] {
  // A clock jump violates the drift bound that leases rely on.
  const allowed = kinds.filter((kind) => readMode !== "lease" || kind !== "clock leap");
  const drawn = allowed.filter(() => prng.chance(chance));
  return drawn.length > 0 ? drawn : [prng.pick(allowed)];
}

/** Injects faults at random times and heals each after a random duration. */
export class Faults {
  /** Number of injected faults, by kind. */
  readonly counts: Record<string, number> = {};
  readonly prng: Prng;
  readonly #cluster: ClusterParts;
  #isStopped = false;

  constructor(cluster: ClusterParts, prng: Prng) {
    this.#cluster = cluster;
    this.prng = prng;
  }

  start(): void {
    const { clock, nodes, tuning } = this.#cluster;
    const { minStableMs, maxIntervalMs, kinds } = tuning.faults;
    clock.after(minStableMs + this.prng.between(0, maxIntervalMs), () => {
      if (this.#isStopped) return;
      this.#inject(this.prng.pick(kinds), this.prng.pick(nodes));
      this.start();
    });
  }

  /** Stops injecting faults and cancels pending repairs. The caller must heal the remaining faults. */
  stop(): void {
    this.#isStopped = true;
  }

  duration(): number {
    return this.prng.between(0, this.#cluster.tuning.faults.maxDurationMs);
  }

  /** Schedules `end` to heal a fault after a random duration. */
  later(end: () => void): void {
    this.#cluster.clock.after(this.duration(), () => {
      if (!this.#isStopped) end();
    });
  }

  #inject(kind: string, node: SimNode): void {
    const { nodes, clock, trace, memberChanges } = this.#cluster;
    const leader = nodes.find(({ core }) => core?.role === "leader") ?? node;
    const target = kind.endsWith(" leader") || kind === "transfer" ? leader : node;
    const name = kind.replace(/ (leader|all)$/, "");
    if (name === "wipe" && !memberChanges.mayLoseDisk(target)) return;
    this.counts[kind] = (this.counts[kind] ?? 0) + 1;
    trace.add(clock.now, "fault", kind, node.id, leader.id);
    for (const each of kind.endsWith(" all") ? nodes : [target]) this.#apply(name, each);
  }

  #apply(name: string, node: SimNode): void {
    const { nodes, network, tuning, kind } = this.#cluster;
    switch (name) {
      case "pause":
        node.pause();
        return this.later(() => node.resume());
      case "isolate":
        return this.#partition([node.id]);
      case "split":
        return this.#partition(this.#drawIds());
      case "one-way":
        for (const from of this.#drawIds())
          for (const to of this.#drawIds()) network.block(from, to);
        return this.later(() => network.heal());
      case "cut links":
        network.cutLinks(nodes.length, () => this.prng.chance(0.5));
        return this.later(() => network.heal());
      case "storm":
        network.tuning = { ...tuning.network, ...storm };
        return this.later(() => (network.tuning = tuning.network));
      case "clock drift":
        return node.drift();
      case "transfer":
        return node.transfer(this.prng.int(-1, nodes.length - 1));
      default:
        return kind.injectFault(name, node);
    }
  }

  /** Partitions `group` together with a random subset of the clients, to expose stale reads from an isolated leader. */
  #partition(group: readonly number[]): void {
    const { network, kind } = this.#cluster;
    const clients = kind.clientEndpoints.filter(() => this.prng.chance(0.5));
    network.split(new Set([...group, ...clients]));
    this.later(() => network.heal());
  }

  #drawIds(): number[] {
    return this.#cluster.nodes.map(({ id }) => id).filter(() => this.prng.chance(0.5));
  }
}
