import type { RpcError } from "../status.js";
import { maxUnreservedBytes, messageShare } from "../grpc/inboundWindow.js";
import type { Account, SharedLimits } from "../server/admission.js";

/**
 * Charges the untranslated part of a request body to its connection. As with gRPC, a large message waits until memory
 * is reserved for it. The size may be unknown, so the reservation is that of the largest request.
 */
export class BodyMemory {
  readonly #account: Account;
  readonly #limits: SharedLimits;
  readonly #onReserved: () => void;
  #queuedBytes = 0;
  #reservedBytes = 0;

  constructor(account: Account, limits: SharedLimits, onReserved: () => void) {
    this.#account = account;
    this.#limits = limits;
    this.#onReserved = onReserved;
  }

  /** While true, the client's window must not be replenished. */
  get isWaiting(): boolean {
    return this.#limits.waiters.has(this.#tryReserve);
  }

  /** Sets the number of buffered bytes. Returns an error if a limit is exceeded, otherwise null. */
  setBuffered(bytes: number): RpcError | null {
    const change = Math.max(0, bytes - this.#reservedBytes) - this.#queuedBytes;
    this.#queuedBytes += change;
    return change === 0 ? null : this.#account.addQueued(change);
  }

  /** Starts to wait for a reservation, if a message with this many bytes so far needs one. */
  onIncomplete(bytes: number): void {
    if (bytes * 2 <= maxUnreservedBytes || this.#reservedBytes > 0) return;
    // It queues even if memory is free, so that it does not overtake others.
    this.#limits.waiters.add(this.#tryReserve);
    this.#limits.wake();
  }

  /** Call once the message has been passed on. */
  releaseMessage(): void {
    this.#limits.waiters.delete(this.#tryReserve);
    if (this.#reservedBytes > 0) this.#account.addReserved(-this.#reservedBytes);
    this.#reservedBytes = 0;
  }

  readonly #tryReserve = (): boolean => {
    if (!this.isWaiting || !this.#account.canReserve(1, messageShare)) return false;
    const { maxRequestBytes, maxTotalRequestBytes } = this.#limits.options;
    this.#limits.waiters.delete(this.#tryReserve);
    // Even a low limit must leave memory for parsing.
    this.#reservedBytes = Math.min(maxRequestBytes, Math.ceil(maxTotalRequestBytes / 8));
    this.#account.addReserved(this.#reservedBytes);
    this.setBuffered(this.#queuedBytes);
    this.#onReserved();
    return true;
  };
}
