import { replicated } from "../../proto/limits.js";
import { v1ClientId } from "../cpp/v1.js";

export const sessionIdBytes = 16;

/**
 * Gives out the request ids of one client's writes, and tracks which writes are finished.
 *
 *     1 ........ firstUnfinished ........ nextId
 *     finished   some finished, some not  not given out;  the distance is at most maxWindow
 *
 * A write that failed is finished, too: as soon as a write with a higher `firstUnfinished` is
 * applied, late copies of the failed write have no effect.
 */
export class Session {
  readonly clientId: Uint8Array;
  /** True for servers without sessions, which accept one write of each client at a time. */
  readonly isV1: boolean;
  readonly #maxWindow: number;
  /** 1 at `id % maxWindow` if the write is finished, for ids from `firstUnfinished` on. */
  readonly #finished: Uint8Array;
  #nextId = 1;
  #unfinished = 1;

  private constructor(clientId: Uint8Array, isV1: boolean, maxWindow: number) {
    this.clientId = clientId;
    this.isV1 = isV1;
    this.#maxWindow = maxWindow;
    this.#finished = new Uint8Array(maxWindow);
  }

  /** The session that an OpenSession of `clientId` opened. */
  static opened(clientId: Uint8Array, maxWindow: number = replicated.maxSessionWindow): Session {
    return new Session(clientId, false, maxWindow);
  }

  /** For revision-1 nodes, which remember only the last request id of each client. */
  static ofV1(): Session {
    return new Session(v1ClientId(), true, 1);
  }

  get isFinished(): boolean {
    return this.#nextId === this.#unfinished;
  }

  get hasCapacity(): boolean {
    return this.#nextId - this.#unfinished < this.#maxWindow;
  }

  /** For `PutAppendArgs.FirstUnfinished`. */
  get firstUnfinished(): number {
    return this.isV1 ? 0 : this.#unfinished;
  }

  /** Returns the id of the next write. Only when `hasCapacity`. */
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
