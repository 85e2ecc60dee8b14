import { hostname } from "node:os";
import { setAsyncDispose } from "../../lib/asyncDispose.js";
import type { OptionNames } from "../../lib/optionNames.js";
import { WaitQueue } from "../../proto/waitQueue.js";
import { checkInteger, checkOptions } from "../errors.js";
import { leaseOptionNames, type LeaseOptions, type ManagedLease } from "./lease.js";
import type { Holder, QueueClient } from "./queueClient.js";

export interface LockOptions extends LeaseOptions {
  /**
   * Maximum number of concurrent holders. Above 1, the lock acts as a semaphore. All clients must use the same value.
   * Default: 1.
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

  /** Internal; use `lock`, `tryLock` or `campaign`. */
  constructor({ lease, key, token }: Holder) {
    this.token = token;
    this.key = key;
    this.#lease = lease;
  }

  /**
   * Aborted on release, or before another client can acquire the lock (late, if this process is paused). The reason is
   * a `ClerkError` with code LEASE_EXPIRED, or CLOSED if the Clerk was closed.
   */
  get signal(): AbortSignal {
    return this.#lease.signal;
  }

  protected end(): Promise<void> {
    return this.#lease.revoke();
  }
}

export class Lock extends Held {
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

function createQueue(method: string, name: Uint8Array, options: LockOptions): WaitQueue {
  checkOptions(method, options, lockOptionNames);
  const { permits = 1 } = options;
  checkInteger(permits, 1, "permits");
  return new WaitQueue(name, permits);
}
