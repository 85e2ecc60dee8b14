import type { RaftEnvironment } from "../../lib/environment.js";
import { Outcome, type KeepAliveReply, type KeepAliveRequest } from "../../proto/keyValue.js";
import type { Raft } from "../../raft/raft.js";
import type { AppliedState } from "./appliedState.js";
import type { LeaseExpiry } from "./expiry.js";

export interface KeepAlivesConfig {
  readonly raft: Pick<Raft, "leaseRead" | "leaseHolds" | "readIndex" | "leaderHint">;
  readonly environment: Pick<RaftEnvironment, "schedule">;
  readonly expiry: Pick<LeaseExpiry, "hold" | "renew" | "look">;
  readonly state: Pick<AppliedState, "whenApplied">;
}

type Done = (reply: KeepAliveReply) => void;

/** The calls received in one event-loop iteration. `done[i]` responds to `requests[i]`. */
interface Batch {
  readonly requests: KeepAliveRequest[];
  readonly done: Done[];
}

/**
 * Implements KeepAlive. Renewals are not replicated, so one is valid only if this node was still the leader when the
 * request arrived. Leadership is confirmed once for all calls of an event-loop iteration.
 */
export class KeepAlives {
  readonly #config: KeepAlivesConfig;
  #arrived: Batch = { requests: [], done: [] };

  constructor(config: KeepAlivesConfig) {
    this.#config = config;
  }

  call(request: KeepAliveRequest, done: Done): void {
    const { requests, done: waiting } = this.#arrived;
    if (requests.length === 0) this.#config.environment.schedule(() => this.#confirm());
    requests.push(request);
    waiting.push(done);
  }

  #confirm(): void {
    const batch = this.#arrived;
    this.#arrived = { requests: [], done: [] };
    const { raft, expiry, state } = this.#config;
    const release = expiry.hold();
    const answer = (isLeader: boolean): void => {
      release();
      this.#answer(batch, isLeader);
    };
    const lease = raft.leaseRead();
    if (lease === null) this.#askMajority(answer);
    else
      state.whenApplied(lease.index, () => {
        if (raft.leaseHolds(lease)) answer(true);
        else this.#askMajority(answer);
      });
  }

  #askMajority(answer: (isLeader: boolean) => void): void {
    this.#config.raft.readIndex((index) => {
      if (index < 0) answer(false);
      else this.#config.state.whenApplied(index, () => answer(true));
    });
  }

  #answer({ requests, done }: Batch, isLeader: boolean): void {
    const { raft, expiry } = this.#config;
    for (const [i, { leases, look }] of requests.entries()) {
      const answer = (): number[] | null => (look ? expiry.look(leases) : expiry.renew(leases));
      const ttlMs = isLeader ? answer() : null;
      if (ttlMs !== null) done[i]!({ outcome: Outcome.ok, leader: 0, ttlMs });
      else done[i]!({ outcome: Outcome.wrongLeader, leader: raft.leaderHint, ttlMs: [] });
    }
  }
}
