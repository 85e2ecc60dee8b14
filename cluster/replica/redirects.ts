import type { RaftEnvironment } from "../../lib/environment.js";
import type { Raft } from "../../raft/raft.js";

/** @param leader the leader's ID plus 1, or 0 if unknown. */
type RedirectCallback = (leader: number) => void;

/**
 * Sends "wrong leader" replies. During a leadership transfer, which usually takes a few milliseconds, they are held
 * until the new leader is known, so that clients need not try every node. The provider's limit on concurrent calls
 * bounds the number of held replies.
 */
export class Redirects {
  readonly #raft: Pick<Raft, "id" | "leaderHint" | "options">;
  readonly #environment: RaftEnvironment;
  #held: RedirectCallback[] = [];
  #cancelTimer: (() => void) | null = null;

  constructor(raft: Pick<Raft, "id" | "leaderHint" | "options">, environment: RaftEnvironment) {
    this.#raft = raft;
    this.#environment = environment;
  }

  /** Calls `respond` immediately, or after the leadership transfer in progress. */
  redirect(respond: RedirectCallback): void {
    if (this.#cancelTimer !== null && this.#nextLeader === 0) this.#held.push(respond);
    else respond(this.#raft.leaderHint);
  }

  /** Called when a leadership transfer starts. It times out after the maximum election timeout. */
  transferStarted(): void {
    this.#cancelTimer ??= this.#environment.setTimer(this.#raft.options.maxElectionTimeoutMs, () =>
      this.release(),
    );
  }

  roleChanged(isLeader: boolean): void {
    if (isLeader || this.#nextLeader !== 0) this.release();
  }

  /** Sends all held replies. */
  release(): void {
    this.#cancelTimer?.();
    this.#cancelTimer = null;
    for (const respond of this.#held.splice(0)) respond(this.#raft.leaderHint);
  }

  /** The leader hint if it points to another node, otherwise 0. */
  get #nextLeader(): number {
    const { id, leaderHint } = this.#raft;
    return leaderHint === id + 1 ? 0 : leaderHint;
  }
}
