import { once } from "node:events";
import { readdirSync, symlinkSync } from "node:fs";
import path from "node:path";
import { expect, test } from "vitest";
import { losses } from "../support/fileLosses.js";
import { tempDir } from "../support/tempDir.js";
import { planInstances, start, whenReady } from "./instances.js";

const missing = [{ code: "MISSING" }];
const prefixes = [
  ".",
  "lock.",
  "owner",
  "node0",
  "node0/identity",
  "node0/lock.",
  "node0/member",
  "node0/wal-",
];

test.each(prefixes)("the owner and an attached node stop when %s is lost", async (prefix) => {
  const runs = Object.values(losses).map(async (lose) => {
    const dataDir = path.join(tempDir(), "data");
    const owner = await start({ dataDir });
    await owner.ready();
    // With the same path, both calls would share one node.
    symlinkSync(dataDir, `${dataDir}.link`);
    const attached = await start({ dataDir: `${dataDir}.link` });
    expect(attached.role).toBe("attached");
    await attached.clerk.put("k", "v");
    const found = readdirSync(dataDir, { recursive: true, encoding: "utf8" });
    const names = [".", ...found.filter((name) => !/\.(tmp|gitignore)$/.test(name)).sort()];
    expect(names).toHaveLength(prefixes.length);
    const failures = Promise.all([once(owner, "error"), once(attached, "error")]);
    lose(
      path.join(
        dataDir,
        names.find((name) => name.startsWith(prefix))!,
      ),
    );
    expect(await failures).toMatchObject([missing, missing]);
  });
  await Promise.all(runs);
});

test.each(["leader", "follower"])(
  "a %s stops without its directory, and the others carry on",
  async (role) => {
    const plans = await planInstances(3);
    const nodes = await Promise.all(plans.map(start));
    await whenReady(nodes);
    const at = ((nodes[0]!.leader ?? 0) + (role === "leader" ? 0 : 1)) % 3;
    const failure = once(nodes[at]!, "error");
    losses.renamed(plans[at]!.dataDir);
    await nodes[(at + 1) % 3]!.clerk.put("k", "v");
    expect(await failure).toMatchObject(missing);
  },
);

test("a node that is waiting for its peers stops without its directory", async () => {
  const [plan] = await planInstances(3);
  const failure = once(await start(plan!), "error");
  losses.deleted(plan!.dataDir);
  expect(await failure).toMatchObject(missing);
});
