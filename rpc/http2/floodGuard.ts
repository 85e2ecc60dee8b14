import { Http2Error } from "../grpc/transport.js";
import { Http2Violation } from "./frames.js";

/**
 * Rate limit for frames without a request or data, such as PING and RST_STREAM. Exceeding it closes
 * the connection.
 */
const maxControlFramesPerSecond = 10_000;

const periodMs = 1_000;

/**
 * Counts the frames that bring neither a request nor data: pings, settings, resets, empty frames. Honest clients
 * send few of them, and each costs the server more than the client.
 */
export class FloodGuard {
  #left: number = maxControlFramesPerSecond;
  #since = performance.now();

  /** @throws Http2Violation when there are too many. */
  count(): void {
    if (--this.#left > 0) return;
    // The clock is read only here, so that counting costs next to nothing.
    const now = performance.now();
    if (now - this.#since < periodMs)
      throw new Http2Violation(Http2Error.ENHANCE_YOUR_CALM, "it floods the server with frames");
    this.#since = now;
    this.#left = maxControlFramesPerSecond;
  }
}
