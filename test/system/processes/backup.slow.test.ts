import { rm } from "node:fs/promises";
import path from "node:path";
import { Readable } from "node:stream";
import { expect, test } from "vitest";
import { command as backupCommand } from "../../../cli/backup.js";
import { command } from "../../../cli/data.js";
import { command as restore } from "../../../cli/restore.js";
import { command as user } from "../../../cli/user.js";
import { WatchDescriptor } from "../../../kvserver/api/etcd/gen/services.js";
import { mprpc } from "../../../proto/index.js";
import { createClientTlsOptions } from "../../../rpc/tls/tlsDirectory.js";
import { Caller } from "../../kvserver/api/etcd/caller.js";
import { atLeader, membersAt, waitForVoters } from "../../support/clusterCalls.js";
import { eventually, waitTimeoutMs } from "../../support/eventually.js";
import { closeAfterTest, createProcesses, startProcesses } from "../../support/fixtures.js";
import { freePorts } from "../../support/freePorts.js";
import type { ProcessCluster } from "../../support/processCluster.js";
import { runInTerminal, type CommandResult } from "../../support/terminal.js";

/** Backs up a cluster and restores it as a new one, with the commands in docs/guides/backup.md. */

function data(...args: string[]): Promise<CommandResult> {
  return runInTerminal(command, args);
}

async function succeeds(...args: string[]): Promise<string> {
  const { code, out, err } = await data(...args);
  expect({ code, err }).toMatchObject({ code: 0 });
  return out;
}

async function restoreTo(
  cluster: ProcessCluster,
  backup: string,
  dataDir = cluster.dataDir,
): Promise<void> {
  const args = [backup, "-f", cluster.nodesFile, "--data-dir", dataDir];
  expect(await runInTerminal(restore, args)).toMatchObject({ code: 0, err: "" });
}

/** Starts a node in another directory. */
function startIn(cluster: ProcessCluster, id: number, dataDir: string, setting?: string): void {
  cluster.start(id, ["--data-dir", dataDir, ...(setting ? ["--set", setting] : [])]);
}

/** All nodes are up, so a long timeout only guards against a busy machine. */
const patient = ["--timeout", String(waitTimeoutMs)];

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
  await restoreTo(fresh, backup);
  fresh.startAll();
  const second = fresh.clerk();
  const values = await Promise.all(keys.map((key) => second.get(key)));
  expect(values).toEqual(keys.map((key) => `${key} `.repeat(30)));
  await second.append("log", ", after");
  expect(await second.get("log")).toBe("before, after");

  // A node that lost its disk receives the restored data from its peers.
  await waitForVoters(fresh, 0, 1, 2);
  await fresh.wipe(2);
  fresh.start(2);
  await fresh.logs(2, "node can now vote");
  await fresh.stop(0, "SIGKILL");
  expect(await second.get("log")).toBe("before, after");
});

test("a Clerk gives up its lock when it reaches the restored cluster, long before it would expire", async () => {
  const cluster = await startProcesses(1);
  const holder = cluster.clerk();
  const lock = await holder.lock("job", { ttlMs: 3_600_000 });
  const backup = await backupOf(cluster, 0);
  await rm(cluster.nodeDir(0), { recursive: true });
  await restoreTo(cluster, backup);
  cluster.start(0);
  await holder.get("any key");
  expect(String(lock.signal.reason)).toContain("restored from a backup");
  expect((await cluster.clerk().lock("job")).token).toBeGreaterThan(lock.token);
});

test("a loop over a list fails when it reaches the restored cluster", async () => {
  const cluster = await startProcesses(1);
  const clerk = cluster.clerk();
  // Each of these values fills a page.
  for (const key of "abcde") await clerk.put(key, "x".repeat(400_000));
  const entries = clerk.list();
  await entries.next();
  const backup = await backupOf(cluster, 0);
  await rm(cluster.nodeDir(0), { recursive: true });
  await restoreTo(cluster, backup);
  cluster.start(0);
  await expect(Readable.from(entries).toArray()).rejects.toMatchObject({
    code: "COMPACTED",
    message: expect.stringContaining("restored from a backup"),
  });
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
  await restoreTo(fresh, backup);
  fresh.startAll();
  expect(await fresh.clerk({ login }).get("key")).toBe("value");
  await expect(fresh.clerk().get("key")).rejects.toMatchObject({ code: "UNAUTHENTICATED" });
});

test("restoring node 0 does not disrupt the cluster that still runs without it", async () => {
  const cluster = await startProcesses(3);
  await cluster.clerk().put("key", "old");
  const backup = await backupOf(cluster, 0);
  const survivors = cluster.nodes.slice(1);
  await cluster.clerk({}, survivors).put("key", "new");
  const dataDir = path.join(cluster.dir, "restored");
  await restoreTo(cluster, backup, dataDir);
  expect(await cluster.start(0, ["--data-dir", dataDir]).exited).toMatchObject({ code: 65 });
  await cluster.restart(2);
  expect(await cluster.clerk({}, survivors).get("key")).toBe("new");
  expect(cluster.unexpectedExits).toEqual([expect.stringMatching(/^node 0 .*belongs to cluster/s)]);
});

test.each([
  ["node", [2]],
  ["majority", [1, 2]],
])("a forgotten %s of the first restore can't affect the second", async (_, forgotten) => {
  const cluster = await startProcesses(3);
  const backup = path.join(cluster.dir, "store.backup");
  await cluster.client.put("key", "backed up");
  expect(
    await runInTerminal(backupCommand, [backup, "-f", cluster.nodesFile, ...patient]),
  ).toMatchObject({ code: 0 });
  await cluster.stopAll();

  const [firstDir, secondDir] = [path.join(cluster.dir, "first"), path.join(cluster.dir, "second")];
  await restoreTo(cluster, backup, firstDir);
  for (const id of [0, 1, 2]) startIn(cluster, id, firstDir);
  await waitForVoters(cluster, 0, 1, 2);
  const first = cluster.clerk();
  // This gives the forgotten nodes the longer log.
  await Promise.all(Array.from({ length: 50 }, () => first.put("key", "first restore")));
  const { token } = await first.lock("job");
  const { revision } = await first.put("last", "1");
  await first.close();
  for (const id of [0, 1, 2]) if (!forgotten.includes(id)) await cluster.stop(id);

  await restoreTo(cluster, backup, secondDir);
  // The restored node does not start next to a running majority, so the forgotten nodes come back after it.
  const startRestored = async (): Promise<void> => {
    for (const id of forgotten.slice(1)) await cluster.stop(id);
    startIn(cluster, 0, secondDir);
    await cluster.logs(0, "is serving");
    for (const id of forgotten.slice(1)) startIn(cluster, id, firstDir);
  };
  await startRestored();
  if (!forgotten.includes(1)) startIn(cluster, 1, secondDir);
  await cluster.logs(0, "different clusters");
  const seed = cluster.nodes.slice(0, 1);
  const second = cluster.clerk({}, seed);
  expect(await second.get("key")).toBe("backed up");
  expect((await second.put("key", "second restore")).revision).toBeGreaterThan(revision);
  expect((await second.lock("job")).token).toBeGreaterThan(token);
  await cluster.stop(0);
  await startRestored();
  expect(await cluster.clerk({}, seed).get("key")).toBe("second restore");

  // Without their old directories, the forgotten nodes join.
  for (const id of forgotten) {
    await cluster.stop(id);
    startIn(cluster, id, secondDir);
  }
  await waitForVoters({ nodes: seed }, 0, 1, 2);
  await cluster.stop(0);
  expect(await cluster.clerk().get("key")).toBe("second restore");
});

async function resume(caller: Caller, from: number): Promise<unknown> {
  const watch = caller.stream(WatchDescriptor, "Watch");
  watch.send({ create_request: { key: Buffer.from("key"), start_revision: BigInt(from) } });
  await watch.next();
  return watch.next();
}

test("an etcd watch that resumes in another history is compacted, on every node", async () => {
  const cluster = await startProcesses(3);
  const backup = path.join(cluster.dir, "store.backup");
  const { revision: original } = await cluster.client.put("key", "backed up");
  expect(
    await runInTerminal(backupCommand, [backup, "-f", cluster.nodesFile, ...patient]),
  ).toMatchObject({ code: 0 });
  await cluster.stopAll();
  const [firstDir, secondDir] = [path.join(cluster.dir, "first"), path.join(cluster.dir, "second")];
  await restoreTo(cluster, backup, firstDir);
  startIn(cluster, 0, firstDir);
  const { revision: lost } = await cluster.clerk().put("key", "first restore");
  await cluster.stopAll();

  await restoreTo(cluster, backup, secondDir);
  const ports = await freePorts(3);
  for (const [id, port] of ports.entries()) startIn(cluster, id, secondDir, `etcdPort=${port}`);
  // Nodes 1 and 2 may still be empty. Like an etcd client, retry if a node closes the stream.
  const replies = await Promise.all(
    ports.flatMap((port) => {
      const caller = closeAfterTest(new Caller(`127.0.0.1:${port}`));
      return [original, original + 1, lost + 1].map((from) =>
        eventually("a response", () => resume(caller, from).catch(() => false)),
      );
    }),
  );
  const compacted = {
    canceled: true,
    compact_revision: expect.toSatisfy((at: number) => at > lost + 1) as number,
  };
  for (const reply of replies) expect(reply).toMatchObject(compacted);
});

test("a removed node's certificate stays revoked after a restore", async () => {
  const cluster = await startProcesses(3, [], { tls: true });
  const tls = createClientTlsOptions(cluster.certs("me"));
  await cluster.client.put("key", "value");
  await atLeader(cluster.nodes, (stub) => stub.RemoveMember({ id: 2 }), tls);
  await cluster.processes.get(2)!.exited;
  const backup = path.join(cluster.dir, "store.backup");
  const args = [backup, "-f", cluster.nodesFile, "--certs", cluster.certs("me"), ...patient];
  expect(await runInTerminal(backupCommand, args)).toMatchObject({ code: 0 });
  for (const id of [0, 1, 2]) await cluster.wipe(id);

  await restoreTo(cluster, backup);
  cluster.startAll();
  const listRoles = async (): Promise<unknown[]> =>
    (await membersAt(cluster.nodes.slice(0, 2), tls)).members.map(({ role }) => role);
  await cluster.logs(0, "is revoked");
  await eventually("node 1 to vote", async () => !(await listRoles())[1]);
  expect((await listRoles())[2]).toBe(mprpc.cluster.v1.Member.Role.LEARNER);

  // The machine can take its place with a new certificate.
  await cluster.stop(2);
  await cluster.runCert("node", "--new", "spare");
  cluster.start(2, ["--certs", cluster.certs("spare")]);
  await eventually("node 2 to vote", async () => !(await listRoles())[2]);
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
  const args = [backup, "-f", cluster.nodesFile, "--data-dir", cluster.dataDir];
  expect(await runInTerminal(restore, args)).toMatchObject({
    code: 1,
    err: expect.stringContaining(`${directory} is not empty`) as string,
  });
});
