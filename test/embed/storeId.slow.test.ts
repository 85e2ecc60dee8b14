import { existsSync, readdirSync, rmSync } from "node:fs";
import path from "node:path";
import { expect, test } from "vitest";
import { LocalClerk, LocalRoute } from "../../embed/localClerk.js";
import type { WorkerOptions } from "../../embed/options.js";
import { DirectoryServer } from "../../embed/worker/directoryServer.js";
import { embeddedStore } from "../../embed/worker/embeddedStore.js";
import { silentLogger } from "../../lib/logger.js";
import { copy, losses } from "../support/fileLosses.js";
import { tempDir } from "../support/tempDir.js";
import { start } from "./instances.js";

/** Uses a store through a route, like an attached process, and closes its owner before anything is lost. */
async function useStore(dataDir = path.join(tempDir(), "data")) {
  const owner = await start({ dataDir });
  await owner.ready();
  const route = new LocalRoute(dataDir);
  const clerk = new LocalClerk(route);
  await clerk.put("k", "v");
  await clerk.close();
  await owner.close();
  return { dataDir, route };
}

function takeOver(dataDir: string, route: LocalRoute): Promise<void> {
  const options = { dataDir, network: null, settings: {} } as WorkerOptions;
  const heir = new DirectoryServer(options, embeddedStore, { log: silentLogger, onFailure() {} });
  return heir.start(0, route.storeId, route.commitIndex);
}

test.each([
  [".", "deleted"],
  [".", "replaced"],
  ["node0", "deleted"],
] as const)("a takeover changes nothing after %s was %s", async (name, loss) => {
  const { dataDir, route } = await useStore();
  losses[loss](path.join(dataDir, name));
  const list = () => existsSync(dataDir) && readdirSync(dataDir, { recursive: true });
  const before = list();
  await expect(takeOver(dataDir, route)).rejects.toMatchObject({ code: "MISSING" });
  expect(list()).toEqual(before);
});

test.each(["identity", "member", "wal-"])("a takeover fails without %s", async (prefix) => {
  const { dataDir, route } = await useStore();
  const directory = path.join(dataDir, "node0");
  for (const name of readdirSync(directory))
    if (name.startsWith(prefix)) rmSync(path.join(directory, name));
  await expect(takeOver(dataDir, route)).rejects.toMatchObject({ code: "MISSING" });
});

test("a takeover rejects an older copy of the store", async () => {
  const { dataDir } = await useStore();
  const saved = tempDir();
  copy(path.join(dataDir, "node0"), saved);
  const { route } = await useStore(dataDir);
  copy(path.join(saved, "node0"), dataDir);
  await expect(takeOver(dataDir, route)).rejects.toThrow("older copy");
});

test("calls don't reach a new store at the same path", async () => {
  const { dataDir, route } = await useStore();
  losses.deleted(path.join(dataDir, "node0"));
  const next = await start({ dataDir });
  await next.ready();
  const clerk = new LocalClerk(route, { timeoutMs: 1_000 });
  await expect(clerk.put("k", "late")).rejects.toMatchObject({ name: "ClerkError" });
  await clerk.close();
  expect(await next.clerk.get("k")).toBeUndefined();
});
