import { KiB } from "../../lib/bytes.js";
import type { CallOrigin } from "../../rpc/mprpcController.js";

/** Smaller results need no reservation. A connection is charged for them whenever they add up to this size. */
export const minTrackedBytes = 64 * KiB;

/** The results that one connection has been given. */
interface Backlog {
  /** Charged until it has been sent. */
  unsentBytes: number;
  /** Small results that have not been charged yet. */
  unchargedBytes: number;
}

/** Bounds the memory of results, from their first entry until the reply has left the node. */
export class ResultMemory {
  readonly #maxResultBytes: number;
  /** Keyed by `CallOrigin.whenFlushed`, because the calls of a connection may have different origins. */
  readonly #backlogs = new WeakMap<object, Backlog>();
  #bytes = 0;

  /** The node's limit is twice `maxResultBytes`, which is the limit of one request. */
  constructor(maxResultBytes: number) {
    this.#maxResultBytes = maxResultBytes;
  }

  /** True if less than half of `maxResultBytes` is free. */
  isScarce(): boolean {
    return this.#freeBytes < this.#maxResultBytes / 2;
  }

  /**
   * True if memory is scarce and the connection has unsent results. It then gets no further results, however small, so
   * a client that does not read its replies leaves the remaining memory to those that do.
   */
  isBlocked({ whenFlushed }: CallOrigin): boolean {
    if (whenFlushed === undefined || !this.isScarce()) return false;
    return (this.#backlogs.get(whenFlushed)?.unsentBytes ?? 0) > 0;
  }

  /** Opens the account of one request. */
  open(origin: CallOrigin): Reservation {
    let used = 0;
    let reserved = 0;
    let needed = -Infinity;
    const release = (): void => {
      this.#bytes -= reserved;
      used = reserved = 0;
    };
    return {
      reserve: (bytes) => {
        if (bytes <= used) return true;
        if (used === 0 && this.isBlocked(origin)) return false;
        if (bytes >= minTrackedBytes) {
          needed = Math.max(needed, bytes, this.#maxResultBytes / 2);
          if (bytes - reserved > this.#freeBytes) return false;
          this.#bytes += bytes - reserved;
          reserved = bytes;
        }
        used = bytes;
        return true;
      },
      isWorthRetrying: () => this.#freeBytes >= needed && !this.isBlocked(origin),
      release,
      releaseWhenSent: () => {
        const bytes = used;
        release();
        this.chargeUntilSent(origin, bytes);
      },
    };
  }

  /** Charges for a result until the output that is queued on the connection has been sent. */
  chargeUntilSent({ whenFlushed }: CallOrigin, bytes: number): void {
    if (whenFlushed === undefined || bytes === 0) return;
    const backlog = this.#backlogs.get(whenFlushed) ?? this.#addBacklog(whenFlushed);
    const charged = (backlog.unchargedBytes += bytes);
    if (charged < minTrackedBytes) return;
    backlog.unchargedBytes = 0;
    backlog.unsentBytes += charged;
    this.#bytes += charged;
    whenFlushed(() => {
      backlog.unsentBytes -= charged;
      this.#bytes -= charged;
    });
  }

  #addBacklog(connection: object): Backlog {
    const backlog = { unsentBytes: 0, unchargedBytes: 0 };
    this.#backlogs.set(connection, backlog);
    return backlog;
  }

  get #freeBytes(): number {
    return 2 * this.#maxResultBytes - this.#bytes;
  }
}

export interface Reservation {
  /** Grows the reservation to `bytes`. Returns false if that would exceed a limit. */
  readonly reserve: (bytes: number) => boolean;
  /** False while the connection is blocked. A large result also waits until it fits and half of the budget is free. */
  readonly isWorthRetrying: () => boolean;
  /** Returns the memory of results that are discarded. Idempotent. */
  readonly release: () => void;
  /** Returns the memory once the output that is queued on the connection has been sent. Idempotent. */
  readonly releaseWhenSent: () => void;
}
