import path from "node:path";
import { beforeEach, expect, it } from "vitest";
import type { Clerk } from "../../../clerk/index.js";
import { command as backup } from "../../../cli/backup.js";
import { command as restore } from "../../../cli/restore.js";
import { eventually } from "../../support/eventually.js";
import { createProcesses } from "../../support/fixtures.js";
import type { ProcessCluster } from "../../support/processCluster.js";
import { runInTerminal } from "../../support/terminal.js";

let cluster: ProcessCluster;
let clerk: Clerk;

beforeEach(async () => {
  cluster = await createProcesses(3);
  clerk = cluster.client;
});

async function expectNativeMode(): Promise<void> {
  const { revision } = await clerk.put("stock", "9");
  expect(await clerk.put("stock", "5")).toMatchObject({ revision: revision + 1 });
  const lostUpdate = clerk.transaction().check("stock", revision).put("stock", "8");
  expect(await lostUpdate.commit()).toMatchObject({ ok: false });
  const events = clerk.watch("stock", { fromRevision: revision + 1 })[Symbol.asyncIterator]();
  expect((await events.next()).value).toMatchObject({ type: "put", revision: revision + 1 });
  await events.return?.();
}

it("a new cluster starts in native mode even with one node down", async () => {
  for (const id of [0, 1]) cluster.start(id, ["--new-cluster"]);
  await expectNativeMode();
});

it("a restored cluster starts in native mode even with one node down", async () => {
  const file = path.join(cluster.dir, "backup");
  const config = ["-f", cluster.nodesFile];
  cluster.startAll();
  await clerk.put("stock", "10");
  expect(await runInTerminal(backup, [file, ...config])).toMatchObject({ code: 0 });
  await Promise.all([0, 1, 2].map((id) => cluster.wipe(id)));
  const dataDir = ["--data-dir", cluster.dataDir];
  expect(await runInTerminal(restore, [file, ...config, ...dataDir])).toMatchObject({ code: 0 });
  for (const id of [0, 1]) cluster.start(id);
  await expectNativeMode();
});

it("a cluster starts C++-compatible with commandCodec=boost, and migrates without it", async () => {
  for (const id of [0, 1, 2]) cluster.start(id, [], "export KV_COMMAND_CODEC=boost");
  await clerk.put("stock", "10");
  await expect(clerk.delete("stock")).rejects.toMatchObject({ code: "NOT_SUPPORTED" });
  await clerk.close();
  for (const id of [0, 1, 2]) await cluster.restart(id, "SIGTERM");
  clerk = cluster.clerk();
  await eventually("native mode", async () =>
    (await clerk.status()).every(({ status }) => status?.clusterVersion === 2),
  );
  expect(await clerk.get("stock")).toBe("10");
  await expectNativeMode();

  await cluster.stop(0);
  const rolledBack = cluster.start(0, [], "export KV_COMMAND_CODEC=boost");
  expect(await rolledBack.exited).toMatchObject({ code: 65 });
  expect(rolledBack.errors).toContain("remove commandCodec=boost");
});
