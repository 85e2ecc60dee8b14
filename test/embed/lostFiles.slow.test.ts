import { once } from "node:events";
import { readdirSync } from "node:fs";
import path from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { startReplica } from "../../embed/index.js";
import { processWide } from "../../embed/processWide.js";
import { LocalNode_Stub } from "../../proto/index.js";
import { eventually } from "../support/eventually.js";
import { copy, findFile, losses, waitForMemberFile } from "../support/fileLosses.js";
import { closeAfterTest } from "../support/fixtures.js";
import { tempDir } from "../support/tempDir.js";
import { planInstances, start, startProcess, whenReady } from "./instances.js";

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
    // Otherwise both calls would share one node.
    processWide("nodes", () => new Map()).clear();
    const attached = await start({ dataDir });
    expect(attached.role).toBe("attached");
    await attached.clerk.put("k", "v");
    await waitForMemberFile(dataDir);
    const found = readdirSync(dataDir, { recursive: true, encoding: "utf8" });
    const names = [".", ...found.filter((name) => !/\.(tmp|gitignore)$/.test(name)).sort()];
    expect(names).toHaveLength(prefixes.length);
    const failures = Promise.all([once(owner, "error"), once(attached, "error")]);
    lose(findFile(dataDir, prefix));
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

test.each(prefixes)("a replica stops when %s is deleted", async (prefix) => {
  const dataDir = path.join(tempDir(), "data");
  const stateMachine = { apply: (it: number) => it, snapshot: () => "", restore() {} };
  const replica = closeAfterTest(await startReplica({ dataDir, stateMachine }));
  await replica.propose(1);
  await waitForMemberFile(dataDir);
  const failure = once(replica, "error");
  losses.deleted(findFile(dataDir, prefix));
  expect(await failure).toMatchObject(missing);
  await expect(replica.propose(2)).rejects.toMatchObject({ cause: missing[0] });
});

test("after the owner is killed, only a new start accepts an older copy of the store", async () => {
  const [dataDir, saved] = [tempDir(), tempDir()];
  const owner = await startProcess({ dataDir });
  const attached = await start({ dataDir });
  await attached.clerk.put("k", "old");
  owner.child.kill("SIGSTOP");
  copy(path.join(dataDir, "node0"), saved);
  owner.child.kill("SIGCONT");
  await attached.clerk.put("k", "new");
  // The attached node sends the second ping only after it has handled the reply to the first.
  const pings = vi.spyOn(LocalNode_Stub.prototype, "Describe");
  onTestFinished(() => pings.mockRestore());
  await eventually("two pings", async () => pings.mock.calls.length >= 2);

  owner.child.kill("SIGSTOP");
  losses.deleted(path.join(dataDir, "node0"));
  copy(path.join(saved, "node0"), dataDir);
  owner.child.kill("SIGKILL");
  await expect(once(attached, "role")).rejects.toThrow("older copy");
  expect(await (await start({ dataDir })).clerk.get("k")).toBe("old");
});

test("a member with peers takes over a shorter log, and catches up", async () => {
  const [plan, ...others] = await planInstances(3);
  const [directory, saved] = [path.join(plan!.dataDir, "node0"), tempDir()];
  const [first, ...peers] = await Promise.all([plan!, ...others].map(start));
  await whenReady([first!, ...peers]);
  await first!.close();
  copy(directory, saved);
  await peers[0]!.clerk.put("k", "new");
  const owner = await startProcess(plan!);
  const attached = await start(plan!);
  await attached.ready();
  // The Clerk's first connection reports the commit index.
  await attached.clerk.get("k");

  owner.child.kill("SIGSTOP");
  losses.deleted(directory);
  copy(path.join(saved, "node0"), plan!.dataDir);
  owner.child.kill("SIGKILL");
  expect(await once(attached, "role")).toEqual(["owner"]);
  expect(await attached.clerk.get("k")).toBe("new");
});
