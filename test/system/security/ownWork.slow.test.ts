/** Access control must not deny what the nodes do by themselves. */

import { readdirSync } from "node:fs";
import { expect, test, vi } from "vitest";
import { getInternals } from "../../../clerk/clerk.js";
import { callMethod } from "../../../clerk/clusterMembers.js";
import { AccessMethods } from "../../../proto/index.js";
import { OperationKind } from "../../../proto/keyValue.js";
import { planInstances, start, whenReady } from "../../embed/instances.js";
import { startSecured } from "../../support/access.js";
import { eventually } from "../../support/eventually.js";
import { closeAfterTest } from "../../support/fixtures.js";
import { tempDir } from "../../support/tempDir.js";

test("nodes join, expire, compact, snapshot, back up and hand over with access control", async () => {
  const plans = await planInstances(3);
  // The nodes' local user, `root`, does not exist here.
  const login = { user: "ada", password: "secret" };
  const alone = await start({ dataDir: plans[0]!.dataDir });
  await callMethod(getInternals(alone.clerk).calls, AccessMethods.Change, {
    set_user: { name: "ada", admin: true },
    add_secret: { ...login, id: Uint8Array.of(1) },
  });
  await alone.close();

  const settings = { backupDir: tempDir(), snapshotLogBytes: 1 };
  const nodes = await Promise.all(
    plans.map((plan) => start({ ...plan, settings, clerk: { login } })),
  );
  await whenReady(nodes);
  const { clerk } = nodes[1]!;
  const lease = Uint8Array.of(1);
  await getInternals(clerk).calls.write("grant", {
    operations: [
      { kind: OperationKind.grant, lease, ttlMs: 1_000 },
      { kind: OperationKind.put, key: Buffer.from("leased"), lease },
    ],
  });
  await clerk.setRetention({ maxAgeMs: 1 });
  const { revision } = await clerk.put("timed", "", { ttlMs: 1 });
  await eventually("the expiry of both keys", async () => (await clerk.count()) === 0);
  for (const [field, before] of [
    ["historyFloor", revision],
    ["snapshotIndex", 0],
  ] as const)
    await eventually(field, async () =>
      (await nodes[1]!.status()).every(({ status }) => (status?.[field] ?? 0) > before),
    );
  await eventually(
    "three backups",
    async () => readdirSync(settings.backupDir).filter((it) => it.endsWith(".backup")).length === 3,
  );
  await nodes[0]!.close();
  expect(await clerk.add("after", 1)).toBe(1);
});

test("the leader collects the hashes of its followers with access control", async () => {
  const cluster = closeAfterTest(await startSecured(3, { stateCheckMs: 50 }));
  const hashes = vi.spyOn(cluster.node(await cluster.follower()).server.maintenance, "StateHash");
  await cluster.clerkAs("root").put("changed", "");
  await eventually("a hash", async () => hashes.mock.settledResults.length > 0);
  expect(hashes).toHaveResolved();
});
