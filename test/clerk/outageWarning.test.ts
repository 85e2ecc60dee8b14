import { expect, test } from "vitest";
import { realEnvironment } from "../../lib/environment.js";
import { eventually } from "../support/eventually.js";
import { captureWarnings } from "../support/warnings.js";
import { startCluster } from "./recipes/support.js";

test("the endless waits of a Clerk share one warning for each outage", async () => {
  const cluster = await startCluster();
  let [skippedMs, stepMs] = [0, 0];
  const now = (): number => realEnvironment.now() + (skippedMs += stepMs);
  const clerk = cluster.clerk({ timeoutMs: Infinity, environment: { ...realEnvironment, now } });
  const warnings = captureWarnings();
  const address = `127.0.0.1:${cluster.nodes[0]!.port}`;
  for (const count of [1, 2]) {
    await cluster.stop(0);
    const calls = [clerk.get("a"), clerk.has("b"), clerk.put("c", "")];
    stepMs = 2_000;
    await eventually("a long outage", async () => skippedMs > count * 300_000);
    stepMs = 0;
    await cluster.start(0);
    await Promise.all(calls);
    expect(warnings.filter((it) => it.includes(`ECONNREFUSED ${address}`))).toHaveLength(count);
  }
});
