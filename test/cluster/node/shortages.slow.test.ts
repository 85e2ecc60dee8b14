/** The calls to the operating system that the scenario of `embed/host/sweep.mjs` does not make. */

import fs from "node:fs";
import { syncBuiltinESMExports } from "node:module";
import { Server } from "node:net";
import path from "node:path";
import { isMainThread } from "node:worker_threads";
import { afterEach, expect, onTestFinished, test, vi } from "vitest";
import { writeIdentity } from "../../../cli/cert/identityDirectory.js";
import { Supervisor } from "../../../cluster/node/supervisor.js";
import { StateDivergedError } from "../../../cluster/replica/stateChecks.js";
import type { WorkerOptions } from "../../../embed/options.js";
import { DirectoryServer } from "../../../embed/worker/directoryServer.js";
import { embeddedStore } from "../../../embed/worker/embeddedStore.js";
import { startKvNode } from "../../../kvserver/kvNode.js";
import { silentLogger } from "../../../lib/logger.js";
import { getShortage } from "../../../lib/shortage.js";
import { MaintenanceMethods } from "../../../proto/index.js";
import type { PeerIdentity } from "../../../rpc/peerIdentity.js";
import { callUnary } from "../../../rpc/stub.js";
import {
  createClientTlsOptions,
  getCertificateNodeIds,
  readRevocationList,
} from "../../../rpc/tls/tlsDirectory.js";
import { planInstances, secret, start, whenReady } from "../../embed/instances.js";
import { eventually } from "../../support/eventually.js";
import { startNodes } from "../../support/fixtures.js";
import type { InProcessCluster } from "../../support/inProcessCluster.js";
import { tempDir } from "../../support/tempDir.js";

const createError = (syscall: string, code = "EMFILE"): Error =>
  Object.assign(new Error(`${code}: injected`), { code, syscall });

function endFaults(): void {
  vi.restoreAllMocks();
  syncBuiltinESMExports();
}
afterEach(endFaults);

/** Fails the function `name` of `node:fs` for the paths that `shouldFail` selects. */
function failFiles(name: string, shouldFail: (file: string) => boolean, code?: string): void {
  const calls = fs as unknown as Record<string, (...args: unknown[]) => unknown>;
  const real = calls[name]!;
  vi.spyOn(calls, name).mockImplementation((...args) => {
    if (shouldFail(String(args[0]))) throw createError(name, code);
    return real(...args);
  });
  syncBuiltinESMExports();
}

function failPorts(shouldFail: (port: number) => boolean): void {
  const real = Reflect.get(Server.prototype, "listen");
  vi.spyOn(Server.prototype, "listen").mockImplementation(function (this: Server, ...args) {
    const { port } = args[0] as { port?: number };
    if (port === undefined || !shouldFail(port)) return real.apply(this, args);
    process.nextTick(() => this.emit("error", createError("listen")));
    return this;
  });
}

/** Returns a predicate that is true the first time that it sees a value, and adds the value to `seen`. */
function failOnce<T>(seen: T[]): (value: T) => boolean {
  return (value) => !seen.includes(value) && seen.push(value) > 0;
}

/** Makes node 0 diverge under a supervisor. */
async function diverge(cluster: InProcessCluster, beforeRestart = (): void => {}) {
  const config = await cluster.nodeConfig(0);
  const failures: Error[] = [];
  const supervisor = new Supervisor(cluster.node(0), {
    restart() {
      beforeRestart();
      return startKvNode(config);
    },
    onRebuild: () => {},
    onFailure: (error) => failures.push(error),
  });
  onTestFinished(() => supervisor.stop());
  cluster.node(0).server.onFailure(new StateDivergedError("injected"));
  return { supervisor, failures };
}

async function rebuild(cluster: InProcessCluster, beforeRestart?: () => void) {
  const { supervisor, failures } = await diverge(cluster, beforeRestart);
  await eventually(
    "the restart",
    async () => failures.length > 0 || supervisor.node !== cluster.node(0),
  );
  expect(failures).toEqual([]);
  expect(fs.readdirSync(cluster.dataDir).filter((it) => it.includes(".broken-"))).toHaveLength(1);
  return supervisor.node;
}

test("a rebuild survives a shortage at each certificate file and port, and quarantines once", async () => {
  const cluster = await startNodes(
    3,
    {},
    { tls: true, etcd: true, environments: [{ KV_ADMIN_PORT: "-1" }] },
  );
  fs.writeFileSync(path.join(cluster.certs("node0"), "revoked.txt"), "");
  const failed: unknown[] = [];
  const isFirst = failOnce(failed);
  failFiles("readFileSync", (it) => it.startsWith(cluster.certs("node0")) && isFirst(it));
  failPorts(isFirst);
  const node = await rebuild(cluster);
  expect(failed).toHaveLength(4 + 3);
  expect(node.adminPort).not.toBeNull();
  await eventually("the node to vote again", async () => !node.raft.isJoining);
});

test("a rebuild survives a shortage after it has locked the new directory", async () => {
  const cluster = await startNodes(1, {}, { tls: true });
  const failed: string[] = [];
  const isFirst = failOnce(failed);
  const hasDirectory = (): boolean => fs.existsSync(path.join(cluster.dataDir, "node0"));
  await rebuild(cluster, () => {
    endFaults();
    failFiles(
      "statSync",
      (it) => it.endsWith("tls.key") && hasDirectory() && isFirst(it),
      "ENOMEM",
    );
  });
  expect(failed).toHaveLength(1);
});

test("the start and the rebuild of an embedded node survive a shortage at its port", async () => {
  const [own, ...others] = await planInstances(3);
  const { dataDir, address, peers } = own!;
  const options: unknown = { dataDir, network: { address, peers }, secret, settings: {} };
  const owner = { log: silentLogger, onFailure: vi.fn<() => void>() };
  const instance = new DirectoryServer(options as WorkerOptions, embeddedStore, owner);
  onTestFinished(() => instance.stop(0));
  const failed: number[] = [];
  failPorts(failOnce(failed));
  await instance.start(0, "", 0);
  expect(failed.splice(0)).toHaveLength(1);
  endFaults();
  await whenReady(await Promise.all(others.map(start)));
  const getVoter = () => instance.node?.raft.isJoining === false && instance.node;
  const old = await eventually("the node to vote", async () => getVoter());
  failPorts(failOnce(failed));
  old.server.onFailure(new StateDivergedError("injected"));
  await eventually("the node to vote again", async () => {
    expect(owner.onFailure).not.toHaveBeenCalled();
    return instance.node !== old && getVoter();
  });
  expect(failed).toHaveLength(1);
});

test("a start that can't read the hosts file reports the shortage", async () => {
  const config = await (await startNodes(1)).nodeConfig(0);
  failFiles("readFileSync", (it) => it === "/etc/hosts");
  const starting = startKvNode({
    ...config,
    bootstrap: { ...config.bootstrap, host: "localhost" },
  });
  await expect(starting).rejects.toMatchObject({ cause: { code: "EMFILE" } });
});

test("a rebuild that is waiting for its port can be stopped", async () => {
  const cluster = await startNodes(1);
  failPorts(() => true);
  const { supervisor, failures } = await diverge(cluster);
  await eventually("the shortage", async () => getShortage() !== undefined);
  await supervisor.stop();
  expect(failures).toEqual([]);
});

test("a rebuild fails if a certificate is unreadable for another reason", async () => {
  const cluster = await startNodes(1, {}, { tls: true });
  failFiles("readFileSync", (it) => it.endsWith("tls.key"), "EIO");
  const { failures } = await diverge(cluster);
  expect((await eventually("the failure", async () => failures[0])).message).toContain("EIO");
});

test("a node that can't read its renewed certificate keeps serving, and loads it later", async () => {
  const cluster = await startNodes(1, {}, { tls: true });
  const [issuer, certs] = [cluster.certificateAuthority!, cluster.certs("node0")];
  const renewed = await issuer.issueNode("a".repeat(32), { host: "127.0.0.1" });
  const failed: string[] = [];
  failFiles("readFileSync", (it) => it.startsWith(certs) && failed.push(path.basename(it)) > 0);
  await writeIdentity(certs, issuer.ca, renewed);
  await cluster.clerkAs("root").put("key", "value");
  expect(failed).toContain("tls.crt");
  endFaults();
  const verifyServer = vi.fn<(identity: PeerIdentity | undefined) => void>();
  const tls = { ...createClientTlsOptions(cluster.certs("root")), verifyServer };
  await callUnary(cluster.connect(0, { tls }), MaintenanceMethods.Status, {});
  expect(getCertificateNodeIds(verifyServer.mock.lastCall![0])).toEqual(["a".repeat(32)]);
});

test("during a shortage, a missing revocation list is empty", () => {
  const directory = tempDir();
  failFiles("readFileSync", (it) => it === path.join(directory, "revoked.txt"));
  expect(readRevocationList(directory).size).toBe(0);
});

test("during a shortage, the revocation list is known only while it is unchanged", () => {
  const [directory, id] = [tempDir(), "a".repeat(32)];
  const file = path.join(directory, "revoked.txt");
  fs.writeFileSync(file, `${id}\n`);
  readRevocationList(directory);
  failFiles("readFileSync", (it) => it === file);
  expect([...readRevocationList(directory)]).toEqual([id]);
  fs.appendFileSync(file, "b".repeat(32));
  expect(() => readRevocationList(directory)).toThrow("EMFILE");
});

// The mutants' tests run in a worker thread. There, disk threads make these calls, and `failFiles` can't reach them.
test.runIf(isMainThread)(
  "a scheduled backup survives a shortage at each call on its files",
  async () => {
    const backupDir = tempDir();
    const failed: string[] = [];
    const isFirst = failOnce(failed);
    const dataDir = tempDir();
    const first = await startNodes(1, {}, { dataDir });
    await first.clerk().put("a", "1");
    const old = `node0-20000101T000000Z-${first.node(0).raft.members.clusterId!.slice(-8)}.backup`;
    await first.stopAll();
    fs.writeFileSync(path.join(backupDir, old), "");
    const calls = ["mkdir", "open", "readdir", "rename", "statfs", "unlink"];
    for (const name of calls)
      failFiles(name, (it) => it.startsWith(backupDir) && isFirst(`${name} ${it}`), "ENOMEM");
    const cluster = await startNodes(1, { backupDir, maxBackups: 1 }, { dataDir });
    const { maintenance } = cluster.node(0).server;
    await eventually(
      "the next backup",
      async () => Boolean(maintenance.backupProblem) || !fs.existsSync(path.join(backupDir, old)),
    );
    expect(maintenance.backupProblem).toBe("");
    expect(fs.readdirSync(backupDir)).toEqual([expect.stringMatching(/\.backup$/)]);
    expect(new Set(failed.map((it) => it.split(" ")[0]))).toEqual(new Set(calls));
  },
);

test("each listening socket survives a failed accept", async () => {
  const listen = vi.spyOn(Server.prototype, "listen");
  const cluster = await startNodes(1, { adminPort: -1 }, { etcd: true });
  const servers = (listen.mock.contexts as Server[]).filter((it) => it.listening);
  // The directory lock, and the RPC, admin and etcd ports.
  expect(servers).toHaveLength(4);
  for (const server of servers) server.emit("error", createError("accept"));
  await cluster.clerk().put("key", "value");
  for (const address of [`127.0.0.1:${cluster.node(0).adminPort}`, cluster.etcdAddresses[0]])
    expect((await fetch(`http://${address}/livez`)).status).toBe(200);
});
