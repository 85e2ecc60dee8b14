import { rm } from "node:fs/promises";
import path from "node:path";
import { Readable } from "node:stream";
import { expect, test } from "vitest";
import { command } from "../../cli/data.js";
import { command as user } from "../../cli/user.js";
import { parseAddress } from "../../lib/address.js";
import { membersAt, waitForVoters } from "../support/clusterCalls.js";
import type { ProcessCluster } from "../support/processCluster.js";
import { runInTerminal, type CommandResult } from "../support/terminal.js";
import { createProcesses, startProcesses } from "../support/fixtures.js";

/** Backs up a cluster and restores it as a new one, with the commands in docs/guides/backup.md. */

function data(...args: string[]): Promise<CommandResult> {
  return runInTerminal(command, args);
}

async function succeeds(...args: string[]): Promise<string> {
  const { code, out, err } = await data(...args);
  expect({ code, err }).toMatchObject({ code: 0 });
  return out;
}

/** Stops a node, and returns a backup of its data. */
async function backupOf(cluster: ProcessCluster, id: number): Promise<string> {
  const backup = path.join(cluster.dir, "store.backup");
  await cluster.stop(id, "SIGTERM");
  await succeeds("export", cluster.nodeDir(id), backup, "--through-log");
  return backup;
}

test("a cluster restored from a backup has its data and accepts writes", async () => {
  const old = await startProcesses(3, ["snapshotLogBytes=20000", "trailingEntries=5"]);
  const clerk = old.clerk();
  const keys = Array.from({ length: 200 }, (_, i) => `key ${i}`);
  await Promise.all(keys.map((key) => clerk.put(key, `${key} `.repeat(30))));
  await clerk.append("log", "before");
  for (const id of [0, 1, 2]) await old.stop(id, "SIGTERM");

  const directory = old.nodeDir(1);
  const backup = path.join(old.dir, "store.backup");
  expect(await succeeds("verify", directory)).toContain("good");
  expect(await succeeds("list", directory)).toMatch(/snapshot/);
  expect(await succeeds("export", directory, backup, "--through-log")).toContain("201 keys");

  const fresh = await createProcesses(3);
  await succeeds("import", backup, "-f", fresh.nodesFile, "--data-dir", fresh.dataDir);
  fresh.startAll();
  const second = fresh.clerk();
  const values = await Promise.all(keys.map((key) => second.getString(key)));
  expect(values).toEqual(keys.map((key) => `${key} `.repeat(30)));
  await second.append("log", ", after");
  expect(await second.getString("log")).toBe("before, after");

  // A node that lost its disk receives the restored data from its peers.
  await fresh.wipe(2);
  fresh.start(2);
  await fresh.logs(2, "node can now vote");
  await fresh.stop(0, "SIGKILL");
  expect(await second.getString("log")).toBe("before, after");
});

test("a Clerk keeps its lock through a restore, and can release it", async () => {
  const cluster = await startProcesses(1);
  const lock = await cluster.clerk().lock("job", { ttlMs: 3_600_000 });
  const backup = await backupOf(cluster, 0);
  await rm(cluster.nodeDir(0), { recursive: true });
  await succeeds("import", backup, "-f", cluster.nodesFile, "--data-dir", cluster.dataDir);
  cluster.start(0);
  const other = cluster.clerk();
  expect(await other.tryLock("job")).toBeUndefined();
  expect(lock.signal.aborted).toBe(false);
  await lock.release();
  expect((await other.tryLock("job"))?.token).toBeGreaterThan(lock.token);
});

test("a restored cluster keeps its users and still requires authentication", async () => {
  const login = { user: "root", password: "long and secret" };
  const old = await startProcesses(1);
  const setRoot = ["set", login.user, "--admin", "--password", "-f", old.nodesFile];
  const stdin = Readable.from([Buffer.from(login.password)]);
  expect(await runInTerminal(user, setRoot, { stdin })).toMatchObject({ code: 0, err: "" });
  await old.clerk({ login }).put("key", "value");
  const backup = await backupOf(old, 0);

  const fresh = await createProcesses(3);
  await succeeds("import", backup, "-f", fresh.nodesFile, "--data-dir", fresh.dataDir);
  fresh.startAll();
  expect(await fresh.clerk({ login }).getString("key")).toBe("value");
  await expect(fresh.clerk().getString("key")).rejects.toMatchObject({ code: "UNAUTHENTICATED" });
});

test("restoring a single node does not disrupt the cluster that was grown from it", async () => {
  const cluster = await startProcesses(1);
  const clerk = cluster.clerk();
  await clerk.put("key", "old");
  const backup = await backupOf(cluster, 0);
  cluster.start(0);
  await cluster.join(1);
  await waitForVoters(cluster, 0, 1);
  await cluster.join(2);
  await waitForVoters(cluster, 0, 1, 2);
  const { members } = await membersAt(cluster.nodes);
  await clerk.put("key", "new");
  await cluster.wipe(0);
  await succeeds("import", backup, "-f", cluster.nodesFile, "--data-dir", cluster.dataDir);
  const restored = cluster.start(0);
  expect(await restored.exited).toMatchObject({ code: 65 });
  expect(restored.errors).toMatch(/--replace 0".* restored a backup .* stop the other nodes/);
  // The other nodes must still recognize each other when they reconnect.
  await cluster.stop(2, "SIGKILL");
  await cluster.join(2);
  const others = members.flatMap(({ id, addresses }) => (id ? parseAddress(addresses![0]!)! : []));
  const survivor = cluster.clerk({}, others);
  await survivor.put("after", "1");
  expect(await survivor.getString("key")).toBe("new");
});

// The restored node could win an election with stale data, because its log starts at a higher index than the cluster's.
test("restoring a single node is rejected while its peers are running", async () => {
  const cluster = await startProcesses(3);
  const clerk = cluster.clerk();
  await clerk.put("key", "old");
  const backup = await backupOf(cluster, 1);
  await clerk.put("key", "new");
  await rm(cluster.nodeDir(1), { recursive: true });
  const args = ["import", backup, "-f", cluster.nodesFile, "--data-dir", cluster.dataDir];
  expect(await data(...args, "-i", "1")).toMatchObject({
    code: 1,
    err: expect.stringMatching(/node [02] is running.* start it with --rebuild/) as string,
  });
  await cluster.stopAll("SIGTERM");
  await succeeds(...args, "-i", "1");
});

test("a directory that is in use or not empty is left untouched", async () => {
  const cluster = await startProcesses(1);
  await cluster.clerk().put("key", "value");
  const directory = cluster.nodeDir(0);
  const backup = path.join(cluster.dir, "store.backup");
  expect(await data("export", directory, backup, "--through-log")).toMatchObject({
    code: 77,
    err: expect.stringContaining(directory) as string,
  });
  await cluster.stop(0, "SIGTERM");
  await succeeds("export", directory, backup, "--through-log");
  const args = ["import", backup, "-f", cluster.nodesFile, "--data-dir", cluster.dataDir];
  expect(await data(...args)).toMatchObject({
    code: 1,
    err: expect.stringContaining(`${directory} is not empty`) as string,
  });
});
