/** Online backups, including failures during the backup. */

import { existsSync } from "node:fs";
import { readdir, rm, writeFile } from "node:fs/promises";
import path from "node:path";
import { Readable } from "node:stream";
import { expect, test, type TestContext } from "vitest";
import type { Clerk } from "../../../clerk/index.js";
import { backupCommand, command as backup } from "../../../cli/backup.js";
import { command as restore } from "../../../cli/restore.js";
import { command as user } from "../../../cli/user.js";
import { nodeFs } from "../../../lib/files/nodeFs.js";
import type { StorageFs } from "../../../lib/files/storageFs.js";
import { BackgroundLoad } from "../../support/backgroundLoad.js";
import { eventually, waitTimeoutMs } from "../../support/eventually.js";
import { createProcesses, startProcesses } from "../../support/fixtures.js";
import { freePorts } from "../../support/freePorts.js";
import { tempDir } from "../../support/tempDir.js";
import { runInTerminal } from "../../support/terminal.js";
import { Tmpfs } from "../../support/tmpfs.js";

/** All nodes are up, so a long timeout only guards against a busy machine. */
const patient = ["--timeout", String(waitTimeoutMs)];

/** Puts `count` values of 10,000 bytes each. */
async function fill(clerk: Clerk, count: number): Promise<void> {
  const keys = Array.from({ length: count }, (_, i) => `filler ${i}`);
  await Promise.all(keys.map((key) => clerk.put(key, Buffer.alloc(10_000, key))));
}

/** Moves money between two accounts, so that the sum is the same at every revision. */
function transfer(clerk: Clerk, amount: number): Promise<unknown> {
  return clerk.transaction().put("account a", `${amount}`).put("account b", `${-amount}`).commit();
}

test("a backup under load is a consistent snapshot from which a new cluster can be restored", async () => {
  const old = await startProcesses(3, ["snapshotLogBytes=300000"]);
  const clerk = old.client;
  await fill(clerk, 300);
  const transfers = new BackgroundLoad((amount) => transfer(clerk, amount), 5);
  await eventually("transfers", async () => (await clerk.get("account a")) !== undefined);
  await clerk.put("last", "acknowledged");
  const file = path.join(old.dir, "store.backup");
  const ran = await runInTerminal(backup, [file, "-f", old.nodesFile, ...patient]);
  expect(ran).toMatchObject({ code: 0, err: "" });
  expect(ran.out).toContain("303 keys");
  expect(ran.out).not.toContain(`from node ${await old.leader()}\n`);
  expect(await transfers.stop()).toBeGreaterThan(1);
  await old.stopAll("SIGKILL");

  const fresh = await createProcesses(3);
  const args = [file, "-f", fresh.nodesFile, "--data-dir", fresh.dataDir];
  expect(await runInTerminal(restore, args)).toMatchObject({ code: 0, err: "" });
  fresh.startAll();
  const second = fresh.client;
  expect(await second.get("last")).toBe("acknowledged");
  const accounts = ["account a", "account b"].map((key) => second.get(key));
  const [a, b] = (await Promise.all(accounts)).map(Number);
  expect(a! + b!).toBe(0);
  expect(await second.get("filler 299")).toEqual("filler 299".repeat(1_000));
});

test("an interrupted backup restarts on another node, or leaves no file behind", async () => {
  const cluster = await startProcesses(3);
  const clerk = cluster.client;
  await fill(clerk, 1_000);
  const file = path.join(cluster.dir, "store.backup");
  const args = [file, "-f", cluster.nodesFile, ...patient];
  const leader = await cluster.leader();
  const [first, second] = [0, 1, 2].filter((id) => id !== leader) as [number, number];
  // At the first write, most of the data has not been transferred yet.
  const cutOff = backupCommand({ fs: onFirstWrite(() => cluster.stop(first, "SIGKILL")), now });
  const again = await runInTerminal(cutOff, args);
  expect(again).toMatchObject({ code: 0, out: expect.stringContaining("1000 keys") as string });
  expect(again.err).toMatch(new RegExp(`^mprpc-raft: node ${first}: .*; trying another node\n$`));

  const other = `${file}2`;
  const lost = backupCommand({ fs: onFirstWrite(() => cluster.stop(second, "SIGKILL")), now });
  const only = [other, "-f", cluster.nodesFile, "--node", String(second)];
  expect(await runInTerminal(lost, only)).toMatchObject({ code: 1, out: "" });
  const names = await readdir(cluster.dir);
  expect(names.filter((name) => name.startsWith("store.backup"))).toEqual(["store.backup"]);

  // The remaining node has no quorum, which it notices only after an election timeout.
  const rejected = await runInTerminal(backup, [other, "-f", cluster.nodesFile, ...patient]);
  expect(rejected).toMatchObject({ code: 1, err: expect.stringContaining("no leader") as string });
  const stale = await runInTerminal(backup, [other, "-f", cluster.nodesFile, "--stale"]);
  expect(stale).toMatchObject({ code: 0, out: expect.stringContaining("1000 keys") as string });
});

const now = (): number => performance.now();

/** Wraps the real file system to call and await `event` before the first write. */
function onFirstWrite(event: () => Promise<void>): StorageFs {
  let begun: Promise<void> | undefined;
  return {
    ...nodeFs,
    async open(file, mode) {
      const opened = await nodeFs.open(file, mode);
      const write = opened.write.bind(opened);
      opened.write = async (bytes, position) => {
        await (begun ??= event());
        return write(bytes, position);
      };
      return opened;
    },
  };
}

test("a backup to a full disk fails and leaves no file behind", async (context: TestContext) => {
  const cluster = await startProcesses(1);
  await fill(cluster.client, 200);
  const directory = path.join(cluster.dir, "small");
  const disk = await Tmpfs.mount(directory, 1_024);
  if (typeof disk === "string") context.skip(disk);
  cluster.defer(() => disk.unmount());
  const ran = await runInTerminal(backup, [
    path.join(directory, "x"),
    "-f",
    cluster.nodesFile,
    ...patient,
  ]);
  expect(ran).toMatchObject({ code: 73, out: "" });
  expect(ran.err).toContain("the disk is full");
  expect(await readdir(directory)).toEqual([]);
});

test("a node takes scheduled backups and retains the newest", async () => {
  const directory = tempDir();
  const cluster = await startProcesses(1, [`backupDir=${directory}`, "maxBackups=2"]);
  const clerk = cluster.client;
  const first = await eventually("the first backup", async () =>
    (await readdir(directory)).find((name) => name.endsWith(".backup")),
  );
  await cluster.stop(0);
  const takenOn = (day: string): string => first.replace(/\d{8}T/, `${day}T`);
  const old = [takenOn("20250101"), takenOn("20250102"), "node7.backup"];
  await rm(path.join(directory, first));
  for (const name of old) await writeFile(path.join(directory, name), "old");
  cluster.start(0);
  const made = await eventually("a new backup", async () => {
    const names = (await readdir(directory)).sort();
    return names.length === 3 && !names.includes(old[0]!) && names[1];
  });
  expect(await readdir(directory)).toEqual(expect.arrayContaining([made, old[1], old[2]]));
  const backedUp = path.join(directory, made);
  const fresh = path.join(cluster.dir, "fresh");
  const args = [backedUp, "-f", cluster.nodesFile, "--data-dir", fresh];
  expect(await runInTerminal(restore, args)).toMatchObject({ code: 0, err: "" });
  const [node] = await clerk.status();
  expect(node!.status!.lastBackupMs).toBeGreaterThan(0);
});

test("only administrators can take a backup", async () => {
  const cluster = await startProcesses(1);
  const login = { user: "root", password: "long and secret" };
  const stdin = Readable.from([Buffer.from(login.password)]);
  const setRoot = ["set", login.user, "--admin", "--password", "-f", cluster.nodesFile];
  expect(await runInTerminal(user, setRoot, { stdin })).toMatchObject({ code: 0 });
  const file = path.join(cluster.dir, "store.backup");
  const args = [file, "-f", cluster.nodesFile, ...patient];
  expect(await runInTerminal(backup, args)).toMatchObject({ code: 1, out: "" });
  expect(existsSync(file)).toBe(false);
  const env = { KV_USER: login.user, KV_PASSWORD: login.password };
  expect(await runInTerminal(backup, args, { env })).toMatchObject({ code: 0, err: "" });
});

test("a backup works through a tunnel, when the advertised address is unreachable", async () => {
  const cluster = await createProcesses(1);
  const [port] = await freePorts(1);
  const tunnel = `127.0.0.1:${port}`;
  cluster.start(0, ["--listen", tunnel]);
  await cluster.logs(0, "node is leader");
  const file = path.join(cluster.dir, "store.backup");
  const ran = await runInTerminal(backup, [file, "-f", tunnel, ...patient]);
  expect(ran).toMatchObject({ code: 0, err: "" });
  expect(ran.out).toMatch(/checksum \w{64}, from node 0\n.*data verify/);
});
