import type { Prng } from "../support/prng.js";
import type { VirtualClock } from "../support/virtualClock.js";

/** Network fault parameters. Probabilities are per message. */
export interface NetworkTuning {
  readonly minDelayMs: number;
  readonly maxDelayMs: number;
  readonly lossChance: number;
  readonly duplicateChance: number;
  /** Probability that a message is delayed by up to `maxSlowMs`. */
  readonly slowChance: number;
  readonly maxSlowMs: number;
  /** Whether messages are delivered in FIFO order per direction, as over TCP. */
  readonly inOrder: boolean;
}

export const reliableNetwork: NetworkTuning = {
  minDelayMs: 0.5,
  maxDelayMs: 2,
  lossChance: 0,
  duplicateChance: 0,
  slowChance: 0,
  maxSlowMs: 0,
  inOrder: true,
};

/** Drops 10% of messages and delays the rest by up to 27 ms. */
export const unreliableNetwork: NetworkTuning = {
  ...reliableNetwork,
  minDelayMs: 0,
  maxDelayMs: 27,
  lossChance: 0.1,
  inOrder: false,
};

/** Like `unreliableNetwork`, but delays two thirds of the messages by up to 2.4 s. */
export const lateNetwork: NetworkTuning = {
  ...unreliableNetwork,
  slowChance: 0.67,
  maxSlowMs: 2_400,
};

/** Delivers messages between numbered endpoints. A message is a closure that runs on delivery. */
export class SimNetwork {
  tuning: NetworkTuning;
  /** Number of randomly dropped messages. */
  lostCount = 0;
  /** Endpoints that can neither send nor receive. */
  readonly disconnected = new Set<number>();
  readonly #clock: VirtualClock;
  readonly #prng: Prng;
  readonly #size: number;
  /** Blocked directions, indexed by `from * size + to`. */
  readonly #blocked: boolean[];
  readonly #lastArrival: number[];

  constructor(clock: VirtualClock, prng: Prng, size: number, tuning: NetworkTuning) {
    this.#clock = clock;
    this.#prng = prng;
    this.#size = size;
    this.tuning = tuning;
    this.#blocked = Array.from({ length: size * size }, () => false);
    this.#lastArrival = Array.from({ length: size * size }, () => 0);
  }

  /** Sends a message. Returns the number of copies in flight: 0 if it was dropped, 2 if it was duplicated. */
  send(from: number, to: number, deliver: () => void): number {
    if (this.#prng.chance(this.tuning.lossChance)) {
      this.lostCount++;
      return 0;
    }
    this.#transmit(from, to, deliver);
    if (!this.#prng.chance(this.tuning.duplicateChance)) return 1;
    this.#transmit(from, to, deliver);
    return 2;
  }

  block(from: number, to: number): void {
    this.#blocked[from * this.#size + to] = true;
  }

  isBlocked(from: number, to: number): boolean {
    if (this.disconnected.has(from) || this.disconnected.has(to)) return true;
    return this.#blocked[from * this.#size + to] ?? false;
  }

  /** Partitions `group` from the other endpoints, in both directions. */
  split(group: ReadonlySet<number>): void {
    for (let from = 0; from < this.#size; from++)
      for (let to = 0; to < this.#size; to++)
        if (group.has(from) !== group.has(to)) this.block(from, to);
  }

  /** Cuts each link among the first `nodes` endpoints, in both directions, if `isCut` returns true for it. */
  cutLinks(nodes: number, isCut: () => boolean): void {
    for (let one = 0; one < nodes; one++)
      for (let other = 0; other < one; other++) {
        if (!isCut()) continue;
        this.block(one, other);
        this.block(other, one);
      }
  }

  heal(): void {
    this.#blocked.fill(false);
    this.disconnected.clear();
  }

  /** A message is also lost if the link is blocked while it is in flight. */
  #transmit(from: number, to: number, deliver: () => void): void {
    this.#clock.after(this.#delayInOrder(from, to), () => {
      if (!this.isBlocked(from, to)) deliver();
    });
  }

  /** Draws a message delay, ignoring ordering constraints. */
  delay(): number {
    const { minDelayMs, maxDelayMs, slowChance, maxSlowMs } = this.tuning;
    const delay = this.#prng.between(minDelayMs, maxDelayMs);
    return this.#prng.chance(slowChance) ? delay + this.#prng.between(0, maxSlowMs) : delay;
  }

  #delayInOrder(from: number, to: number): number {
    const delay = this.delay();
    if (!this.tuning.inOrder) return delay;
    const link = from * this.#size + to;
    const arrival = Math.max(this.#clock.now + delay, this.#lastArrival[link]!);
    this.#lastArrival[link] = arrival;
    return arrival - this.#clock.now;
  }
}
