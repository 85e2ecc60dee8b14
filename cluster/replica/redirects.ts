import type { RaftEnvironment } from "../../lib/environment.js";
import type { Raft } from "../../raft/raft.js";

/** @param leader the leader's ID, if it is known. */
type RedirectCallback = (leader: number | undefined) => void;

/**
 * Sends "wrong leader" replies. During a leadership transfer, which usually takes a few milliseconds, they are held
 * until the new leader is known, so that clients need not try every node. The provider's limit on concurrent calls
 * bounds the number of held replies.
 */
export class Redirects {
  readonly #raft: Pick<Raft, "id" | "leaderId" | "options">;
  readonly #environment: RaftEnvironment;
  #held: RedirectCallback[] = [];
  #cancelTimer: (() => void) | null = null;

  constructor(raft: Pick<Raft, "id" | "leaderId" | "options">, environment: RaftEnvironment) {
    this.#raft = raft;
    this.#environment = environment;
  }

  /** Calls `respond` immediately, or after the leadership transfer in progress. */
  redirect(respond: RedirectCallback): void {
    if (this.#cancelTimer !== null && !this.#hasNextLeader) this.#held.push(respond);
    else respond(this.#raft.leaderId);
  }

  /** Called when a leadership transfer starts. It times out after the maximum election timeout. */
  transferStarted(): void {
    this.#cancelTimer ??= this.#environment.setTimer(this.#raft.options.maxElectionTimeoutMs, () =>
      this.release(),
    );
  }

  roleChanged(isLeader: boolean): void {
    if (isLeader || this.#hasNextLeader) this.release();
  }

  /** Sends all held replies. */
  release(): void {
    this.#cancelTimer?.();
    this.#cancelTimer = null;
    for (const respond of this.#held.splice(0)) respond(this.#raft.leaderId);
  }

  get #hasNextLeader(): boolean {
    const { id, leaderId } = this.#raft;
    return leaderId !== undefined && leaderId !== id;
  }
}
