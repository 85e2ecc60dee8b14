import type { OptionNames } from "../../lib/optionNames.js";
import { none } from "../../proto/keyValueParts.js";
import type { ClerkErrorCode } from "../clerkError.js";
import {
  mayHaveExecuted,
  type Attempt,
  type AttemptDone,
  type AttemptFailure,
  type NodeCalls,
  type NodeReply,
} from "../connection/serverNode.js";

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

/** What a call asks of the cluster. */
export interface Request<Reply extends NodeReply = NodeReply> {
  /** For error messages, such as "put". */
  readonly name: string;
  /** For error messages: the key that the request is about. */
  readonly key?: Uint8Array | undefined;
  /** Size of all keys and values. */
  readonly bytes: number;
  /** Whether the request changes something, and therefore waits for the nodes' disks. */
  readonly isWrite: boolean;
  /** For error messages: the counters of the feeds that it appends to. */
  readonly feeds?: readonly Uint8Array[];
  /** Whether it bypasses the queue, because a lease, a watch or other calls depend on it. */
  readonly isUrgent?: boolean;
  send(node: NodeCalls, timeoutMs: number, done: AttemptDone<Reply>): Attempt;
}

/** Why a call has ended without a reply. It becomes a `ClerkError` only where the caller awaits it. */
export class Failure {
  readonly code: ClerkErrorCode;
  readonly cause: unknown;

  constructor(code: ClerkErrorCode, cause?: unknown) {
    this.code = code;
    this.cause = cause;
  }
}

export const timedOut = new Failure("TIMEOUT");

/** Once an earlier call has timed out, a call with this timeout may fail at most this long before its own deadline. */
export function getMaxMarginMs(timeoutMs: number): number {
  return Math.min(2_000, Math.max(0, timeoutMs / 2));
}

/**
 * One call, from its submission until it settles. At any time, it waits for one thing: see `Calls`.
 *
 * A batch is a call that makes its attempts on behalf of other calls, its members. It stops once all its members have
 * stopped.
 */
export class Call<Reply extends NodeReply = NodeReply> {
  readonly request: Request<Reply>;
  /** On the environment's clock. */
  readonly deadline: number;
  /** Ends the current wait. The argument says why, if an attempt is in flight. */
  wake: ((reason?: string) => void) | undefined;
  /** Set once the caller has stopped waiting, because of its deadline, its signal or `close`. */
  stopped: Failure | undefined;
  /** Whether a failed attempt has an unknown outcome. */
  isAmbiguous = false;
  /** Whether the latest attempt has started and not failed. */
  isInFlight = false;
  /** The last failure at each address. */
  failures: Map<string, AttemptFailure> | undefined;
  #batch: Call | undefined;
  #members: readonly Call[] = none;
  #stoppedMembers = 0;

  constructor(request: Request<Reply>, deadline: number) {
    this.request = request;
    this.deadline = deadline;
  }

  /** @param members at least one call, and none that has stopped. */
  static batch<Reply extends NodeReply>(
    request: Request<Reply>,
    members: readonly Call[],
  ): Call<Reply> {
    const batch = new Call(request, Math.max(...members.map((it) => it.deadline)));
    batch.#members = members;
    for (const member of members) member.#batch = batch;
    return batch;
  }

  stop(failure: Failure): void {
    if (this.stopped) return;
    this.stopped = failure;
    const batch = this.#batch;
    if (batch && ++batch.#stoppedMembers === batch.#members.length) batch.stop(failure);
    this.wake?.();
  }

  /** Stops the call, or those of its members, whose deadline has passed. */
  checkDeadline(now: number): void {
    for (const member of this.#members) member.checkDeadline(now);
    if (now >= this.deadline) this.stop(timedOut);
  }

  /** Records a failed attempt. */
  record(address: string, failure: AttemptFailure): void {
    this.isInFlight = false;
    this.isAmbiguous ||= mayHaveExecuted(failure);
    const failures = (this.failures ??= new Map());
    // If the deadline cut this attempt short, keep the earlier failure at this address, which is more informative.
    if (this.stopped !== timedOut || !failures.has(address)) failures.set(address, failure);
  }

  /**
   * Removes the call from its batch, and takes over the batch's record of attempts. Does nothing if the call is in no
   * batch.
   * @param hasReply whether the batch's last attempt has told this call its outcome.
   */
  leaveBatch(hasReply = false): void {
    const batch = this.#batch;
    if (batch === undefined) return;
    this.#batch = undefined;
    this.isAmbiguous ||= batch.isAmbiguous || (batch.isInFlight && !hasReply);
    this.failures = batch.failures && new Map(batch.failures);
  }
}

/** Calls that wait for something, in order of arrival. */
export class CallQueue {
  readonly #waiting = new Map<Call, (isServed: boolean) => void>();
  /** The iterator is reused, because a new iterator would have to skip all deleted entries. */
  #cursor: Iterator<[Call, (isServed: boolean) => void], undefined> | undefined;

  get size(): number {
    return this.#waiting.size;
  }

  /** Resolves to false if the call is woken before it is served. */
  wait(call: Call): Promise<boolean> {
    return new Promise((resolve) => {
      this.#waiting.set(call, resolve);
      call.wake = () => {
        if (this.#waiting.delete(call)) this.#cursor = undefined;
        resolve(false);
      };
    });
  }

  /** Serves the oldest call, which must exist. */
  serve(): void {
    const [call, resolve] = (this.#cursor ??= this.#waiting.entries()).next().value!;
    this.#waiting.delete(call);
    resolve(true);
  }

  wakeAll(): void {
    if (this.#waiting.size > 0) for (const call of this.#waiting.keys()) call.wake!();
  }
}
