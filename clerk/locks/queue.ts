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
import { equalBytes, hexOf, latin1Of, noBytes } from "../../lib/bytes.js";
import { replicated } from "../../proto/limits.js";
import type { Calls } from "../calls/calls.js";
import type { Steps } from "../calls/requests.js";
import { checkWhole, ClerkError, isTemporary, type ClerkErrorCode } from "../errors.js";
import { readRest, readState } from "../list.js";
import { Changes } from "../watch/changes.js";
import { canTryAgain, leaseEnded, type KeptLease, type LeaseOptions } from "./lease.js";
import type { Leases } from "./leases.js";

export interface QueueOptions extends LeaseOptions {
  /** Maximum number of concurrent holders. */
  readonly permits?: number | undefined;
}

/** A client's position in the queue. */
export interface Member {
  readonly lease: KeptLease;
  readonly key: Uint8Array;
  /** Create revision of the key. */
  readonly token: number;
}

interface Joined {
  readonly member: Member;
  readonly reply: KvReply;
}

/**
 * A FIFO queue of clients, which implements locks and elections. Each client creates a key under a common prefix,
 * attached to its own lease. The `permits` keys with the lowest create revisions are the holders. A holder remains one
 * until its key is deleted, because create revisions only increase.
 */
export class Queue {
  readonly #calls: Calls;
  readonly #leases: Leases;
  readonly #keys: Range & { readonly keysOnly: true };

  constructor(calls: Calls, leases: Leases, prefix: Uint8Array) {
    this.#calls = calls;
    this.#leases = leases;
    this.#keys = { ...prefixRange(prefix), keysOnly: true };
  }

  /** Resolves when the client becomes a holder. Once enqueued, it keeps waiting through cluster outages. */
  async enter(value: Uint8Array, options: QueueOptions): Promise<Member> {
    const permits = permitsOf(options);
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
  async tryEnter(value: Uint8Array, options: QueueOptions): Promise<Member | undefined> {
    const permits = permitsOf(options);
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
      const entries = await this.#entriesOf(reply, 0, options);
      if (entries.length >= permits) return undefined;
      revision = reply.revision;
    }
  }

  async #join(value: Uint8Array, options: QueueOptions, steps: Steps): Promise<Joined> {
    const keyOf = (id: Uint8Array): Buffer =>
      Buffer.concat([this.#keys.key, Buffer.from(hexOf(id))]);
    const { lease, reply } = await this.#leases.grant("lock", options, (id) => {
      const put = { kind: OperationKind.put, key: keyOf(id), value, lease: id };
      return { ...steps, operations: [put, ...steps.operations] };
    });
    const member = { lease, key: keyOf(lease.id), token: reply.revision };
    lease.place = member;
    return { member, reply };
  }

  // --- waiting

  async #untilInFront(
    { member, reply }: Joined,
    options: QueueOptions,
    permits: number,
  ): Promise<Member> {
    try {
      await this.#waitForTurn(member, await this.#entriesOf(reply, 2, options), permits);
      member.lease.acquired();
      return member;
    } catch (error) {
      throw member.lease.abandon(error);
    }
  }

  async #waitForTurn(member: Member, first: readonly KvEntry[], permits: number): Promise<void> {
    const { lease, token } = member;
    let entries = first;
    let revision = token;
    let departures: Departures | undefined;
    try {
      for (;;) {
        const ahead = entries.filter(({ createRevision }) => createRevision < token);
        if (ahead.length < permits) break;
        ahead.sort((a, b) => a.createRevision - b.createRevision);
        // Watching only the nearest `permits` predecessors avoids a thundering herd on release. Watching one more tells
        // this client when it is next, which saves a read when it becomes a holder.
        const watched = ahead.slice(-permits - 1);
        if (departures === undefined || !departures.covers(watched)) {
          departures?.stop();
          departures = new Departures(this.#calls, this.#keys, watched, member, revision + 1);
        }
        const leftAt = await departures.oneLeaves(watched);
        lease.wonIn = departures.history;
        if (leftAt > 0 && ahead.length === permits) break;
        ({ entries, revision, history: lease.wonIn } = await this.#readAt(leftAt, lease.signal));
        if (!entries.some(({ createRevision }) => createRevision === token)) throw hasLeft();
      }
    } finally {
      departures?.stop();
    }
    lease.signal.throwIfAborted();
  }

  // --- reading

  /**
   * Reads the queue at `revision`, or at the latest revision for 0. The leader serves past revisions without a quorum
   * check, and they suffice because a departed client never regains its position.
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
  async #entriesOf(
    reply: KvReply,
    index: number,
    options: QueueOptions,
  ): Promise<readonly KvEntry[]> {
    const result = reply.results[index];
    // The original reply was lost, and its revision has since been compacted.
    if (result === undefined) return (await readState(this.#calls, [this.#keys], options)).entries;
    const rest = await readRest(this.#calls, this.#keys, result, reply.revision, options);
    return [...result.entries, ...rest];
  }
}

/** Watches for specific clients to leave a queue. */
class Departures {
  readonly #changes: Changes;
  readonly #own: Uint8Array;
  readonly #keys: Set<string>;

  constructor(calls: Calls, queue: Range, others: readonly KvEntry[], own: Member, from: number) {
    this.#own = own.key;
    this.#keys = namesOf(others);
    const each = [...others, own].map(({ key }) => ({ key, end: noBytes }));
    // Watch the whole queue if the semaphore has more permits than a request can have ranges.
    const ranges = each.length > replicated.maxRequestItems ? [queue] : each;
    // Watch on the leader, which applies deletions first.
    this.#changes = new Changes(calls, ranges, from, false, own.lease.signal, calls.leader);
  }

  get history(): Uint8Array {
    return this.#changes.history;
  }

  /** Returns whether all of `others` are being watched, as `oneLeaves` requires. */
  covers(others: readonly KvEntry[]): boolean {
    return others.every(({ key }) => this.#keys.has(latin1Of(key)));
  }

  /**
   * Resolves to a revision at which one of `others` left, or to 0 if that history has been compacted. Rejects if this
   * client's own key was deleted too, as happens when the whole queue is deleted.
   */
  async oneLeaves(others: readonly KvEntry[]): Promise<number> {
    const keys = namesOf(others);
    for (
      let reply = await this.#changes.next();
      reply !== null;
      reply = await this.#changes.next()
    ) {
      const left = reply.events.filter(({ entry }) => entry.version === 0);
      if (left.some(({ entry }) => equalBytes(entry.key, this.#own))) throw hasLeft();
      if (left.some(({ entry }) => keys.has(latin1Of(entry.key)))) return reply.revision;
    }
    // The watch missed events, so it can no longer be reused.
    this.#keys.clear();
    return 0;
  }

  stop(): void {
    this.#changes.stop();
  }
}

function namesOf(entries: readonly KvEntry[]): Set<string> {
  return new Set(entries.map(({ key }) => latin1Of(key)));
}

/** Errors for a revision that was compacted, or lost when an older backup was restored. */
const unknownRevision: ReadonlySet<ClerkErrorCode> = new Set(["COMPACTED", "FUTURE_REVISION"]);

function hasLeft(): ClerkError {
  return leaseEnded("the client is no longer in the queue");
}

function permitsOf({ permits = 1 }: QueueOptions): number {
  checkWhole(permits, 1, "permits");
  return permits;
}
