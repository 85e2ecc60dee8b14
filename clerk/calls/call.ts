import type { AbortListener } from "../../lib/abortListeners.js";
import type { OptionNames } from "../../lib/optionNames.js";
import type { Outcome } from "../../proto/keyValue.js";
import type { KnownNode } from "./nodeTable.js";
import type { Attempt, AttemptDone, AttemptFailure, ServerNode } from "./serverNode.js";
import type { Session } from "./session.js";

function ignore(): void {}

/** What all replies have in common. */
export interface NodeReply {
  readonly outcome: Outcome;
  /** The leader's id plus 1; 0 when it is not known. */
  readonly leader: number;
}

export interface CallOptions {
  /**
   * Time for the whole call, the wait in the Clerk's queue included. `Infinity`: no deadline. With
   * 0 or less the call fails with TIMEOUT and is not sent. Default: the Clerk's `timeoutMs`.
   */
  readonly timeoutMs?: number | undefined;
  readonly signal?: AbortSignal | undefined;
}

export const callOptionNames: OptionNames<CallOptions> = { timeoutMs: true, signal: true };

/**
 * One call of the Clerk, from its submission to its end. requests.ts has one subclass for each method
 * of the nodes.
 *
 *     queued --> trying <--> sleeping (backoff) --> settled
 *        ^---------' (starts over: its session expired, or the node speaks revision 1)
 */
export abstract class Call<Result = never> implements AbortListener {
  /** As errors name the call: "put". */
  readonly name: string;
  /** Size of all keys and values in the request. */
  readonly bytes: number;
  readonly timeoutMs: number | undefined;
  readonly signal: AbortSignal | undefined;
  /** On the environment's clock. Written when the call is submitted, as are the next two. */
  deadline = Infinity;
  resolve: (result: Result) => void = ignore;
  reject: (error: Error) => void = ignore;
  settled = false;
  /** Whether the call counts towards `maxCallsInFlight`. */
  inFlight = false;

  /** The list that holds the call, and its neighbours there. Written by `CallList`. */
  list: CallList | null = null;
  previous: Call | null = null;
  next: Call | null = null;
  /** Order of submission. */
  sequence = 0;

  /** The next time at which the call needs attention. Written by `Schedule`, as is the place there. */
  dueAt = 0;
  place = -1;

  /** Set while a write has a request id. */
  session: Session | null = null;
  requestId = 0;

  /** Whether any node may answer, and the nearest one is asked; otherwise the leader must. */
  readonly isForAnyNode: boolean;
  /** With `isForAnyNode`: the node to try instead of the nearest one. Moves on after each failure. */
  preferredNode: KnownNode | null = null;
  /** The node of the last attempt. */
  node: KnownNode | null = null;
  /** When the request was sent that has led to the reply, or at the latest then. */
  sentAt = 0;
  /** The attempt that is running. */
  attempt: Attempt | null = null;
  /** The callback of all attempts, made for the first one. */
  done: AttemptDone<NodeReply> | null = null;
  /** How many nodes have failed since the last wait. */
  failuresInRound = 0;
  /** How often the call has waited between attempts. */
  rounds = 0;
  /** Whether a node may have received an attempt. */
  reached = false;
  /** Whether an attempt of a write has an unknown outcome. */
  ambiguous = false;
  /** The node of `lastFailure`. */
  failedNode: KnownNode | null = null;
  lastFailure: AttemptFailure | null = null;
  /** Called when `signal` is aborted before the call is settled. */
  onAbort: () => void = ignore;

  readonly #resultOf: (reply: never) => unknown;

  /** @param resultOf makes the result of the call from the reply. */
  constructor(
    name: string,
    bytes: number,
    resultOf: (reply: never) => Result,
    options: CallOptions | undefined,
    isForAnyNode = false,
  ) {
    this.name = name;
    this.bytes = bytes;
    this.#resultOf = resultOf;
    this.isForAnyNode = isForAnyNode;
    this.timeoutMs = options?.timeoutMs;
    this.signal = options?.signal;
  }

  /** Whether the call needs a session, so that it takes effect only once. */
  abstract get isWrite(): boolean;

  /** Whether the call bypasses the queue and `maxCallsInFlight`. */
  get isUrgent(): boolean {
    return false;
  }

  /** Starts an attempt, which ends with `done`. */
  abstract send(node: ServerNode, timeoutMs: number): Attempt;

  succeed(reply: NodeReply): void {
    try {
      this.resolve(this.#resultOf(reply as never) as Result);
    } catch (error) {
      this.reject(error as Error);
    }
  }

  /** For `ClerkError.mayHaveHappened`, if the call fails now. */
  get mayHaveHappened(): boolean {
    return this.isWrite && (this.ambiguous || this.attempt?.sent === true);
  }
}

/** Calls in order, linked through the calls themselves. A call is in at most one list. */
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

  /** Only for a call that is in this list. */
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

/**
 * Calls that wait to be started. Writes have a list of their own, because they may also have to
 * wait for a session.
 */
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
    this.#listOf(call).push(call);
  }

  /** Puts a call in front, because it was started before all calls that wait. */
  putBack(call: Call): void {
    this.#listOf(call).unshift(call);
  }

  #listOf(call: Call): CallList {
    return call.isWrite ? this.#writes : this.#reads;
  }
}
