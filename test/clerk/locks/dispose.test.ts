import { expect, it } from "vitest";
import { World } from "./world.js";

it("Symbol.asyncDispose releases a lock, a lease and a leadership", async ({ skip }) => {
  skip(typeof Symbol.asyncDispose !== "symbol", "Node has Symbol.asyncDispose only since 20.4");
  const world = new World();
  const { clerk } = world.client();
  const lock = await world.wait(clerk.lock("x"));
  const lease = await world.wait(clerk.lease({ ttlMs: 10_000 }));
  await world.wait(clerk.put("leased", "1", { lease }));
  const leadership = await world.wait(clerk.election("workers").campaign("a:1"));
  // The lock, the lease and the leadership each have one key in the store.
  let keyCount = 3;
  for (const held of [lock, lease, leadership]) {
    expect(held.signal.aborted).toBe(false);
    await world.wait(held[Symbol.asyncDispose]());
    expect(held.signal.aborted).toBe(true);
    expect(Object.keys(world.model.data)).toHaveLength(--keyCount);
  }
});
