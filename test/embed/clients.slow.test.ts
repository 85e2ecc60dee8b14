/** Instances that are not listed in `peers`. */

import { once } from "node:events";
import { existsSync } from "node:fs";
import path from "node:path";
import { expect, test } from "vitest";
import { diagnose } from "../../cluster/admin/diagnosis/diagnosis.js";
import { eventually } from "../support/eventually.js";
import { tempDir } from "../support/tempDir.js";
import { planInstances, secret, start, whenReady } from "./instances.js";

test("a cluster scales from 3 to 30 instances and back, and all report the quorum", async () => {
  const plans = await planInstances(3);
  const dataDir = path.join(tempDir(), "unused");
  const clients = await Promise.all(
    Array.from({ length: 27 }, (_, at) => start({ ...plans[0]!, dataDir, address: `app-${at}:1` })),
  );
  const members = await Promise.all(plans.map(start));
  const all = [...members, ...clients];
  await whenReady(all);
  await Promise.all(all.map(({ clerk }) => clerk.withLock("lock", () => clerk.add("count", 1))));
  const client = clients.pop()!;
  expect(client).toMatchObject({ role: "client", id: -1, isLeader: false, hasQuorum: true });
  expect((await client.status()).map(({ id }) => id)).toEqual([0, 1, 2]);
  expect(existsSync(dataDir)).toBe(false);

  await Promise.all([...clients, members[2]!].map((it) => it.close()));
  expect(await client.clerk.add("count", 1)).toBe(31);
  const observers = [members[0]!, client];
  await whenReady(observers);
  const lost = observers.map((it) => once(it, "quorumLost"));
  await members[1]!.close();
  await Promise.all(lost);
  for (const node of observers) {
    expect(node.hasQuorum).toBe(false);
    expect(await Promise.race([node.ready(), node.metrics()])).toContain("mprpc_has_leader 0\n");
    expect(await node.metrics()).not.toMatch(/^(?!mprpc_|#|$)/m);
  }
  const restored = observers.map((it) => once(it, "quorumRestored"));
  await start(plans[1]!);
  await Promise.all(restored);
  await whenReady(observers);
});

test("a directory that holds a member stays one, and a mistyped address shows as a missing member", async () => {
  const plans = await planInstances(3);
  const members = await Promise.all(plans.map(start));
  await whenReady(members);
  await members[2]!.close();
  const unlisted = await start({ ...plans[2]!, peers: plans[2]!.peers.slice(0, 2) });
  await unlisted.ready();
  expect(unlisted).toMatchObject({ role: "owner", id: 2 });
  await unlisted.close();

  const mistyped = await start({ ...plans[2]!, dataDir: tempDir(), address: "typo:1" });
  await mistyped.ready();
  const statuses = await mistyped.status();
  expect(statuses[2]).toMatchObject({ address: plans[2]!.address, status: null });
  expect(diagnose(statuses, Date.now()).findings.map(({ node }) => node)).toContain(2);
});

test("a mistyped address shows while the cluster forms", async () => {
  const [first, second] = await planInstances(2);
  const nodes = [await start(first!), await start({ ...second!, address: "typo:1" })];
  for (const node of nodes)
    await eventually("the finding", async () =>
      JSON.stringify(diagnose(await node.status(), Date.now())).includes(second!.address),
    );
  expect(nodes.map(({ role }) => role)).toEqual(["owner", "client"]);
});

test("a client with a wrong secret learns why it is not ready", async () => {
  const [member] = await planInstances(1);
  await (await start(member!)).ready();
  const client = await start({
    ...member!,
    dataDir: tempDir(),
    address: "other:1",
    secret: secret.repeat(2),
  });
  await expect(client.ready()).rejects.toMatchObject({ code: "UNAUTHENTICATED" });
});
