import { hostname } from "node:os";
import { setAsyncDispose } from "../../lib/asyncDispose.js";
import type { OptionNames } from "../../lib/optionNames.js";
import { checkOptions } from "../errors.js";
import { leaseOptionNames, type KeptLease, type LeaseOptions } from "./lease.js";
import type { Member, Queue } from "./queue.js";

export interface LockOptions extends LeaseOptions {
  /**
   * How many clients may hold the lock at the same time. With more than one it is a semaphore. All clients
   * must name the same number. Default: 1.
   */
  readonly permits?: number | undefined;
}

const lockOptionNames: OptionNames<LockOptions> = { ...leaseOptionNames, permits: true };

/** A lock or a leadership that this process has won. */
export class Held {
  /** The fencing token: a number that grows with each holder. */
  readonly token: number;
  /** Exists for as long as the lock is held. The token is its create revision. */
  readonly key: Uint8Array;
  readonly #lease: KeptLease;

  /** Applications call `lock`, `tryLock` or `campaign`. */
  constructor({ lease, key, token }: Member) {
    this.token = token;
    this.key = key;
    this.#lease = lease;
  }

  /**
   * Is aborted before anybody else can have the lock, as long as this process runs, and when it was
   * released. The reason is a `ClerkError` LEASE_EXPIRED, or CLOSED after the Clerk was closed.
   */
  get signal(): AbortSignal {
    return this.#lease.signal;
  }

  protected end(): Promise<void> {
    return this.#lease.end();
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
   * Resolves when others can have the lock. If the cluster can't be reached, they can have it when the time
   * to live has passed. Never rejects. Safe to repeat.
   */
  release(): Promise<void> {
    return this.end();
  }
}

/** For people who look at the keys of a lock: who holds it, and who waits. */
const owner = Buffer.from(`${hostname()} ${process.pid}`);

export async function lock(queue: Queue, options: LockOptions = {}): Promise<Lock> {
  checkOptions("lock", options, lockOptionNames);
  return new Lock(await queue.enter(owner, options));
}

export async function tryLock(queue: Queue, options: LockOptions = {}): Promise<Lock | undefined> {
  checkOptions("tryLock", options, lockOptionNames);
  const member = await queue.tryEnter(owner, options);
  return member === undefined ? undefined : new Lock(member);
}
