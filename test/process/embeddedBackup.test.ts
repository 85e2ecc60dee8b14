/** Backup, restore and recovery of nodes that run inside an application. */
import path from "node:path";
import { expect, test } from "vitest";
import { command as backupCommand } from "../../cli/backup.js";
import { command as dataCommand } from "../../cli/data.js";
import { command as restoreCommand } from "../../cli/restore.js";
import type { EmbeddedNode } from "../../embed/index.js";
import { planInstances, secret, start } from "../embed/instances.js";
import { eventually } from "../support/eventually.js";
import { tempDir } from "../support/tempDir.js";
import { runInTerminal, type CommandResult } from "../support/terminal.js";

type Plan = Awaited<ReturnType<typeof planInstances>>;

async function expectSuccess(running: Promise<CommandResult>): Promise<string> {
  const { code, out, err } = await running;
  expect({ code, err }).toEqual({ code: 0, err: "" });
  return out;
}

function backUp(file: string, [first]: Plan): Promise<string> {
  const env = { KV_SECRET: secret };
  return expectSuccess(runInTerminal(backupCommand, [file, "-f", first!.address], { env }));
}

/** Restores to three instances at new addresses, and returns their options. */
async function restore(file: string): Promise<Plan> {
  const plan = await planInstances(3);
  const { peers, address, dataDir } = plan[0]!;
  const argv = [file, "--peers", peers.toReversed().join(), "--data-dir", dataDir];
  expect(await expectSuccess(runInTerminal(restoreCommand, argv))).toContain(
    `Start the instance at ${address} with ${dataDir} as its dataDir`,
  );
  return plan;
}

/** Recovers from the directory of instance `survivor`, and returns the options with new directories. */
async function recover(plan: Plan, survivor: number): Promise<Plan> {
  const next = plan.map((options) => ({ ...options, dataDir: `${options.dataDir}-new` }));
  const directory = path.join(plan[survivor]!.dataDir, `node${survivor}`);
  const argv = ["recover", directory, "--to", next[survivor]!.dataDir, "--yes"];
  await expectSuccess(runInTerminal(dataCommand, argv));
  return next;
}

async function closeAll(nodes: readonly { close(): Promise<void> }[]): Promise<void> {
  await Promise.all(nodes.map((node) => node.close()));
}

/** Waits for three voters, and then reads `key` on each. */
async function readEverywhere(nodes: readonly EmbeddedNode[], key: string): Promise<unknown[]> {
  await eventually("three voters", async () => {
    const { members } = await nodes[0]!.clerk.members.list();
    return members.filter(({ role }) => role === "voter").length === 3;
  });
  return Promise.all(nodes.map(({ clerk }) => clerk.getString(key)));
}

test("an embedded store is restored at new addresses, and recovered from one instance", async () => {
  const file = path.join(tempDir(), "backup");
  const first = await planInstances(3);
  const old = await Promise.all(first.map(start));
  await old[0]!.clerk.put("a", "1");
  expect(await backUp(file, first)).toContain("1 keys");
  await closeAll(old);

  const second = await restore(file);
  const restored = await Promise.all(second.map(start));
  expect(await readEverywhere(restored, "a")).toEqual(["1", "1", "1"]);
  await restored[1]!.clerk.put("a", "2");
  await readEverywhere(restored, "a");
  await closeAll(restored);

  const recovered = await Promise.all((await recover(second, 1)).map(start));
  expect(await readEverywhere(recovered, "a")).toEqual(["2", "2", "2"]);
});

test("a single node without an address starts from a restored backup", async () => {
  const [file, dataDir] = [path.join(tempDir(), "backup"), tempDir()];
  const old = await start({ dataDir });
  await old.clerk.put("a", "1");
  await old.close();
  await runInTerminal(dataCommand, ["export", path.join(dataDir, "node0"), file, "--through-log"]);
  const restored = tempDir();
  await expectSuccess(
    runInTerminal(restoreCommand, [file, "--peers", "none", "--data-dir", restored]),
  );
  expect(await (await start({ dataDir: restored })).clerk.getString("a")).toBe("1");
});
