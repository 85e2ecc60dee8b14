import {
  OperationKind,
  Outcome,
  prefixRange,
  Relation,
  Target,
  type KvEntry,
  type KvReply,
  type Range,
} from "../../proto/keyValue.js";
import { equalBytes, toHex, toLatin1, noBytes } from "../../lib/bytes.js";
import { replicated } from "../../proto/limits.js";
import type { Calls } from "../calls/calls.js";
import type { Steps } from "../calls/requests.js";
import { checkInteger, ClerkError, isTemporary, type ClerkErrorCode } from "../errors.js";
import { readRest, readState } from "../list.js";
import { Changes } from "../watch/changes.js";
import { canTryAgain, createLeaseError, type LeaseOptions, type ManagedLease } from "./lease.js";
import type { LeaseManager } from "./leases.js";

export interface LockOptions extends LeaseOptions {
  /**
   * Maximum number of concurrent holders. Above 1, the lock acts as a semaphore. All clients must use the same value.
   * Default: 1.
   */
  readonly permits?: number | undefined;
}

/** A client's position in the queue. */
export interface Waiter {
  readonly lease: ManagedLease;
  readonly key: Uint8Array;
  /** Create revision of the key. */
  readonly token: number;
}

interface Joined {
  readonly member: Waiter;
  readonly reply: KvReply;
}

/**
 * A FIFO queue of clients, which implements locks and elections. Each client creates a key under a common prefix,
 * attached to its own lease. The `permits` keys with the lowest create revisions are the holders. A holder remains one
 * until its key is deleted, because create revisions only increase.
 */
export class WaitQueue {
  readonly #calls: Calls;
  readonly #leases: LeaseManager;
  readonly #keys: Range & { readonly keysOnly: true };

  constructor(calls: Calls, leases: LeaseManager, prefix: Uint8Array) {
    this.#calls = calls;
    this.#leases = leases;
    this.#keys = { ...prefixRange(prefix), keysOnly: true };
  }

  /** Resolves when the client becomes a holder. Once enqueued, it keeps waiting through cluster outages. */
  async enter(value: Uint8Array, options: LockOptions): Promise<Waiter> {
    const permits = getPermits(options);
    for (let hasJoined = false; ;) {
      try {
        const joined = await this.#join(value, options, {
          operations: [{ kind: OperationKind.read, read: this.#keys }],
        });
        hasJoined = true;
        return await this.#untilInFront(joined, options, permits);
      } catch (failure) {
        // A client that loses its lease while waiting rejoins at the tail of the queue.
        if (!canTryAgain(failure) && !(hasJoined && isTemporary(failure))) throw failure;
      }
    }
  }

  /** Like `enter`, but returns undefined instead of waiting. */
  async tryEnter(value: Uint8Array, options: LockOptions): Promise<Waiter | undefined> {
    const permits = getPermits(options);
    const isNewer = { target: Target.createRevision, relation: Relation.less };
    for (let revision = 0; ;) {
      // A permit was free at `revision`, so it is still free if no client has joined since.
      const { member, reply } = await this.#join(value, options, {
        compares: [{ ...this.#keys, ...isNewer, number: revision + 1 }],
        operations: [],
        otherwise: [{ kind: OperationKind.read, read: this.#keys }],
      });
      if (reply.outcome === Outcome.ok) {
        member.lease.acquired();
        return member;
      }
      const entries = await this.#getEntries(reply, 0, options);
      if (entries.length >= permits) return undefined;
      revision = reply.revision;
    }
  }

  async #join(value: Uint8Array, options: LockOptions, steps: Steps): Promise<Joined> {
    const toKey = (id: Uint8Array): Buffer =>
      Buffer.concat([this.#keys.key, Buffer.from(toHex(id))]);
    const { lease, reply } = await this.#leases.grant("lock", options, (id) => {
      const put = { kind: OperationKind.put, key: toKey(id), value, lease: id };
      return { ...steps, operations: [put, ...steps.operations] };
    });
    const member = { lease, key: toKey(lease.id), token: reply.revision };
    lease.lockKey = member;
    return { member, reply };
  }

  // --- waiting

  async #untilInFront(
    { member, reply }: Joined,
    options: LockOptions,
    permits: number,
  ): Promise<Waiter> {
    try {
      await this.#waitForPermit(member, await this.#getEntries(reply, 2, options), permits);
      member.lease.acquired();
      return member;
    } catch (error) {
      throw member.lease.abandon(error);
    }
  }

  async #waitForPermit(member: Waiter, first: readonly KvEntry[], permits: number): Promise<void> {
    const { lease, token } = member;
    let entries = first;
    let revision = token;
    let departures: Departures | undefined;
    try {
      for (;;) {
        const ahead = entries.filter(({ createRevision }) => createRevision < token);
        if (ahead.length < permits) break;
        ahead.sort((a, b) => a.createRevision - b.createRevision);
        // Watch only the nearest `permits` predecessors, to avoid a thundering herd on release. One extra predecessor
        // reveals when this client is next in line, which saves a read on acquisition.
        const watched = ahead.slice(-permits - 1);
        if (departures === undefined || !departures.covers(watched)) {
          departures?.stop();
          departures = new Departures(this.#calls, this.#keys, watched, member, revision + 1);
        }
        const leftAt = await departures.oneLeaves(watched);
        if (leftAt > 0 && ahead.length === permits) break;
        ({ entries, revision } = await this.#readAt(leftAt, lease.signal));
        if (!entries.some(({ createRevision }) => createRevision === token)) throw hasLeft();
      }
    } finally {
      departures?.stop();
    }
    lease.signal.throwIfAborted();
  }

  // --- reading

  /**
   * Reads the queue at `revision` (0 for the latest). Reading a past revision skips the quorum check, and is safe
   * because a deleted waiter never regains its position.
   */
  async #readAt(revision: number, signal: AbortSignal): ReturnType<typeof readState> {
    try {
      return await readState(this.#calls, [this.#keys], { signal }, revision);
    } catch (error) {
      const isUnknown = error instanceof ClerkError && unknownRevision.has(error.code);
      if (revision === 0 || !isUnknown) throw error;
      return readState(this.#calls, [this.#keys], { signal });
    }
  }

  /** Returns the entries read by the transaction's operation at `index`. */
  async #getEntries(
    reply: KvReply,
    index: number,
    options: LockOptions,
  ): Promise<readonly KvEntry[]> {
    const result = reply.results[index];
    // The original reply was lost, and its revision has since been compacted.
    if (result === undefined) return (await readState(this.#calls, [this.#keys], options)).entries;
    const rest = await readRest(this.#calls, this.#keys, result, reply.revision, options);
    return [...result.entries, ...rest];
  }
}

/** Watches for the deletion of specific waiters' keys. */
class Departures {
  readonly #changes: Changes;
  readonly #own: Uint8Array;
  readonly #keys: Set<string>;

  constructor(calls: Calls, queue: Range, others: readonly KvEntry[], own: Waiter, from: number) {
    this.#own = own.key;
    this.#keys = toKeySet(others);
    const each = [...others, own].map(({ key }) => ({ key, end: noBytes }));
    // Watch the whole queue if the semaphore has more permits than a request can have ranges.
    const ranges = each.length > replicated.maxRequestItems ? [queue] : each;
    // Watch on the leader, which applies deletions first.
    this.#changes = new Changes(calls, ranges, from, false, own.lease.signal, calls.leader);
  }

  /** Returns whether all of `others` are being watched, as `oneLeaves` requires. */
  covers(others: readonly KvEntry[]): boolean {
    return others.every(({ key }) => this.#keys.has(toLatin1(key)));
  }

  /**
   * Resolves to the revision at which one of `others` was deleted, or 0 if it has been compacted. Rejects if this
   * client's own key was also deleted, for example with the whole queue.
   */
  async oneLeaves(others: readonly KvEntry[]): Promise<number> {
    const keys = toKeySet(others);
    for (
      let reply = await this.#changes.next();
      reply !== null;
      reply = await this.#changes.next()
    ) {
      const left = reply.events.filter(({ entry }) => entry.version === 0);
      if (left.some(({ entry }) => equalBytes(entry.key, this.#own))) throw hasLeft();
      if (left.some(({ entry }) => keys.has(toLatin1(entry.key)))) return reply.revision;
    }
    // The watch missed events, so it can no longer be reused.
    this.#keys.clear();
    return 0;
  }

  stop(): void {
    this.#changes.stop();
  }
}

function toKeySet(entries: readonly KvEntry[]): Set<string> {
  return new Set(entries.map(({ key }) => toLatin1(key)));
}

/** Errors for a revision that was compacted, or lost when an older backup was restored. */
const unknownRevision: ReadonlySet<ClerkErrorCode> = new Set(["COMPACTED", "FUTURE_REVISION"]);

function hasLeft(): ClerkError {
  return createLeaseError("no longer in the wait queue");
}

function getPermits({ permits = 1 }: LockOptions): number {
  checkInteger(permits, 1, "permits");
  return permits;
}
