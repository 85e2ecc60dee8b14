import {
  listenToAbort,
  stopListeningToAbort,
  type AbortListener,
} from "../../lib/abortListeners.js";
import { setAsyncDispose } from "../../lib/asyncDispose.js";
import { noBytes } from "../../lib/bytes.js";
import type { OptionNames } from "../../lib/optionNames.js";
import { withoutStack } from "../../rpc/api/status.js";
import { ClerkError } from "../errors.js";

export interface LeaseOptions {
  /**
   * How long the lease lives after this process has died, in milliseconds. A whole number from 1,000 on.
   * Default: 10,000.
   */
  readonly ttlMs?: number | undefined;
  /** Cancels the call. Has no effect any more once the promise has resolved. */
  readonly signal?: AbortSignal | undefined;
}

export const leaseOptionNames: OptionNames<LeaseOptions> = { ttlMs: true, signal: true };

/** The keys that were put with its id are deleted when the lease ends. Until then the Clerk renews it. */
export interface Lease {
  readonly [Symbol.asyncDispose]: () => Promise<void>;
  /** For the `lease` of `put`. */
  readonly id: Uint8Array;
  /**
   * Is aborted before the lease can end, as long as this process runs, and when it has ended. The reason
   * is a `ClerkError` LEASE_EXPIRED, or CLOSED after the Clerk was closed.
   */
  readonly signal: AbortSignal;
  /**
   * Ends the lease. Resolves when its keys are deleted, or when the cluster can't be reached; then they are
   * deleted when the time to live has passed. Safe to repeat.
   */
  end(): Promise<void>;
}

/** The key of a lock, and the revision that created it. */
export interface Place {
  readonly key: Uint8Array;
  readonly token: number;
}

/** What a lease needs of `Leases`. */
export interface LeaseKeeper {
  /** Ends the lease if its time has passed. */
  checkTime(lease: KeptLease): void;
  /** Deletes the keys of a lease that has ended for this process. */
  revoke(lease: KeptLease): Promise<void>;
}

export class KeptLease implements Lease, AbortListener {
  declare readonly [Symbol.asyncDispose]: () => Promise<void>;
  readonly id: Uint8Array;
  readonly ttlMs: number;
  /** Until when the lease lives certainly. */
  endsAt = Infinity;
  renewAt = Infinity;
  /** If somebody deletes this key, the lease ends, too. */
  place: Place | null = null;
  /** The history in which the others left the queue before `place`; empty if the client did not wait. */
  wonIn = noBytes;
  readonly #keeper: LeaseKeeper;
  readonly #controller = new AbortController();
  #givingUp: AbortSignal | undefined;
  #ended: Promise<void> | null = null;

  static {
    setAsyncDispose(this.prototype, function () {
      return this.end();
    });
  }

  /** @param givingUp ends the lease until `acquired` is called. */
  constructor(
    keeper: LeaseKeeper,
    id: Uint8Array,
    ttlMs: number,
    givingUp: AbortSignal | undefined,
  ) {
    this.#keeper = keeper;
    this.id = id;
    this.ttlMs = ttlMs;
    this.#givingUp = givingUp;
    if (givingUp !== undefined) listenToAbort(givingUp, this);
  }

  /** Checks the time, because the timers are late when the process was busy. */
  get signal(): AbortSignal {
    this.#keeper.checkTime(this);
    return this.#controller.signal;
  }

  /** The application has what it wanted, so its signal no longer matters. */
  acquired(): void {
    if (this.#givingUp !== undefined) stopListeningToAbort(this.#givingUp, this);
    this.#givingUp = undefined;
  }

  onAbort(): void {
    const cause = this.#givingUp?.reason as unknown;
    void this.end(new ClerkError("CANCELLED", "the client has given up", { cause }));
  }

  end(reason = leaseEnded("this process has ended it")): Promise<void> {
    if (this.#ended !== null) return this.#ended;
    this.acquired();
    // Cancels running calls first, so that the nodes ignore those that arrive after the revocation.
    this.#controller.abort(reason);
    return (this.#ended ??= this.#keeper.revoke(this));
  }

  /** Ends the lease because of `error`. Returns what came first: that, or the end of the lease. */
  abandon(error: unknown): unknown {
    const { aborted, reason } = this.#controller.signal;
    void this.end();
    return aborted ? reason : error;
  }
}

/** Why a lease has ended, for the reason of its signal. */
export function leaseEnded(explanation: string): ClerkError {
  return withoutStack(() => new ClerkError("LEASE_EXPIRED", explanation));
}

/** Whether another lease may be tried: the application has not given up, and the cluster refuses nothing. */
export function canTryAgain(failure: unknown): boolean {
  if (!(failure instanceof ClerkError)) return false;
  return failure.code === "LEASE_EXPIRED" || failure.code === "SESSION_EXPIRED";
}
