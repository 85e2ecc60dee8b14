/** Backups of a running cluster, and what becomes of them when something fails meanwhile. */
import { existsSync } from "node:fs";
import { mkdir, readdir, rm, writeFile } from "node:fs/promises";
import path from "node:path";
import { Readable } from "node:stream";
import { setTimeout as sleep } from "node:timers/promises";
import { afterEach, expect, test } from "vitest";
import { backupCommand, command as backup } from "../../cli/backup.js";
import { command as restore } from "../../cli/restore.js";
import { command as user } from "../../cli/user.js";
import { Clerk, type ClerkSettings } from "../../clerk/index.js";
import { nodeFs } from "../../raft/persister/disk/nodeFs.js";
import type { StorageFs } from "../../raft/persister/disk/storageFs.js";
import { eventually, patienceMs } from "../support/eventually.js";
import { leaderOf, ProcessCluster, temporaryFolder } from "../support/processCluster.js";
import { runInTerminal } from "../support/terminal.js";
import { Tmpfs } from "../support/tmpfs.js";

const undo: (() => Promise<unknown>)[] = [];

afterEach(async () => {
  for (const one of undo.splice(0).toReversed()) await one();
});

async function newCluster(size: number, options?: readonly string[]): Promise<ProcessCluster> {
  const cluster = await ProcessCluster.create(size, options);
  undo.push(() => cluster.destroy());
  cluster.startAll();
  return cluster;
}

/** All nodes run, so only a busy machine delays their answers. */
const patient = ["--timeout", String(patienceMs)];

function newClerk({ nodes }: ProcessCluster, settings?: ClerkSettings): Clerk {
  const clerk = new Clerk(nodes, { timeoutMs: patienceMs, ...settings });
  undo.push(() => clerk.close());
  return clerk;
}

/** Puts so many values of 10,000 bytes. */
async function fill(clerk: Clerk, count: number): Promise<void> {
  const keys = Array.from({ length: count }, (_, i) => `filler ${i}`);
  await Promise.all(keys.map((key) => clerk.put(key, Buffer.alloc(10_000, key))));
}

/**
 * Moves money between two accounts until `stop` is called, so that each state of the store has the same sum.
 * `stop` resolves to the number of transfers.
 */
function transfer(clerk: Clerk): () => Promise<number> {
  const ending = new AbortController();
  const done = (async () => {
    let count = 0;
    for (; !ending.signal.aborted; count++, await sleep(5)) {
      const [a, b] = [String(count), String(-count)];
      await clerk.transaction().put("account a", a).put("account b", b).commit();
    }
    return count;
  })();
  return () => {
    ending.abort();
    return done;
  };
}

test("a backup under load is one moment of the store, and a new cluster begins with it", async () => {
  const old = await newCluster(3, ["snapshotLogBytes=300000"]);
  const clerk = newClerk(old);
  await fill(clerk, 300);
  const stop = transfer(clerk);
  await eventually("transfers", async () => (await clerk.getString("account a")) !== undefined);
  await clerk.put("last", "acknowledged");
  const file = path.join(old.dir, "store.backup");
  const ran = await runInTerminal(backup, [file, "-f", old.nodesFile, ...patient]);
  expect(ran).toMatchObject({ code: 0, err: "" });
  expect(ran.out).toContain("303 keys");
  expect(ran.out).not.toContain(`from node ${await leaderOf(clerk)}\n`);
  expect(await stop()).toBeGreaterThan(1);
  await old.stopAll("SIGKILL");

  const fresh = await ProcessCluster.create(3);
  undo.push(() => fresh.destroy());
  const args = [file, "-f", fresh.nodesFile, "--data-dir", fresh.dataDir];
  expect(await runInTerminal(restore, args)).toMatchObject({ code: 0, err: "" });
  fresh.startAll();
  const second = newClerk(fresh);
  expect(await second.getString("last")).toBe("acknowledged");
  const accounts = ["account a", "account b"].map((key) => second.getString(key));
  const [a, b] = (await Promise.all(accounts)).map(Number);
  expect(a! + b!).toBe(0);
  expect(await second.get("filler 299")).toEqual(Buffer.alloc(10_000, "filler 299"));
});

test("a backup that is cut off begins again at another node, or leaves nothing", async () => {
  const cluster = await newCluster(3);
  const clerk = newClerk(cluster);
  await fill(clerk, 1_000);
  const file = path.join(cluster.dir, "store.backup");
  const args = [file, "-f", cluster.nodesFile, ...patient];
  const leader = await leaderOf(clerk);
  const [first, second] = [0, 1, 2].filter((id) => id !== leader) as [number, number];
  // With the first write, much of the data is still to come.
  const cutOff = backupCommand({ fs: onFirstWrite(() => cluster.stop(first, "SIGKILL")), now });
  const again = await runInTerminal(cutOff, args);
  expect(again).toMatchObject({ code: 0, out: expect.stringContaining("1000 keys") as string });
  expect(again.err).toMatch(new RegExp(`^mprpc: node ${first}: .*; trying another node\n$`));

  const other = `${file}2`;
  const lost = backupCommand({ fs: onFirstWrite(() => cluster.stop(second, "SIGKILL")), now });
  const only = [other, "-f", cluster.nodesFile, "--node", String(second)];
  expect(await runInTerminal(lost, only)).toMatchObject({ code: 1, out: "" });
  const names = await readdir(cluster.dir);
  expect(names.filter((name) => name.startsWith("store.backup"))).toEqual(["store.backup"]);

  // The last node has no majority any more.
  const refused = await runInTerminal(backup, [other, "-f", cluster.nodesFile]);
  expect(refused).toMatchObject({ code: 1, err: expect.stringContaining("no leader") as string });
  const stale = await runInTerminal(backup, [other, "-f", cluster.nodesFile, "--stale"]);
  expect(stale).toMatchObject({ code: 0, out: expect.stringContaining("1000 keys") as string });
});

const now = (): number => performance.now();

/** The disk of this machine, which calls `event` and awaits it before the first write. */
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

test("a backup on a full disk fails, and leaves nothing", async () => {
  const cluster = await newCluster(1);
  await fill(newClerk(cluster), 200);
  const folder = path.join(cluster.dir, "small");
  await mkdir(folder);
  const disk = await Tmpfs.mount(folder, 1_024);
  if (typeof disk === "string") return;
  undo.push(() => disk.unmount());
  const ran = await runInTerminal(backup, [
    path.join(folder, "x"),
    "-f",
    cluster.nodesFile,
    ...patient,
  ]);
  expect(ran).toMatchObject({ code: 73, out: "" });
  expect(ran.err).toContain("the disk is full");
  expect(await readdir(folder)).toEqual([]);
});

test("a node makes the backups that its settings ask for, and keeps the newest", async () => {
  const folder = await temporaryFolder();
  undo.push(() => rm(folder, { recursive: true }));
  const old = ["node0-20250101T000000Z.backup", "node0-20250102T000000Z.backup", "node7.backup"];
  for (const name of old) await writeFile(path.join(folder, name), "old");
  const cluster = await newCluster(1, [`backupDir=${folder}`, "maxBackups=2"]);
  const clerk = newClerk(cluster);
  const made = await eventually("a new backup", async () => {
    const names = (await readdir(folder)).sort();
    return names.length === 3 && !names.includes(old[0]!) && names[1];
  });
  expect(await readdir(folder)).toEqual(expect.arrayContaining([made, old[1], old[2]]));
  const backedUp = path.join(folder, made);
  const fresh = path.join(cluster.dir, "fresh");
  const args = [backedUp, "-f", cluster.nodesFile, "--data-dir", fresh];
  expect(await runInTerminal(restore, args)).toMatchObject({ code: 0, err: "" });
  const [node] = await clerk.status();
  expect(node!.status!.LastBackupMs).toBeGreaterThan(0);
});

test("only administrators get a backup", async () => {
  const cluster = await newCluster(1);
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
