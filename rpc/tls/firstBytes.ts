import type { Socket } from "node:net";
import { emptyBuffer } from "../../lib/bytes.js";

/** Larger than any ClientHello. Buffering stops beyond this size. */
const maxWatchedBytes = 16_384;

/**
 * Peeks at the first bytes of a connection (at least two) and buffers them until the socket is handed off. Until then,
 * the connection is reset if the peer closes it or is idle for `timeoutMs` (0: no limit).
 */
export class FirstBytes {
  readonly #socket: Socket;
  readonly #onBytes: (bytes: Buffer) => void;
  #bytes: Buffer = emptyBuffer;

  constructor(socket: Socket, timeoutMs: number, onBytes: (bytes: Buffer) => void) {
    this.#socket = socket;
    this.#onBytes = onBytes;
    socket.on("readable", this.#onReadable);
    socket.on("end", this.#reset);
    socket.setTimeout(timeoutMs, this.#reset);
  }

  /** Pushes the buffered bytes back onto the socket for its next reader. */
  unshift(): void {
    this.#socket.off("readable", this.#onReadable);
    this.#socket.off("end", this.#reset);
    this.#socket.unshift(this.#bytes);
  }

  readonly #onReadable = (): void => {
    const before = this.#bytes.length;
    if (before > maxWatchedBytes) return;
    const chunk = this.#socket.read() as Buffer | null;
    if (chunk === null) return;
    this.#bytes = Buffer.concat([this.#bytes, chunk]);
    if (before >= 2 || this.#bytes.length < 2) return;
    this.#socket.setTimeout(0, this.#reset);
    this.#onBytes(this.#bytes);
  };

  readonly #reset = (): void => {
    this.#socket.resetAndDestroy();
  };
}
