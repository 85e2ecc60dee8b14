import { expect, onTestFinished, test } from "vitest";
import { startKvNode } from "../../../../kvserver/kvNode.js";
import { KeyValueMethods } from "../../../../proto/index.js";
import { Outcome } from "../../../../proto/keyValue.js";
import { bytes } from "../../../support/bytes.js";
import { eventually } from "../../../support/eventually.js";
import { startNodes } from "../../../support/fixtures.js";

test("a follower that opens a session reports the leader's time, not its own", async () => {
  const cluster = await startNodes(3);
  const follower = await cluster.follower();
  const open = async (name: string) => {
    const reply = await cluster.call(
      KeyValueMethods.OpenSession,
      { client_id: bytes(name) },
      follower,
    );
    return (reply.outcome as Outcome) === Outcome.ok ? reply : undefined;
  };
  await cluster.advanceTime(3_600_000);
  expect(await eventually("a session", () => open("test cluster"))).toHaveProperty(
    "leader_time_ms",
    0,
  );

  // Only the follower returns to the system clock.
  await cluster.stop(follower);
  const node = await startKvNode(await cluster.nodeConfig(follower));
  onTestFinished(() => node.stop());
  const sentMs = Date.now();
  const reply = await eventually("a session", () => open("skewed").catch(() => undefined));
  expect(reply.leader_time_ms - 3_600_000).toBeGreaterThanOrEqual(sentMs);
  expect(reply.leader_time_ms - 3_600_000).toBeLessThanOrEqual(Date.now());
});
