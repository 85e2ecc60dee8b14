import { Http2Error } from "../http/transport.js";
import { Http2Violation } from "./frames.js";
import { performance } from "../../lib/timers.js";

/**
 * Rate limit for frames without a request or data, such as PING and RST_STREAM. Exceeding it closes
 * the connection.
 */
const maxControlFramesPerSecond = 10_000;

const periodMs = 1_000;

/**
 * Rate-limits frames that carry neither a request nor data: pings, settings, rapid resets and empty frames. Legitimate
 * clients send few of them, and each costs the server more than the client.
 */
export class FloodGuard {
  #left: number = maxControlFramesPerSecond;
  #since = performance.now();

  /** @throws Http2Violation if the rate limit is exceeded. */
  count(frames = 1): void {
    if ((this.#left -= frames) > 0) return;
    // Read the clock only when the budget runs out, to keep counting cheap.
    const now = performance.now();
    if (now - this.#since < periodMs)
      throw new Http2Violation(Http2Error.ENHANCE_YOUR_CALM, "too many control frames");
    this.#since = now;
    this.#left = maxControlFramesPerSecond;
  }
}
