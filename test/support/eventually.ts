/** Long enough for a busy machine, which can be fifty times slower than an idle one. */
export const patienceMs = 100_000;

/**
 * Between two calls of a client that only keeps a cluster busy: nodes that have just started need some ms of a
 * processor for each call.
 */
export const callPauseMs = 20;

const minPauseMs = 5;
/** Some probes ask all nodes of a cluster, which costs more than what the test waits for. */
const maxPauseMs = 100;

/** Polls until `probe` returns a value, ever less often; fails with `what` after the timeout. */
export async function eventually<T>(
  what: string,
  probe: () => Promise<T | undefined | false>,
  timeoutMs = patienceMs,
): Promise<T> {
  const deadline = performance.now() + timeoutMs;
  for (let pauseMs = minPauseMs; ; pauseMs = Math.min(pauseMs * 1.3, maxPauseMs)) {
    const value = await probe();
    if (value !== undefined && value !== false) return value;
    if (performance.now() > deadline) throw new Error(`not within ${timeoutMs} ms: ${what}`);
    await new Promise((resolve) => setTimeout(resolve, pauseMs));
  }
}
