import { OperationKind, Outcome, Relation, Target } from "../../proto/keyValue.js";
import type { QueueStore, Waiter, WaitQueue } from "./waitQueue.js";
import type { CallOptions } from "../calls/call.js";
import type { Calls } from "../calls/calls.js";
import { rawReply, ReadCall } from "../calls/callKinds.js";
import { ClerkError, isTemporary, type ClerkErrorCode } from "../clerkError.js";
import { Changes } from "../watch/changes.js";
import { canTryAgain, createLeaseError, type LeaseOptions, type ManagedLease } from "./lease.js";
import type { LeaseManager } from "./leaseManager.js";

export interface Holder extends Waiter {
  readonly lease: ManagedLease;
}

/** Errors for a revision that was compacted, or lost when an older backup was restored. */
const unknownRevision: ReadonlySet<ClerkErrorCode> = new Set(["COMPACTED", "FUTURE_REVISION"]);

/** Runs a `WaitQueue` over the Clerk's calls. Each waiter has its own lease, and leaves the queue by revoking it. */
export class QueueClient {
  readonly #calls: Calls;
  readonly #leases: LeaseManager;

  constructor(calls: Calls, leases: LeaseManager) {
    this.#calls = calls;
    this.#leases = leases;
  }

  /** Resolves when the client becomes a holder. Once enqueued, it keeps waiting through cluster outages. */
  async enter(queue: WaitQueue, value: Uint8Array, options: LeaseOptions): Promise<Holder> {
    for (let hasJoined = false; ;) {
      let lease: ManagedLease | undefined;
      try {
        const granted = await this.#leases.grant("lock", options, (id) => ({
          operations: queue.join(id, value),
        }));
        const { revision, results } = granted.reply;
        lease = granted.lease;
        hasJoined = true;
        const waiter = { lease, key: queue.getKey(lease.id), token: revision };
        lease.lockKey = waiter;
        // The results are missing if the reply was lost and its revision has since been compacted.
        const joined = results[2] && { revision, entries: results[2].entries };
        if ((await queue.wait(this.open({ signal: lease.signal }), waiter, joined)) === undefined)
          throw createLeaseError("no longer in the wait queue");
        lease.signal.throwIfAborted();
        lease.acquired();
        return waiter;
      } catch (error) {
        // A client that loses its lease while waiting rejoins at the tail of the queue.
        const failure = lease?.abandon(error) ?? error;
        if (!canTryAgain(failure) && !(hasJoined && isTemporary(failure))) throw failure;
      }
    }
  }

  /** Like `enter`, but returns undefined instead of waiting, and writes nothing in that case. */
  async tryEnter(
    queue: WaitQueue,
    value: Uint8Array,
    options: LeaseOptions,
  ): Promise<Holder | undefined> {
    const isOlder = { ...queue.range, target: Target.createRevision, relation: Relation.less };
    const count = { kind: OperationKind.read, read: { ...queue.range, countOnly: true } };
    for (let freeAt = 0; ;) {
      // A permit was free at `freeAt`, so it is still free if no client has joined since.
      const { lease, reply } = await this.#leases.grant("lock", options, (id) => ({
        compares: [{ ...isOlder, number: freeAt + 1 }],
        operations: queue.join(id, value),
        otherwise: [count],
      }));
      if (reply.outcome === Outcome.ok) {
        lease.acquired();
        lease.lockKey = { key: queue.getKey(lease.id), token: reply.revision };
        return { ...lease.lockKey, lease };
      }
      const [result] = reply.results;
      if (result === undefined) continue;
      if (result.count >= queue.permits) return undefined;
      freeAt = reply.revision;
    }
  }

  /** Returns a store whose calls use `options`. */
  open(options: CallOptions): QueueStore {
    const calls = this.#calls;
    return {
      async read(read, revision) {
        const request = { reads: [read], revision };
        try {
          const reply = await calls.run(() => new ReadCall("lock", request, rawReply, options));
          return { revision: reply.revision, entries: reply.results[0]!.entries };
        } catch (error) {
          if (error instanceof ClerkError && unknownRevision.has(error.code)) return null;
          throw error;
        }
      },
      async *watch(ranges, from) {
        // Watch on the leader, which applies deletions first.
        const changes = new Changes(calls, ranges, from, false, options.signal, calls.leader);
        try {
          for (let reply = await changes.next(); reply !== null; reply = await changes.next())
            yield reply.events;
        } finally {
          changes.stop();
        }
      },
    };
  }
}
