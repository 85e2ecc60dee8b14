import { hostname } from "node:os";
import { setAsyncDispose } from "../../lib/asyncDispose.js";
import { formatValue } from "../../lib/errors.js";
import type { OptionNames } from "../../lib/optionNames.js";
import { checkInteger, checkOptions } from "../checks.js";
import { ClerkError, invalidArgument } from "../clerkError.js";
import { leaseOptionNames, type LeaseOptions, type ManagedLease } from "./lease.js";
import type { Holder, QueueClient } from "./queueClient.js";
import { WaitQueue } from "./waitQueue.js";

/** Options of `withLock`, `lock` and `tryLock`. */
export interface LockOptions extends LeaseOptions {
  /**
   * Maximum number of concurrent holders, an integer of at least 1. Above 1, the lock acts as a semaphore. All clients
   * must use the same value. Default: 1.
   */
  readonly permits?: number | undefined;
}

const lockOptionNames: OptionNames<LockOptions> = { ...leaseOptionNames, permits: true };

/** A lock or leadership held by this process. */
export class Held {
  /** Fencing token, which increases with each new holder. */
  readonly token: number;
  /** The key that exists while the lock is held. `token` is its create revision. */
  readonly key: Uint8Array;
  readonly #lease: ManagedLease;

  /** @internal */
  constructor({ lease, key, token }: Holder) {
    this.token = token;
    this.key = key;
    this.#lease = lease;
  }

  /**
   * Aborted on release, or before another client can acquire the lock. If this process is paused, the signal is aborted
   * only when it resumes, and another client may hold the lock by then. The reason is a `ClerkError` with code
   * LEASE_EXPIRED, or CLOSED if the Clerk was closed.
   */
  get signal(): AbortSignal {
    return this.#lease.signal;
  }

  protected end(): Promise<void> {
    return this.#lease.revoke();
  }
}

/** A lock or semaphore permit from `lock` or `tryLock`. The Clerk renews it until it is released. */
export class Lock extends Held {
  /** Calls `release` at the end of an `await using` block. */
  declare readonly [Symbol.asyncDispose]: () => Promise<void>;

  static {
    setAsyncDispose(this.prototype, function () {
      return this.release();
    });
  }

  /**
   * Releases the lock. If the cluster is unreachable, the lock is released when its TTL elapses. Never rejects.
   * Idempotent.
   */
  release(): Promise<void> {
    return this.end();
  }
}

/** Stored as the value of lock keys, so that operators can identify holders and waiters. */
const owner = Buffer.from(`${hostname()} ${process.pid}`);

export async function lock(
  client: QueueClient,
  name: Uint8Array,
  options: LockOptions = {},
): Promise<Lock> {
  return new Lock(await client.enter(createQueue("lock", name, options), owner, options));
}

export async function tryLock(
  client: QueueClient,
  name: Uint8Array,
  options: LockOptions = {},
): Promise<Lock | undefined> {
  const holder = await client.tryEnter(createQueue("tryLock", name, options), owner, options);
  return holder && new Lock(holder);
}

export async function withLock<Result>(
  client: QueueClient,
  name: Uint8Array,
  work: (lock: Held) => Result,
  options: LockOptions = {},
): Promise<Awaited<Result>> {
  if (typeof work !== "function")
    throw invalidArgument(`withLock expects a function after the name, not ${formatValue(work)}`);
  const holder = await client.enter(createQueue("withLock", name, options), owner, options);
  const { lease } = holder;
  let result: Awaited<Result>;
  try {
    // `Held` has no `release`, so an aborted signal always means that the lock was lost.
    result = await work(new Held(holder));
  } catch (error) {
    await releaseOrThrow(lease, name, error);
    throw error;
  }
  await releaseOrThrow(lease, name);
  return result;
}

/** Releases the lock, or throws if it has been lost. */
function releaseOrThrow(lease: ManagedLease, name: Uint8Array, cause?: unknown): Promise<void> {
  const { signal } = lease;
  // Don't wait for the revocation of a lost lease: it has already started, and may take a whole TTL during an outage.
  if (!signal.aborted) return lease.revoke();
  const reason = signal.reason as ClerkError;
  const explanation = `${formatValue(Buffer.from(name).toString())} was lost before the function finished`;
  throw new ClerkError(reason.code, explanation, { mayHaveHappened: true, cause: cause ?? reason });
}

function createQueue(method: string, name: Uint8Array, options: LockOptions): WaitQueue {
  checkOptions(method, options, lockOptionNames);
  const { permits = 1 } = options;
  checkInteger(permits, 1, "permits");
  return new WaitQueue(name, permits);
}
