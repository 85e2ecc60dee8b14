/** Long enough for a busy machine, which can be fifty times slower than an idle one. */
export const waitTimeoutMs = 100_000;

/** Delay between the calls of a background client. Freshly started nodes need several ms of CPU per call. */
export const callPauseMs = 20;

const minPauseMs = 5;
/** Maximum polling interval. Probes back off because some query every node, which is expensive. */
const maxPauseMs = 100;

/** Polls with backoff until `probe` returns a value. On timeout, throws an error that names `what`. */
export async function eventually<T>(
  what: string,
  probe: () => Promise<T | undefined | false>,
  timeoutMs = waitTimeoutMs,
): Promise<T> {
  const deadline = performance.now() + timeoutMs;
  for (let pauseMs = minPauseMs; ; pauseMs = Math.min(pauseMs * 1.3, maxPauseMs)) {
    const value = await probe();
    if (value !== undefined && value !== false) return value;
    if (performance.now() > deadline) throw new Error(`not within ${timeoutMs} ms: ${what}`);
    await new Promise((resolve) => setTimeout(resolve, pauseMs));
  }
}
