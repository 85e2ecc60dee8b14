import type { Prng } from "../../support/prng.js";
import type { VirtualClock } from "../../support/virtualClock.js";
import type { SimNetwork } from "../network.js";

export interface RpcTuning {
  readonly timeoutMs: number;
  /** Probability that a call to a stopped node fails immediately instead of timing out. */
  readonly refusalChance: number;
  /** Whether to deliver duplicate and late replies. A real channel drops them, but the core must not depend on that. */
  readonly duplicatesReplies: boolean;
}

export type Served = "served" | "down";

export interface SimCall<R> {
  readonly from: number;
  readonly to: number;
  /** Request handler. It is called once per delivered copy of the request. */
  readonly serve: (respond: (reply: R) => void) => Served;
  /** Receives the reply, or null on timeout. Called once, unless `allowsDuplicates` is set. */
  readonly done: (reply: R | null) => void;
  /** Whether `RpcTuning.duplicatesReplies` applies to this call. */
  readonly allowsDuplicates: boolean;
  /** Called if the connection is refused. */
  readonly rejected?: () => void;
}

/** Simulates RPCs and their failure modes over a `SimNetwork`. */
export class SimRpc {
  tuning: RpcTuning;
  readonly #clock: VirtualClock;
  readonly #network: SimNetwork;
  readonly #prng: Prng;

  constructor(clock: VirtualClock, network: SimNetwork, prng: Prng, tuning: RpcTuning) {
    this.#clock = clock;
    this.#network = network;
    this.#prng = prng;
    this.tuning = tuning;
  }

  call<R>(call: SimCall<R>): void {
    const { from, to, serve, done } = call;
    const { timeoutMs } = this.tuning;
    const duplicatesReplies = this.tuning.duplicatesReplies && call.allowsDuplicates;
    let isOver = false;
    const finish = (reply: R | null): void => {
      if (isOver && (reply === null || !duplicatesReplies)) return;
      isOver = true;
      cancelTimeout();
      done(reply);
    };
    const cancelTimeout = this.#clock.after(timeoutMs, () => finish(null));
    const respond = (reply: R): void => {
      this.#network.send(to, from, () => finish(reply));
    };
    this.#network.send(from, to, () => {
      if (serve(respond) === "served" || !this.#prng.chance(this.tuning.refusalChance)) return;
      this.#network.send(to, from, () => {
        if (isOver) return;
        finish(null);
        call.rejected?.();
      });
    });
  }
}
