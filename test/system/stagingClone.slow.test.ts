/** The commands of "A clone for staging" in docs/guides/backup.md. */

import { readFileSync } from "node:fs";
import path from "node:path";
import { expect, test } from "vitest";
import { Queue } from "../../clerk/recipes/index.js";
import { start } from "../embed/instances.js";
import { mprpcScript } from "../support/processCluster.js";
import { Subprocess } from "../support/subprocess.js";
import { tempDir } from "../support/tempDir.js";

const page = readFileSync("docs/guides/backup.md", "utf8");
const section = /^### A clone for staging$.*?^#/ms.exec(page)![0];
const steps = section.match(/(?<=`npx mprpc-raft )[^`]*/g)!;

test("a clone for staging has the data, but no jobs or login sessions", async () => {
  const cwd = tempDir();
  async function run(command: string): Promise<void> {
    const result = await new Subprocess([mprpcScript, ...command.split(" ")], { cwd }).result();
    expect(result).toMatchObject({ code: 0 });
  }
  const { clerk: production } = await start({ dataDir: path.join(cwd, "production") });
  await production.put("user/1", "Ada");
  await production.put("session/abc", "{}");
  await new Queue(production, "emails").enqueue("hello");
  await new Queue(production.namespace("tenant/7/"), "bills").enqueue("pay", { delayMs: 60_000 });
  await run("backup store.backup -f production");

  for (const step of steps) await run(step);

  await run("restore staging.backup --peers none --data-dir staging");
  const { clerk } = await start({ dataDir: path.join(cwd, "staging") });
  expect(await clerk.getMany(["user/1", "session/abc"])).toEqual(["Ada", undefined]);
  expect(await new Queue(clerk, "emails").counts()).toMatchObject({ waiting: 0 });
  const bills = new Queue(clerk.namespace("tenant/7/"), "bills");
  expect(await bills.counts()).toMatchObject({ delayed: 0 });
});
