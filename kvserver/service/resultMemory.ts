import { KiB } from "../../lib/bytes.js";
import type { CallOrigin } from "../../rpc/mprpcController.js";

/** Smaller results are not tracked. They are bounded by a connection's calls in flight, like requests. */
export const minTrackedBytes = 64 * KiB;

/** Bounds the memory of large results, from their first entry until the reply has left the node. */
export class ResultMemory {
  readonly #maxUserBytes: number;
  readonly #bytesByUser = new Map<string, number>();
  #bytes = 0;

  /** @param maxUserBytes the setting `maxResultBytes`. The node's limit is twice as high. */
  constructor(maxUserBytes: number) {
    this.#maxUserBytes = maxUserBytes;
  }

  /** Opens the account of one request. @param user empty for anonymous clients, who may use the node's whole budget. */
  open(user: string): Reservation {
    let reserved = 0;
    let needed = this.#maxUserBytes / 2;
    return {
      reserve: (bytes) => {
        if (bytes < minTrackedBytes || bytes <= reserved) return true;
        needed = Math.max(needed, bytes);
        if (bytes - reserved > this.#getFreeBytes(user)) return false;
        this.#add(user, bytes - reserved);
        reserved = bytes;
        return true;
      },
      isWorthRetrying: () => this.#getFreeBytes(user) >= needed,
      release: (origin) => {
        const bytes = reserved;
        reserved = 0;
        if (bytes === 0) return;
        if (origin?.whenFlushed === undefined) this.#add(user, -bytes);
        else origin.whenFlushed(() => this.#add(user, -bytes));
      },
    };
  }

  #getFreeBytes(user: string): number {
    const ofUser = this.#maxUserBytes - (this.#bytesByUser.get(user) ?? 0);
    return Math.min(2 * this.#maxUserBytes - this.#bytes, user === "" ? Infinity : ofUser);
  }

  #add(user: string, bytes: number): void {
    this.#bytes += bytes;
    const ofUser = (this.#bytesByUser.get(user) ?? 0) + bytes;
    if (ofUser === 0) this.#bytesByUser.delete(user);
    else this.#bytesByUser.set(user, ofUser);
  }
}

export interface Reservation {
  /** Grows the reservation to `bytes`. Returns false if that would exceed a limit. */
  readonly reserve: (bytes: number) => boolean;
  /** True if half of the user's budget is free, and at least as much as this request has asked for. */
  readonly isWorthRetrying: () => boolean;
  /** Returns the memory, once the output queued on `origin` has been sent if one is given. Idempotent. */
  readonly release: (origin?: CallOrigin) => void;
}
