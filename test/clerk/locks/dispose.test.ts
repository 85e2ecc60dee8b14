import { expect, it } from "vitest";
import { LockSimulation } from "./lockSimulation.js";

it("Symbol.asyncDispose releases a lock, a lease and a leadership", async ({ skip }) => {
  skip(typeof Symbol.asyncDispose !== "symbol", "Node has Symbol.asyncDispose only since 20.4");
  const simulation = new LockSimulation();
  const { clerk } = simulation.client();
  const lock = await simulation.wait(clerk.lock("x"));
  const lease = await simulation.wait(clerk.lease({ ttlMs: 10_000 }));
  await simulation.wait(clerk.put("leased", "1", { lease }));
  const leadership = await simulation.wait(clerk.election("workers").campaign("a:1"));
  // The lock, the lease and the leadership each have one key in the store.
  let keyCount = 3;
  for (const held of [lock, lease, leadership]) {
    expect(held.signal.aborted).toBe(false);
    await simulation.wait(held[Symbol.asyncDispose]());
    expect(held.signal.aborted).toBe(true);
    expect(Object.keys(simulation.model.data)).toHaveLength(--keyCount);
  }
});
