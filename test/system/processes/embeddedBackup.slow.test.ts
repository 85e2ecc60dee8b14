/** Backup, restore and recovery of nodes that run inside an application. */

import { readdir } from "node:fs/promises";
import path from "node:path";
import { Readable } from "node:stream";
import { text } from "node:stream/consumers";
import { expect, onTestFinished, test } from "vitest";
import { command as backupCommand } from "../../../cli/backup.js";
import { command as dataCommand } from "../../../cli/data.js";
import { command as restoreCommand } from "../../../cli/restore.js";
import { startReplica, type EmbeddedNode, type EmbedOptions } from "../../../embed/index.js";
import { planInstances, secret, start } from "../../embed/instances.js";
import { eventually } from "../../support/eventually.js";
import { tempDir } from "../../support/tempDir.js";
import { runInTerminal, type CommandResult } from "../../support/terminal.js";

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
  const steps = await expectSuccess(runInTerminal(restoreCommand, argv));
  expect(steps).toContain(`Start the instance at ${address} with ${dataDir} as its dataDir`);
  expect(steps).toContain(`with ${address} in their peers`);
  return plan;
}

/** Recovers from the directory of instance `survivor`, and returns the options with new directories. */
async function recover(plan: Plan, survivor: number): Promise<Plan> {
  const next = plan.map((options) => ({ ...options, dataDir: `${options.dataDir}-new` }));
  const directory = path.join(plan[survivor]!.dataDir, `node${survivor}`);
  const argv = ["recover", directory, "--to", next[survivor]!.dataDir, "--yes"];
  expect(await expectSuccess(runInTerminal(dataCommand, argv))).toContain(
    `Their peers must include ${plan[survivor]!.address},`,
  );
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
  return Promise.all(nodes.map(({ clerk }) => clerk.get(key)));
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
  expect(await (await start({ dataDir: restored })).clerk.get("a")).toBe("1");
});

/** A list of lines, whose snapshot is a stream. */
class Journal {
  name = "journal";
  lines: string[] = [];

  apply(line: string): number {
    return this.lines.push(line);
  }

  snapshot(): Readable {
    return Readable.from(this.lines.map((line) => `${line}\n`));
  }

  async restore(data: Readable): Promise<void> {
    this.lines = (await text(data)).split("\n").slice(0, -1);
  }
}

async function startJournal(options: EmbedOptions<object>, name = "journal") {
  const journal = Object.assign(new Journal(), { name });
  const replica = await startReplica({ ...options, stateMachine: journal });
  onTestFinished(() => replica.close());
  return Object.assign(replica, { journal });
}

const startJournals = (plan: Plan) => Promise.all(plan.map((options) => startJournal(options)));

async function expectLines(
  replicas: Awaited<ReturnType<typeof startJournals>>,
  expected: readonly string[],
): Promise<void> {
  for (const replica of replicas) {
    await replica.readBarrier({ timeoutMs: Infinity });
    // Avoid a diff of several megabytes.
    expect(replica.journal.lines.length).toBe(expected.length);
    expect(replica.journal.lines.join() === expected.join()).toBe(true);
  }
}

test("a state machine of several megabytes is restored, and recovered with its log", async () => {
  const file = path.join(tempDir(), "backup");
  const lines = Array.from({ length: 50 }, (_, at) => `${at} `.padEnd(100_000, "x"));
  const first = await planInstances(3);
  const old = await startJournals(first);
  for (const line of lines) await old[0]!.propose(line, { timeoutMs: Infinity });
  expect(await backUp(file, first)).toContain('state machine "journal" after 50 commands, 4.8 MiB');
  await closeAll(old);

  const second = await restore(file);
  const owner = 'the data belongs to the application "custom:journal"';
  await expect(start(second[0]!)).rejects.toThrow(owner);
  await expect(startJournal(second[0]!, "other")).rejects.toThrow(owner);
  const restored = await startJournals(second);
  await expectLines(restored, lines);
  expect(await restored[1]!.propose("after the snapshot")).toBe(51);
  await closeAll(restored);

  const recovered = await startJournals(await recover(second, 1));
  expect(await recovered[2]!.propose("last", { timeoutMs: Infinity })).toBe(52);
  await expectLines(recovered, [...lines, "after the snapshot", "last"]);
});

test("a state machine without a snapshot is recovered from its log alone", async () => {
  const plan = await planInstances(3);
  const old = await startJournals(plan);
  await old[2]!.propose("a", { timeoutMs: Infinity });
  await closeAll(old);
  expect(await readdir(path.join(plan[2]!.dataDir, "node2"))).not.toContainEqual(
    expect.stringMatching(/^snapshot/),
  );

  const next = await recover(plan, 2);
  const recovered = await startJournals(next);
  await recovered[0]!.propose("b", { timeoutMs: Infinity });
  await expectLines(recovered, ["a", "b"]);
  await recovered[2]!.close();
  await expectLines([await startJournal(next[2]!)], ["a", "b"]);
});

test("a state machine takes scheduled backups, and rejects the store's data", async () => {
  const [dataDir, backupDir, restored] = [tempDir(), tempDir(), tempDir()];
  const old = await startJournal({ dataDir });
  await old.propose("a");
  await old.close();
  await startJournal({ dataDir, settings: { backupDir } });
  const name = await eventually("a backup", async () =>
    (await readdir(backupDir)).find((it) => it.endsWith(".backup")),
  );
  const argv = [path.join(backupDir, name), "--peers", "none", "--data-dir", restored];
  await expectSuccess(runInTerminal(restoreCommand, argv));
  await expectLines([await startJournal({ dataDir: restored })], ["a"]);

  const store = { dataDir: tempDir() };
  await (await start(store)).close();
  await expect(startJournal(store)).rejects.toThrow('the data belongs to the application "kv"');
});
