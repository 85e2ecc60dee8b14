import { expect, test } from "vitest";
import { realEnvironment } from "../../../lib/environment.js";
import { eventually } from "../../support/eventually.js";
import { captureWarnings } from "../../support/warnings.js";
import { startCluster } from "../recipes/support.js";

/** Starts one node, and a Clerk whose clock can be sped up. */
async function start() {
  const cluster = await startCluster();
  let [skippedMs, stepMs] = [0, 0];
  const now = (): number => realEnvironment.now() + skippedMs;
  // Each backoff draws a random number, so time passes with the retries on a machine of any speed.
  const random = (): number => ((skippedMs += stepMs), 0);
  const clerk = cluster.clerk({
    timeoutMs: Infinity,
    environment: { ...realEnvironment, now, random },
  });
  const warnings = captureWarnings();
  const cause = `127.0.0.1:${cluster.nodes[0]!.port}: connect ECONNREFUSED`;
  const passMinutes = async (): Promise<void> => {
    const endMs = skippedMs + 300_000;
    stepMs = 5_000;
    await eventually("a long outage", async () => skippedMs > endMs);
    stepMs = 0;
  };
  const getWarnings = (): string[] => warnings.filter((it) => it.includes(cause));
  return { cluster, clerk, passMinutes, getWarnings };
}

test("the endless waits of a Clerk share one warning for each outage", async () => {
  const { cluster, clerk, passMinutes, getWarnings } = await start();
  for (const count of [1, 2]) {
    await cluster.stop(0);
    const calls = [clerk.get("a"), clerk.has("b"), clerk.put("c", "")];
    await passMinutes();
    await cluster.start(0);
    await Promise.all(calls);
    expect(getWarnings()).toHaveLength(count);
  }
});

test("a Clerk that never calls the leader warns again, although its last wait was aborted", async () => {
  const { cluster, clerk, passMinutes, getWarnings } = await start();
  for (const count of [1, 2]) {
    await cluster.stop(0);
    const abort = new AbortController();
    const read = clerk.get("a", { consistency: "nearest", signal: abort.signal });
    await passMinutes();
    abort.abort();
    await expect(read).rejects.toMatchObject({ code: "CANCELLED" });
    await cluster.start(0);
    await clerk.get("a", { consistency: "nearest" });
    expect(getWarnings()).toHaveLength(count);
  }
});
