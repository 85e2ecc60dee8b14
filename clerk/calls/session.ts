import { replicated } from "../../proto/limits.js";
import { v1ClientId } from "../cpp/v1.js";

export const sessionIdBytes = 16;

/**
 * Allocates request IDs for one client's writes, and tracks which writes have finished.
 *
 *     1 ........ firstUnfinished ........ nextId
 *     finished   some finished, some not  unallocated;  the window is at most maxWindow wide
 *
 * A failed write also counts as finished: once a write with a higher `firstUnfinished` is applied, delayed duplicates
 * of the failed write have no effect.
 */
export class Session {
  readonly clientId: Uint8Array;
  /** True for servers without sessions, which allow only one in-flight write per client. */
  readonly isV1: boolean;
  readonly #maxWindow: number;
  /** Ring buffer indexed by `id % maxWindow`: 1 if the write has finished. Valid from `firstUnfinished` onward. */
  readonly #finished: Uint8Array;
  #nextId = 1;
  #unfinished = 1;

  private constructor(clientId: Uint8Array, isV1: boolean, maxWindow: number) {
    this.clientId = clientId;
    this.isV1 = isV1;
    this.#maxWindow = maxWindow;
    this.#finished = new Uint8Array(maxWindow);
  }

  /** Creates the session after a successful OpenSession for `clientId`. */
  static opened(clientId: Uint8Array, maxWindow: number = replicated.maxSessionWindow): Session {
    return new Session(clientId, false, maxWindow);
  }

  /** Creates a pseudo-session for protocol v1 nodes, which track only each client's last request ID. */
  static ofV1(): Session {
    return new Session(v1ClientId(), true, 1);
  }

  get isFinished(): boolean {
    return this.#nextId === this.#unfinished;
  }

  get hasCapacity(): boolean {
    return this.#nextId - this.#unfinished < this.#maxWindow;
  }

  /** Lowest unfinished request ID, sent as `WriteRequest.first_unfinished`. */
  get firstUnfinished(): number {
    return this.isV1 ? 0 : this.#unfinished;
  }

  /** Allocates the next request ID. Requires `hasCapacity`. */
  begin(): number {
    const id = this.#nextId++;
    this.#finished[id % this.#maxWindow] = 0;
    return id;
  }

  finish(id: number): void {
    this.#finished[id % this.#maxWindow] = 1;
    while (
      this.#unfinished < this.#nextId &&
      this.#finished[this.#unfinished % this.#maxWindow] === 1
    ) {
      this.#unfinished++;
    }
  }
}
