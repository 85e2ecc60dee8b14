import type { Raft } from "../../raft/raft.js";
import type { AppliedState } from "./appliedState.js";

type ReadIndexSource = Pick<Raft, "leaseRead" | "leaseHolds" | "readIndex" | "readIndexOfLeader">;

/** Ensures that a read sees every write acknowledged before the read arrived (Raft dissertation §6.4). */
export class LinearizableReads {
  readonly #raft: ReadIndexSource;
  readonly #state: Pick<AppliedState, "whenApplied" | "lastApplied">;
  readonly #now: () => number;
  /** The last applied index confirmed to be current, with the confirmation time. Used for bounded-staleness reads. */
  #upToDate = { index: 0, atMs: -Infinity };

  constructor(
    raft: ReadIndexSource,
    state: Pick<AppliedState, "whenApplied" | "lastApplied">,
    now: () => number,
  ) {
    this.#raft = raft;
    this.#state = state;
    this.#now = now;
  }

  /** False from startup until a read has confirmed that the node has caught up. */
  get hasCaughtUp(): boolean {
    return this.#upToDate.index > 0;
  }

  /**
   * Calls `serve(true)` once the applied state is up to date, or `serve(false)` if this node is not the leader. `serve`
   * must read, or pick its revision, synchronously.
   */
  whenUpToDate(serve: (isLeader: boolean) => void): void {
    const lease = this.#raft.leaseRead();
    if (lease === null) return this.#confirmWithQuorum(serve);
    this.#state.whenApplied(lease.index, () => {
      // The leader lease may have expired during the wait.
      if (this.#raft.leaseHolds(lease)) serve(true);
      else this.#confirmWithQuorum(serve);
    });
  }

  /**
   * Works on any node. Calls `serve` with the state's staleness once that is at most `maxAgeMs`, or with undefined
   * if no leader responds. `serve` must read synchronously.
   */
  whenRecent(maxAgeMs: number, serve: (ageMs: number | undefined) => void): void {
    const calledMs = this.#now();
    const { index, atMs } = this.#upToDate;
    const ageMs = calledMs - atMs;
    // Also check the index: `lastApplied` drops to 0 while a snapshot is being installed.
    if (maxAgeMs > 0 && ageMs <= maxAgeMs && index <= this.#state.lastApplied)
      return serve(Math.ceil(ageMs));
    const serveNow = (): void => {
      this.#upToDate = { index: this.#state.lastApplied, atMs: calledMs };
      serve(0);
    };
    this.whenUpToDate((isLeader) => {
      if (isLeader) return serveNow();
      this.#raft.readIndexOfLeader((readIndex) => {
        if (readIndex < 0) serve(undefined);
        else this.#state.whenApplied(readIndex, serveNow);
      });
    });
  }

  /** Waits until this node has applied every acknowledged write. Resolves to false if no leader responds. */
  tryBarrier(): Promise<boolean> {
    return new Promise((resolve) => this.whenRecent(0, (ageMs) => resolve(ageMs !== undefined)));
  }

  /** Like `tryBarrier`, but resolves to false unless this node is the leader. */
  tryLeaderBarrier(): Promise<boolean> {
    return new Promise((resolve) => this.whenUpToDate(resolve));
  }

  #confirmWithQuorum(serve: (isLeader: boolean) => void): void {
    const atMs = this.#now();
    this.#raft.readIndex((index) => {
      if (index < 0) return serve(false);
      this.#state.whenApplied(index, () => {
        this.#upToDate = { index: this.#state.lastApplied, atMs };
        serve(true);
      });
    });
  }
}

/** Returns true if this node is the leader or is in contact with one. */
export function hasLeader(raft: Pick<Raft, "status">): boolean {
  const { role, leader } = raft.status();
  return role === "leader" || (role === "follower" && leader !== -1);
}
