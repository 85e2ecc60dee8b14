/**
 * A process can't know beforehand whether it is able to run the node: it may be in a container that is not reachable at the member's
 * address, or have the wrong secret. So the processes of a directory take turns until a peer connects.
 */

import { performance } from "../lib/timers.js";

/** An owner gives way no earlier than this after it has opened its port. */
export const minTurnMs = 15_000;
/** After this time, a process asks for another turn, because its last one may have failed only because all peers were down. */
const turnExpiryMs = 120_000;
/**
 * How long a process that has had its turn leaves a free lock to the others. The wait is limited because they may have
 * exited.
 */
const headStartMs = 5_000;

/** Remembers whether this process has had its turn. */
export class Turn {
  #endedAt = -Infinity;
  #ownerLeftAt = -Infinity;

  get isDue(): boolean {
    return performance.now() - this.#endedAt >= turnExpiryMs;
  }

  get mayLock(): boolean {
    return this.isDue || performance.now() - this.#ownerLeftAt >= headStartMs;
  }

  onGaveWay(): void {
    this.#endedAt = this.#ownerLeftAt = performance.now();
  }

  onOwnerLeft(): void {
    this.#ownerLeftAt = performance.now();
  }

  /** Called once a peer has reached the owner. If the processes have to take turns again, each gets a new turn. */
  onOwnerReached(): void {
    this.#endedAt = -Infinity;
  }
}
