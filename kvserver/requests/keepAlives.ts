import { Outcome, type KeepAliveReply, type KeepAliveRequest } from "../../proto/keyValue.js";
import { MprpcController } from "../../rpc/mprpcController.js";
import { encodeLeaseEntry } from "../state/log/leaseEntry.js";
import type { ServiceParts } from "./serviceParts.js";
import type { RequestError } from "../../cluster/requestError.js";

export type KeepAlivesConfig = Pick<
  ServiceParts,
  "raft" | "environment" | "clock" | "state" | "reads" | "requests" | "proposals"
>;

interface KeepAliveCall {
  readonly leases: readonly Uint8Array[];
  readonly done: (reply: KeepAliveReply) => void;
}

/** A batch is proposed as soon as it has this many leases, which bounds the size of its entry. */
const maxBatchLeases = 1024;
/** Delay before a batch is proposed again, if the leader is overloaded. */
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
    const { environment, state, reads } = this.#config;
    if (queryOnly) return this.#query([{ leases, done }]);
    // C++ nodes can't apply a Lease entry. A new leader knows only after catching up whether there may be any.
    if (!state.machine.isNative)
      return reads.whenUpToDate(() =>
        this.call({ leases, queryOnly: !state.machine.isNative }, done),
      );
    if (this.#batch.push({ leases, done }) === 1) environment.schedule(() => this.#flush());
    this.#batchLeases += leases.length;
    if (this.#batchLeases >= maxBatchLeases) this.#flush();
  }

  #flush(): void {
    this.#batchLeases = 0;
    if (this.#batch.length > 0) this.#renew(this.#batch.splice(0));
  }

  #renew(calls: readonly KeepAliveCall[]): void {
    const { environment, state, requests, proposals } = this.#config;
    const ids = calls.flatMap(({ leases }) => leases);
    const request = requests.add(new MprpcController(), (error: RequestError | null) => {
      if (error === null) this.#respond(calls, (lease) => state.machine.leases.ttlMs(lease));
      // Nothing can be logged, so the log clock stops and each lease keeps its remaining time.
      else if (error.reason === "diskFull") this.#query(calls);
      else if (error.reason === "overloaded")
        environment.setTimer(retryMs, () => this.#renew(calls));
      else this.#redirect(calls);
    });
    const command = encodeLeaseEntry(0, ids);
    const applied = (): void => request.finish(null);
    proposals.propose({ request, command, leaderOnly: true, output: null, applied });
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
