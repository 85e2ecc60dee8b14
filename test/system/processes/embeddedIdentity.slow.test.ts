/** How embedded instances find out which member they are, as clusters grow and lose disks. */

import { once } from "node:events";
import { mkdir, rm } from "node:fs/promises";
import path from "node:path";
import { describe, expect, it } from "vitest";
import { diagnose } from "../../../cluster/admin/diagnosis/diagnosis.js";
import {
  RemovedError,
  startNode,
  type ClerkError,
  type EmbeddedNode,
} from "../../../embed/index.js";
import { planInstances, start, whenReady } from "../../embed/instances.js";
import { eventually } from "../../support/eventually.js";
import { tempDir } from "../../support/tempDir.js";

/** Creates a single node without a port that holds one key. Returns its cluster ID. */
async function seed(dataDir: string): Promise<string | undefined> {
  const node = await start({ dataDir });
  await node.clerk.put("x", "kept");
  const { clusterId } = await node.clerk.members.list();
  await node.close();
  return clusterId;
}

async function expectOneCluster(nodes: readonly EmbeddedNode[]): Promise<void> {
  await whenReady(nodes);
  for (const { clerk } of nodes) expect(await clerk.get("x")).toBe("kept");
  const { members } = await nodes[0]!.clerk.members.list();
  expect(members.map(({ id, role }) => `${id} ${role}`).sort()).toEqual(
    nodes.map(({ id }) => `${id} voter`).sort(),
  );
}

describe("a single node grows into a cluster", () => {
  it.each([
    { position: 2, order: [0, 1, 2] },
    { position: 1, order: [1, 0, 2] },
    { position: 0, order: [2, 0, 1] },
  ])(
    "from position $position of the peers, started in the order $order",
    async ({ position, order }) => {
      const plan = await planInstances(3);
      const { dataDir } = plan[position]!;
      const clusterId = await seed(dataDir);
      const nodes: EmbeddedNode[] = [];
      for (const at of order) nodes[at] = await start(plan[at]!);
      await expectOneCluster(nodes);
      expect(nodes[position]!.id).toBe(0);
      expect(await nodes[0]!.clerk.members.list()).toMatchObject({ clusterId });

      // The IDs now differ from the positions.
      const lost = (position + 1) % 3;
      const { id } = nodes[lost]!;
      await nodes[lost]!.close();
      await rm(plan[lost]!.dataDir, { recursive: true });
      nodes[lost] = await start(plan[lost]!);
      await expectOneCluster(nodes);
      expect(nodes[lost].id).toBe(id);

      await nodes[position]!.close();
      await expect(startNode({ dataDir })).rejects.toThrow(/belongs to a cluster of 3 members/);
    },
  );

  it("unless two instances have data of their own", async () => {
    const [a, b, c] = await planInstances(3);
    await Promise.all([seed(a!.dataDir), seed(b!.dataDir)]);
    const first = await start(a!);
    await expect(startNode(b!)).rejects.toThrow(/Histories can't be merged/);
    await expectOneCluster([first, await start(c!)]);
  });
});

it("a redeployment adds an instance, and members.replace accepts another", async () => {
  const plan = await planInstances(4);
  const withPeers = (at: number, ...listed: number[]) => ({
    ...plan[at]!,
    peers: listed.map((each) => plan[each]!.address),
  });
  const [a, b] = await Promise.all([start(withPeers(2, 2, 3)), start(withPeers(3, 2, 3))]);
  await a.clerk.put("x", "kept");
  const added = await start(withPeers(1, 1, 2, 3));
  await expectOneCluster([a, b, added]);

  const failed = once(b, "error");
  const { id } = await added.clerk.members.replace(b.id, plan[0]!.address);
  const replacement = await start(withPeers(0, 0, 1, 2));
  const [error] = (await failed) as [Error];
  expect(error).toBeInstanceOf(RemovedError);
  await expect(b.clerk.get("x")).rejects.toMatchObject({ code: "CLOSED" });
  await expect(b.status()).rejects.toMatchObject({ code: "CLOSED", cause: error });
  await expectOneCluster([a, added, replacement]);
  expect(replacement.id).toBe(id);
});

it("an instance that is waiting for its peers can be closed, and restarted with other peers", async () => {
  const [a, b] = await planInstances(2);
  const waiting = await start(b!);
  await eventually("a timeout that names the missing peer", () =>
    waiting.clerk.put("x", "lost", { timeoutMs: 500 }).then(
      () => false,
      (error: ClerkError) => !error.mayHaveHappened && error.message.includes("waiting for node 0"),
    ),
  );
  const rejected = [waiting.ready(), waiting.clerk.put("x", "lost")].map((call) =>
    call.catch((error: unknown) => error),
  );
  await waiting.close();
  expect(await Promise.all(rejected)).toMatchObject([{ code: "CLOSED" }, { code: "CLOSED" }]);
  const alone = await start({ ...b!, peers: [b!.address] });
  await alone.clerk.put("x", "kept");
  await expectOneCluster([alone, await start(a!)]);
});

it("a directory with several nodes is rejected", async () => {
  const dataDir = tempDir();
  await seed(dataDir);
  await mkdir(path.join(dataDir, "node1"));
  await expect(startNode({ dataDir })).rejects.toThrow(/holds the data of nodes 0, 1/);
});

it("after volumes have changed addresses, an empty instance replaces the member that now has its address", async () => {
  const plan = await planInstances(3);
  const before = await Promise.all(plan.map(start));
  await before[0]!.clerk.put("x", "kept");
  await whenReady(before);
  await Promise.all(before.map((node) => node.close()));

  const moved = plan.map((own, id) => ({ ...own, address: plan[(id + 2) % 3]!.address }));
  const others = await Promise.all(moved.slice(1).map(start));
  const findShared = async () =>
    diagnose(await others[0]!.status(), Date.now()).findings.find(
      ({ id }) => id === "address-shared",
    );
  await eventually("a finding", async () => (await findShared())?.what.endsWith("nodes 0 and 1"));
  const lost = await start(moved[0]!);
  await eventually("the new addresses", async () => {
    const { members } = await lost.clerk.members.list();
    return members.every(({ id, addresses }) => addresses[0] === moved[id]!.address);
  });

  await lost.close();
  await rm(moved[0]!.dataDir, { recursive: true });
  const empty = await start(moved[0]!);
  await expectOneCluster([empty, ...others]);
  expect(empty.id).toBe(0);
  expect(await findShared()).toBeUndefined();
});
