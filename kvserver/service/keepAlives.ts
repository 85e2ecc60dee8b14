import type { RaftEnvironment } from "../../lib/environment.js";
import { Outcome, type KeepAliveReply, type KeepAliveRequest } from "../../proto/keyValue.js";
import type { Raft } from "../../raft/raft.js";
import { encodeLeaseEntry } from "../op/leaseEntry.js";
import type { KvStateMachine } from "../state/stateMachine.js";
import type { LinearizableReads } from "./linearizableReads.js";
import type { LogClock } from "./logClock.js";
import type { WaitApplyCh } from "./waitApplyCh.js";

export interface KeepAlivesConfig {
  readonly raft: Pick<Raft, "leaderHint" | "start">;
  readonly environment: Pick<RaftEnvironment, "schedule" | "setTimer">;
  readonly clock: Pick<LogClock, "timeMs">;
  readonly state: { readonly machine: Pick<KvStateMachine, "leases" | "isNative"> };
  readonly waitApplyCh: Pick<WaitApplyCh<unknown>, "add">;
  readonly reads: Pick<LinearizableReads, "whenUpToDate">;
}

interface KeepAliveCall {
  readonly leases: readonly Uint8Array[];
  readonly done: (reply: KeepAliveReply) => void;
}

/** A batch is proposed as soon as it has this many leases, which bounds the size of its entry. */
const maxBatchLeases = 1024;
/** Delay before a batch is proposed again, if the leader is overloaded or is transferring leadership. */
const retryMs = 10;

/**
 * Implements KeepAlive. Renewals are replicated, so every later leader honors them. All renewals of an event-loop
 * iteration share one log entry.
 */
export class KeepAlives {
  readonly #config: KeepAlivesConfig;
  #batch: KeepAliveCall[] = [];
  #batchLeases = 0;

  constructor(config: KeepAlivesConfig) {
    this.#config = config;
  }

  /** Calls `done` once, with `wrongLeader` unless this node is the leader. */
  call({ leases, queryOnly }: KeepAliveRequest, done: KeepAliveCall["done"]): void {
    const { environment, state } = this.#config;
    // A cluster that may contain C++ nodes has no leases, and can't apply a Lease entry.
    if (queryOnly || !state.machine.isNative) return this.#query([{ leases, done }]);
    if (this.#batch.push({ leases, done }) === 1) environment.schedule(() => this.#flush());
    this.#batchLeases += leases.length;
    if (this.#batchLeases >= maxBatchLeases) this.#flush();
  }

  #flush(): void {
    this.#batchLeases = 0;
    if (this.#batch.length > 0) this.#renew(this.#batch.splice(0));
  }

  #renew(calls: readonly KeepAliveCall[]): void {
    const { raft, environment, clock, state, waitApplyCh } = this.#config;
    const ids = calls.flatMap(({ leases }) => leases);
    const { index, term, rejection } = raft.start(encodeLeaseEntry(clock.timeMs, ids));
    // Nothing can be logged, so the log clock stops and each lease keeps its remaining time.
    if (rejection === "diskIsLow") return this.#query(calls);
    if (rejection !== null) return void environment.setTimer(retryMs, () => this.#renew(calls));
    if (index < 0) return this.#redirect(calls);
    waitApplyCh.add(index, {
      term,
      applied: () => this.#respond(calls, (lease) => state.machine.leases.ttlMs(lease)),
      lost: () => this.#redirect(calls),
    });
  }

  /** Responds with the remaining lifetimes. */
  #query(calls: readonly KeepAliveCall[]): void {
    const { reads, clock, state } = this.#config;
    reads.whenUpToDate((isLeader) => {
      if (!isLeader) return this.#redirect(calls);
      const { timeMs } = clock;
      this.#respond(calls, (lease) => state.machine.leases.leftMs(lease, timeMs));
    });
  }

  #respond(calls: readonly KeepAliveCall[], getLifetimeMs: (lease: number) => number): void {
    const table = this.#config.state.machine.leases;
    for (const { leases, done } of calls) {
      const handles = leases.map((id) => table.find(id));
      const ttlMs = handles.map((lease) => (lease === 0 ? 0 : getLifetimeMs(lease)));
      done({ outcome: Outcome.ok, leader: 0, ttlMs });
    }
  }

  #redirect(calls: readonly KeepAliveCall[]): void {
    const leader = this.#config.raft.leaderHint;
    for (const { done } of calls) done({ outcome: Outcome.wrongLeader, leader, ttlMs: [] });
  }
}
