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
  /** How many clients may be in front at the same time. */
  readonly permits?: number | undefined;
}

/** A client in the queue. */
export interface Member {
  readonly lease: KeptLease;
  readonly key: Uint8Array;
  /** The revision that created the key. */
  readonly token: number;
}

interface Joined {
  readonly member: Member;
  readonly reply: KvReply;
}

/**
 * Clients in the order in which they came. Each has a key below a common prefix, which belongs to a lease of
 * its own. The keys with the lowest create revisions are in front, as many as there are permits. A client
 * that is in front stays there until its key is deleted, because create revisions only grow.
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

  /** Resolves when the client is in front. Once it has joined the queue, it waits however long the cluster is away. */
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
        // If the client has lost its lease while it waited, it goes to the end of the queue.
        if (!canTryAgain(failure) && !(hasJoined && isTemporary(failure))) throw failure;
      }
    }
  }

  /** As `enter`, but gives undefined when the client would have to wait. */
  async tryEnter(value: Uint8Array, options: QueueOptions): Promise<Member | undefined> {
    const permits = permitsOf(options);
    const isNewer = { target: Target.createRevision, relation: Relation.less };
    for (let revision = 0; ;) {
      // At `revision` there was room. So there is still room if nobody has come since.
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
        // As long as the last `permits` of them are there, enough clients are ahead. So a release wakes few others.
        // When one more than these leaves, this client learns that it is next, and need not ask when its turn comes.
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
   * The queue at `revision`, which the leader shows without asking the others; 0: at the newest. An old revision is
   * enough, because a client that has left never gets its old place again.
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

  /** The entries that the step at `index` of a transaction has read. */
  async #entriesOf(
    reply: KvReply,
    index: number,
    options: QueueOptions,
  ): Promise<readonly KvEntry[]> {
    const result = reply.results[index];
    // The reply was lost, and the history no longer has the revision.
    if (result === undefined) return (await readState(this.#calls, [this.#keys], options)).entries;
    const rest = await readRest(this.#calls, this.#keys, result, reply.revision, options);
    return [...result.entries, ...rest];
  }
}

/** A watch on some clients in a queue. */
class Departures {
  readonly #changes: Changes;
  readonly #own: Uint8Array;
  readonly #keys: Set<string>;

  constructor(calls: Calls, queue: Range, others: readonly KvEntry[], own: Member, from: number) {
    this.#own = own.key;
    this.#keys = namesOf(others);
    const each = [...others, own].map(({ key }) => ({ key, end: noBytes }));
    // A semaphore with more permits than a request can have ranges watches the whole queue.
    const ranges = each.length > replicated.maxRequestItems ? [queue] : each;
    // The leader knows first that somebody has left.
    this.#changes = new Changes(calls, ranges, from, false, own.lease.signal, calls.leader);
  }

  get history(): Uint8Array {
    return this.#changes.history;
  }

  /** Whether `oneLeaves` can be called for these clients. */
  covers(others: readonly KvEntry[]): boolean {
    return others.every(({ key }) => this.#keys.has(latin1Of(key)));
  }

  /**
   * Resolves with a revision at which one of `others` has left; 0 when the history does not reach back far enough.
   * Rejects if this client has left, too: somebody may have deleted the keys of all.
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
    // The watch has missed changes, so it covers nobody any more.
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

/** The history has lost the revision, or a backup with an older one was restored. */
const unknownRevision: ReadonlySet<ClerkErrorCode> = new Set(["COMPACTED", "FUTURE_REVISION"]);

function hasLeft(): ClerkError {
  return leaseEnded("the client is no longer in the queue");
}

function permitsOf({ permits = 1 }: QueueOptions): number {
  checkWhole(permits, 1, "permits");
  return permits;
}
