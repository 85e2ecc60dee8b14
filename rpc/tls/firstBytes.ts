import type { Socket } from "node:net";
import { emptyBuffer } from "../../lib/bytes.js";

/** More than a ClientHello has. A client that sends this much is no longer watched. */
const maxWatchedBytes = 16_384;

/**
 * Waits for the first bytes of a connection, at least two, and keeps them until it is known who reads the
 * connection. Until then it resets the connection when the peer closes it. It does so also when the peer
 * sends nothing for `timeoutMs` (0: no limit).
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

  /** Gives the bytes back to the socket, for its next reader. */
  giveBack(): void {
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
