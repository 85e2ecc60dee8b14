import type { RaftEnvironment } from "../../lib/environment.js";
import type { Raft } from "../../raft/raft.js";

/** `leader`: the id of the node that leads plus 1, or 0. */
type Answer = (leader: number) => void;

/**
 * The answers "wrong leader". While leadership is handed over, mostly for a few milliseconds, they wait
 * until they can name the next leader. Otherwise the clients would have to ask node after node. The
 * provider's limit on calls bounds the number of answers that wait.
 */
export class Redirects {
  readonly #raft: Pick<Raft, "id" | "leaderHint" | "options">;
  readonly #environment: RaftEnvironment;
  #held: Answer[] = [];
  #cancelTimer: (() => void) | null = null;

  constructor(raft: Pick<Raft, "id" | "leaderHint" | "options">, environment: RaftEnvironment) {
    this.#raft = raft;
    this.#environment = environment;
  }

  /** Calls `answer` now, or when the hand-over has ended. */
  redirect(answer: Answer): void {
    if (this.#cancelTimer !== null && this.#nextLeader === 0) this.#held.push(answer);
    else answer(this.#raft.leaderHint);
  }

  /** A hand-over has begun. It has failed when no other node leads after the longest election timeout. */
  handingOver(): void {
    this.#cancelTimer ??= this.#environment.setTimer(this.#raft.options.maxElectionTimeoutMs, () =>
      this.release(),
    );
  }

  roleChanged(isLeader: boolean): void {
    if (isLeader || this.#nextLeader !== 0) this.release();
  }

  /** Sends the answers that wait. */
  release(): void {
    this.#cancelTimer?.();
    this.#cancelTimer = null;
    for (const answer of this.#held.splice(0)) answer(this.#raft.leaderHint);
  }

  /** 0 unless another node is known to lead. */
  get #nextLeader(): number {
    const { id, leaderHint } = this.#raft;
    return leaderHint === id + 1 ? 0 : leaderHint;
  }
}
