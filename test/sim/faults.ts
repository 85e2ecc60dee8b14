import type { Prng } from "../support/prng.js";
import type { VirtualClock } from "../support/virtualClock.js";
import type { NetworkTuning, SimNetwork } from "./network.js";
import type { NodeClock } from "./nodeClock.js";
import type { Trace } from "./trace.js";

/** How often faults begin, how long they last, and which there are. */
export interface FaultTuning<Kind> {
  readonly maxIntervalMs: number;
  readonly maxDurationMs: number;
  /** The least time between two faults, so that a cluster can settle now and then. */
  readonly minStableMs: number;
  /** A name that stands here several times is more likely. */
  readonly kinds: readonly Kind[];
}

export interface FaultyNode {
  readonly id: number;
  readonly core: { readonly role: string } | null;
  readonly clock: NodeClock;
  pause(): void;
  resume(): void;
  drift(): void;
  transfer(target: number): void;
}

/** Begins faults at random moments, and ends each of them some time later. */
export abstract class Faults<Kind extends string, Node extends FaultyNode> {
  /** How many faults of each kind have begun. */
  readonly counts: Partial<Record<Kind, number>> = {};
  protected readonly nodes: readonly Node[];
  protected readonly prng: Prng;
  protected readonly tuning: FaultTuning<Kind>;
  readonly #clock: VirtualClock;
  readonly #trace: Trace;
  readonly #network: SimNetwork;
  readonly #usualNetwork: NetworkTuning;
  readonly #clientPlaces: readonly number[];
  #isStopped = false;

  /** @param clientPlaces the places of clients in the network, if there are any. */
  constructor(
    world: { readonly clock: VirtualClock; readonly trace: Trace },
    nodes: readonly Node[],
    network: SimNetwork,
    prng: Prng,
    tuning: FaultTuning<Kind>,
    clientPlaces: readonly number[] = [],
  ) {
    this.#clock = world.clock;
    this.#trace = world.trace;
    this.nodes = nodes;
    this.#network = network;
    this.#usualNetwork = network.tuning;
    this.prng = prng;
    this.tuning = tuning;
    this.#clientPlaces = clientPlaces;
  }

  start(): void {
    const { minStableMs, maxIntervalMs, kinds } = this.tuning;
    this.#clock.after(minStableMs + this.prng.between(0, maxIntervalMs), () => {
      if (this.#isStopped) return;
      this.#strike(this.prng.pick(kinds), this.prng.pick(this.nodes));
      this.start();
    });
  }

  /** Begins no more faults, and ends none: the simulation repairs everything at once. */
  stop(): void {
    this.#isStopped = true;
  }

  duration(): number {
    return this.prng.between(0, this.tuning.maxDurationMs);
  }

  protected abstract mayStrike(kind: Kind, node: Node, leader: Node): boolean;

  /** Begins a fault that this class doesn't know. */
  protected abstract strikeOwn(kind: Kind, node: Node, leader: Node): void;

  /** Ends a fault after a random time. */
  protected later(end: () => void): void {
    this.#clock.after(this.duration(), () => {
      if (!this.#isStopped) end();
    });
  }

  protected storm(storm: Partial<NetworkTuning>): void {
    this.#network.tuning = { ...this.#usualNetwork, ...storm };
    this.later(() => {
      this.#network.tuning = this.#usualNetwork;
    });
  }

  #strike(kind: Kind, node: Node): void {
    const leader = this.nodes.find(({ core }) => core?.role === "leader") ?? node;
    if (!this.mayStrike(kind, node, leader)) return;
    this.counts[kind] = (this.counts[kind] ?? 0) + 1;
    this.#trace.add(this.#clock.now, "fault", kind, node.id, leader.id);
    switch (kind) {
      case "pause":
        return this.#pause(node);
      case "pause leader":
        return this.#pause(leader);
      case "isolate":
        return this.#partition(new Set([node.id]));
      case "isolate leader":
        return this.#partition(new Set([leader.id]));
      case "split":
        return this.#partition(this.#someNodes());
      case "one-way":
        return this.#blockOneWay();
      case "cut links":
        return this.#cutLinks();
      case "clock drift":
        return node.drift();
      case "transfer":
        return leader.transfer(this.prng.int(-1, this.nodes.length - 1));
      default:
        return this.strikeOwn(kind, node, leader);
    }
  }

  #pause(node: Node): void {
    node.pause();
    this.later(() => node.resume());
  }

  /** Some clients stay with `group`: they would see a stale answer of a leader that is cut off. */
  #partition(group: ReadonlySet<number>): void {
    const clients = this.#clientPlaces.filter(() => this.prng.chance(0.5));
    this.#network.split(new Set([...group, ...clients]));
    this.later(() => this.#network.heal());
  }

  #blockOneWay(): void {
    for (const from of this.#someNodes())
      for (const to of this.#someNodes()) this.#network.block(from, to);
    this.later(() => this.#network.heal());
  }

  #cutLinks(): void {
    this.#network.cutLinks(this.nodes.length, () => this.prng.chance(0.5));
    this.later(() => this.#network.heal());
  }

  #someNodes(): Set<number> {
    return new Set(this.nodes.map(({ id }) => id).filter(() => this.prng.chance(0.5)));
  }
}
