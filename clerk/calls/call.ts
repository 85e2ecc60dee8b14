import type { AbortListener } from "../../lib/abortListeners.js";
import type { OptionNames } from "../../lib/optionNames.js";
import type { KnownNode } from "./nodeTable.js";
import type { Attempt, AttemptDone, AttemptFailure, NodeReply, ServerNode } from "./serverNode.js";
import type { Session } from "./session.js";

function ignore(): void {}

/** The deadline and cancellation of one Clerk call. */
export interface CallOptions {
  /**
   * Timeout for the whole call in milliseconds, including retries and time in the Clerk's queue. `Infinity` disables
   * it. With 0 or less, the call fails with TIMEOUT without being sent. Default: the Clerk's `timeoutMs`.
   */
  readonly timeoutMs?: number | undefined;
  /** Aborting it fails the call with CANCELLED. A write may still be applied: see `ClerkError.mayHaveHappened`. */
  readonly signal?: AbortSignal | undefined;
}

export const callOptionNames: OptionNames<CallOptions> = { timeoutMs: true, signal: true };

/**
 * State of one Clerk call, from submission until it settles. requests.ts has a subclass for each RPC method.
 *
 * ```text
 * queued --> trying <--> sleeping (backoff) --> settled
 *    ^---------' (requeued: its session expired, or the node uses protocol v1)
 * ```
 */
export abstract class Call<Result = never> implements AbortListener {
  /** Operation name for error messages, such as "put". */
  readonly name: string;
  /** Size of all keys and values in the request. */
  readonly bytes: number;
  readonly timeoutMs: number | undefined;
  readonly signal: AbortSignal | undefined;
  /** Absolute deadline on the environment's clock. Set on submission. */
  deadline = Infinity;
  resolve: (result: Result) => void = ignore;
  reject: (error: Error) => void = ignore;
  settled = false;
  /** Whether the call counts toward `maxCallsInFlight`. */
  inFlight = false;

  /** Links of the intrusive list that holds the call. Maintained by `CallList`. */
  list: CallList | null = null;
  previous: Call | null = null;
  next: Call | null = null;
  /** Order of submission. */
  sequence = 0;

  /** Time of the call's next wake-up or deadline. Maintained by `Schedule`. */
  dueAt = 0;
  scheduleIndex = -1;

  /** The session that allocated this write's request ID; null if it has none. */
  session: Session | null = null;
  requestId = 0;

  /** Whether any node may serve the call, in which case the nearest is used. Otherwise it goes to the leader. */
  readonly isForAnyNode: boolean;
  /** With `isForAnyNode`: the node to try instead of the nearest one. Advances after each failure. */
  preferredNode: KnownNode | null = null;
  /** Target of the latest attempt. */
  node: KnownNode | null = null;
  /** Lower bound on the send time of the attempt that produced the reply. */
  sentAt = 0;
  /** The in-flight attempt. */
  attempt: Attempt | null = null;
  /** Completion callback shared by all attempts, created lazily. */
  done: AttemptDone<NodeReply> | null = null;
  /** Number of failed attempts since the last backoff. */
  failuresInRound = 0;
  /** Number of backoffs so far. */
  rounds = 0;
  /** Whether any attempt may have reached a node. */
  reached = false;
  /** Whether any attempt of this write has an unknown outcome. */
  ambiguous = false;
  /** The node that caused `lastFailure`. */
  failedNode: KnownNode | null = null;
  lastFailure: AttemptFailure | null = null;
  /** The nodes whose latest failure showed that they belong to another cluster. */
  foreignNodes: Map<KnownNode, AttemptFailure> | null = null;
  /** Called when `signal` is aborted before the call is settled. */
  onAbort: () => void = ignore;

  readonly #toResult: (reply: never) => unknown;

  /** @param toResult converts the reply to the call's result. */
  constructor(
    name: string,
    bytes: number,
    toResult: (reply: never) => Result,
    options: CallOptions | undefined,
    isForAnyNode = false,
  ) {
    this.name = name;
    this.bytes = bytes;
    this.#toResult = toResult;
    this.isForAnyNode = isForAnyNode;
    this.timeoutMs = options?.timeoutMs;
    this.signal = options?.signal;
  }

  /** Whether the call needs a session for deduplication. */
  get isWrite(): boolean {
    return false;
  }

  /** Whether the call bypasses the queue and `maxCallsInFlight`. */
  get isUrgent(): boolean {
    return false;
  }

  /** Starts an attempt, which calls `done` on completion. */
  abstract send(node: ServerNode, timeoutMs: number): Attempt;

  succeed(reply: NodeReply): void {
    try {
      this.resolve(this.#toResult(reply as never) as Result);
    } catch (error) {
      this.reject(error as Error);
    }
  }

  /** The value of `ClerkError.mayHaveHappened` if the call were to fail now. */
  get mayHaveHappened(): boolean {
    return this.isWrite && (this.ambiguous || this.attempt?.sent === true);
  }
}

/** Intrusive doubly linked list of calls. A call is in at most one list. */
export class CallList {
  #head: Call | null = null;
  #tail: Call | null = null;
  #count = 0;

  get size(): number {
    return this.#count;
  }

  get first(): Call | null {
    return this.#head;
  }

  push(call: Call): void {
    this.#link(call, this.#tail, null);
  }

  unshift(call: Call): void {
    this.#link(call, null, this.#head);
  }

  shift(): Call | null {
    const call = this.#head;
    if (call !== null) this.remove(call);
    return call;
  }

  /** `call` must be in this list. */
  remove(call: Call): void {
    if (call.previous === null) this.#head = call.next;
    else call.previous.next = call.next;
    if (call.next === null) this.#tail = call.previous;
    else call.next.previous = call.previous;
    call.previous = null;
    call.next = null;
    call.list = null;
    this.#count--;
  }

  #link(call: Call, previous: Call | null, next: Call | null): void {
    call.list = this;
    call.previous = previous;
    call.next = next;
    if (previous === null) this.#head = call;
    else previous.next = call;
    if (next === null) this.#tail = call;
    else next.previous = call;
    this.#count++;
  }
}

/** Calls waiting to start. Writes are queued separately, because they may also have to wait for a session. */
export class CallQueue {
  readonly #reads = new CallList();
  readonly #writes = new CallList();

  get size(): number {
    return this.#reads.size + this.#writes.size;
  }

  get firstRead(): Call | null {
    return this.#reads.first;
  }

  get firstWrite(): Call | null {
    return this.#writes.first;
  }

  takeRead(): Call | null {
    return this.#reads.shift();
  }

  takeWrite(): Call | null {
    return this.#writes.shift();
  }

  add(call: Call): void {
    this.#getList(call).push(call);
  }

  /** Requeues a call at the head, because it is older than all queued calls. */
  putBack(call: Call): void {
    this.#getList(call).unshift(call);
  }

  #getList(call: Call): CallList {
    return call.isWrite ? this.#writes : this.#reads;
  }
}
