const isSlow = process.env["CI"] === "true" || Boolean(process.env["STALLS"]);

/** A machine in CI can be fifty times slower than an idle one. Elsewhere, someone is waiting for the failure. */
export const waitTimeoutMs = isSlow ? 100_000 : 50_000;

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

/** Options for `vi.waitFor` and `expect.poll`, which would otherwise give up after one second. */
export const patiently = { timeout: waitTimeoutMs };

/**
 * Retries `check`, which asserts on the diagnosis of in-process nodes, until it passes. On timeout, throws its last error.
 *
 * Such nodes share the test's event loop, and report an overload while that loop is busy. Each pause is therefore three
 * times as long as the loop was busy during the check. With a fixed pause, the checks alone would overload the nodes of a
 * slow machine.
 */
export async function waitForDiagnosis<T>(check: () => Promise<T>): Promise<T> {
  const deadline = performance.now() + waitTimeoutMs;
  for (;;) {
    const before = performance.eventLoopUtilization();
    try {
      return await check();
    } catch (error) {
      if (performance.now() > deadline) throw error;
    }
    const pauseMs = Math.max(maxPauseMs, 3 * performance.eventLoopUtilization(before).active);
    await new Promise((resolve) => setTimeout(resolve, pauseMs));
  }
}
