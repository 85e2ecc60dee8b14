import type { RaftEnvironment } from "../../lib/environment.js";
import { Outcome, type KeepAliveReply, type KeepAliveRequest } from "../../proto/keyValue.js";
import type { Raft } from "../../raft/raft.js";
import type { LeaseExpiry } from "./expiry.js";
import type { LinearizableReads } from "./linearizableReads.js";

export interface KeepAlivesConfig {
  readonly raft: Pick<Raft, "leaderHint">;
  readonly environment: Pick<RaftEnvironment, "schedule">;
  readonly expiry: Pick<LeaseExpiry, "hold" | "renew" | "peek">;
  readonly reads: Pick<LinearizableReads, "whenUpToDate">;
}

type KeepAliveCallback = (reply: KeepAliveReply) => void;

/** The calls received in one event-loop iteration. `done[i]` responds to `requests[i]`. */
interface Batch {
  readonly requests: KeepAliveRequest[];
  readonly done: KeepAliveCallback[];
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

  call(request: KeepAliveRequest, done: KeepAliveCallback): void {
    const { requests, done: waiting } = this.#arrived;
    if (requests.length === 0) this.#config.environment.schedule(() => this.#confirm());
    requests.push(request);
    waiting.push(done);
  }

  #confirm(): void {
    const batch = this.#arrived;
    this.#arrived = { requests: [], done: [] };
    const { expiry, reads } = this.#config;
    const release = expiry.hold();
    reads.whenUpToDate((isLeader) => {
      release();
      this.#respond(batch, isLeader);
    });
  }

  #respond({ requests, done }: Batch, isLeader: boolean): void {
    const { raft, expiry } = this.#config;
    for (const [i, { leases, queryOnly }] of requests.entries()) {
      const respond = (): number[] | null =>
        queryOnly ? expiry.peek(leases) : expiry.renew(leases);
      const ttlMs = isLeader ? respond() : null;
      if (ttlMs !== null) done[i]!({ outcome: Outcome.ok, leader: 0, ttlMs });
      else done[i]!({ outcome: Outcome.wrongLeader, leader: raft.leaderHint, ttlMs: [] });
    }
  }
}
