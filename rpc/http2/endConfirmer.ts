import type { Connection } from "../connection/connection.js";
import { writePing } from "./frames.js";
import type { ServerStream } from "./serverStream.js";

/** Differs from the content of a keepalive ping. */
const pingContent = Buffer.from("ended?\0\0");

/**
 * Delays the end of requests whose client may be about to cancel them; see `HttpStreamOwner.mayEndToCancel`. Such a
 * client has queued its reset by the time that it reads a ping sent in response to the end.
 *
 *     END_STREAM ──► waiting ── PING ──► pinged ── ACK, and the rest of its chunk ──► onEnd
 *
 * Only one ping is in flight, because clients treat many as a flood.
 */
export class EndConfirmer {
  readonly #connection: Connection;
  #waiting = new Set<ServerStream>();
  #pinged = new Set<ServerStream>();
  /** "overtaking" if a reset has followed the acknowledgment. */
  #state: "idle" | "sent" | "acknowledged" | "overtaking" = "idle";
  #isRepeated = false;

  constructor(connection: Connection) {
    this.#connection = connection;
  }

  add(stream: ServerStream): void {
    this.#waiting.add(stream);
  }

  /** Forgets a closed stream, so that a client that never answers can't accumulate them. */
  delete(stream: ServerStream): void {
    if (this.#waiting.size > 0) this.#waiting.delete(stream);
    if (this.#pinged.size > 0) this.#pinged.delete(stream);
  }

  /** Returns false if the acknowledgment is not that of the ping in flight. */
  onPingAck(content: Buffer): boolean {
    if (this.#state !== "sent" || !content.equals(pingContent)) return false;
    this.#state = "acknowledged";
    return true;
  }

  onReset(): void {
    if (this.#state === "acknowledged") this.#state = "overtaking";
  }

  /** Call after the last frame of each chunk, because a client sends an acknowledgment ahead of its queued resets. */
  onChunkRead(): void {
    if (this.#state === "overtaking" && !this.#isRepeated) {
      // More of those resets may be in the next chunk. All of them precede the acknowledgment of a second ping.
      this.#ping({ isRepeated: true });
    } else if (this.#state !== "sent") {
      if (this.#state !== "idle") this.#confirm();
      if (this.#waiting.size === 0) return;
      this.#pinged = this.#waiting;
      this.#waiting = new Set();
      this.#ping({ isRepeated: false });
    }
  }

  #ping({ isRepeated }: { isRepeated: boolean }): void {
    this.#state = "sent";
    this.#isRepeated = isRepeated;
    writePing(this.#connection.open(), 0, pingContent);
  }

  #confirm(): void {
    this.#state = "idle";
    for (const stream of this.#pinged) if (!stream.ended) stream.owner?.onEnd();
    this.#pinged.clear();
  }
}
