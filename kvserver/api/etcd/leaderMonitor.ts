import { hasLeader } from "../../../cluster/replica/linearizableReads.js";
import type { Environment } from "../../../lib/environment.js";
import type { Raft } from "../../../raft/raft.js";
import type { RpcError } from "../../../rpc/status.js";
import { etcdError } from "./etcdErrors.js";

/** etcd cancels streams after 3 s without a leader, which is 1.5 times its longest election timeout. */
const graceElections = 1.5;
const minGraceMs = 3_000;
/** Polling intervals without and with waiting calls. */
const slowPollMs = 100;
const fastPollMs = 10;

/**
 * Tells an election from the loss of a quorum, for calls that require a leader. An etcd follower notices a leader's
 * failure only just before the next one is elected, so its clients rarely see "no leader", and treat it as fatal. This
 * node notices within milliseconds, and therefore reports it only after a grace period.
 */
export class LeaderMonitor {
  readonly #raft: Raft;
  readonly #environment: Pick<Environment, "now" | "setTimer">;
  readonly #waiting: ((error: RpcError | null) => void)[] = [];
  readonly #listeners = new Set<(error: RpcError) => void>();
  /** When the node was first seen without a leader. Polling continues until it has one again. */
  #lostAtMs: number | null = null;
  #isPolling = false;

  constructor(raft: Raft, environment: Pick<Environment, "now" | "setTimer">) {
    this.#raft = raft;
    this.#environment = environment;
  }

  /** Calls `done` with null as soon as the node has a leader, or with an error when the grace period is over. */
  whenLeaderKnown(done: (error: RpcError | null) => void): void {
    if (this.#hasLeader) return done(null);
    this.#waiting.push(done);
    this.#check();
  }

  /** Calls `listener` once, if the node has no leader for the grace period. Returns a function that unsubscribes. */
  onLeaderLost(listener: (error: RpcError) => void): () => void {
    this.#listeners.add(listener);
    this.#pollLater();
    return () => void this.#listeners.delete(listener);
  }

  get #hasLeader(): boolean {
    return this.#raft.getState().isLeader || hasLeader(this.#raft);
  }

  #check(): void {
    // Open streams are left to end with the node, so that their clients resume them on another one.
    if (!this.#raft.isRunning) return this.#release(etcdError("stopped"));
    const nowMs = this.#environment.now();
    const graceMs = Math.max(minGraceMs, graceElections * this.#raft.options.maxElectionTimeoutMs);
    this.#lostAtMs = this.#hasLeader ? null : (this.#lostAtMs ?? nowMs);
    if (this.#lostAtMs === null) this.#release(null);
    else if (nowMs - this.#lostAtMs >= graceMs) {
      const error = etcdError("noLeader");
      this.#release(error);
      for (const listener of this.#listeners) listener(error);
      this.#listeners.clear();
    }
    if (this.#lostAtMs !== null || this.#listeners.size > 0) this.#pollLater();
  }

  #release(error: RpcError | null): void {
    for (const done of this.#waiting.splice(0)) done(error);
  }

  #pollLater(): void {
    if (this.#isPolling) return;
    this.#isPolling = true;
    this.#environment.setTimer(this.#waiting.length > 0 ? fastPollMs : slowPollMs, () => {
      this.#isPolling = false;
      this.#check();
    });
  }
}
