import { expect, it } from "vitest";
import { FakeCluster } from "../fakeCluster.js";

it("Symbol.asyncDispose releases a lock, a lease and a leadership", async ({ skip }) => {
  skip(typeof Symbol.asyncDispose !== "symbol", "Node has Symbol.asyncDispose only since 20.4");
  const cluster = new FakeCluster();
  const { clerk } = cluster.client();
  const lock = await cluster.wait(clerk.lock("x"));
  const lease = await cluster.wait(clerk.lease({ ttlMs: 10_000 }));
  await cluster.wait(clerk.put("leased", "1", { lease }));
  const leadership = await cluster.wait(clerk.election("workers").campaign("a:1"));
  // The lock, the lease and the leadership each have one key in the store.
  let keyCount = 3;
  for (const held of [lock, lease, leadership]) {
    expect(held.signal.aborted).toBe(false);
    await cluster.wait(held[Symbol.asyncDispose]());
    expect(held.signal.aborted).toBe(true);
    expect(Object.keys(cluster.model.data)).toHaveLength(--keyCount);
  }
});
