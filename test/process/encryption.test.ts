import { appendFile, readFile, writeFile } from "node:fs/promises";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { afterEach, beforeEach, expect, test } from "vitest";
import { command as call } from "../../cli/call.js";
import { command as cert } from "../../cli/cert.js";
import { Clerk, type ClerkSettings } from "../../clerk/index.js";
import type { Leases } from "../../kvserver/admin/api/types.js";
import { freePorts } from "../support/freePorts.js";
import { clientTlsOf } from "../../rpc/tls/tlsFolder.js";
import { atLeader, membersAt } from "../support/clusterCalls.js";
import { callPauseMs, eventually, patienceMs } from "../support/eventually.js";
import { ProcessCluster } from "../support/processCluster.js";
import { runInTerminal } from "../support/terminal.js";

/** How operators encrypt a cluster, and exchange its keys: docs/guides/cluster.md. */

let cluster: ProcessCluster;
let certs: string;
const clerks: Clerk[] = [];
const ids = [0, 1, 2];

beforeEach(async () => {
  cluster = await ProcessCluster.create(3);
  certs = path.join(cluster.dir, "certs");
});

afterEach(async () => {
  await Promise.all(clerks.splice(0).map((clerk) => clerk.close()));
  await cluster.destroy();
});

function newClerk(settings: ClerkSettings = {}): Clerk {
  const clerk = new Clerk(cluster.nodes, { timeoutMs: patienceMs, ...settings });
  clerks.push(clerk);
  return clerk;
}

/** A Clerk with the certificate of a user. */
function encryptedClerk(): Clerk {
  return newClerk({ tls: path.join(certs, "me") });
}

/** Runs `mprpc cert`. */
async function runCert(...args: readonly string[]): Promise<void> {
  expect(await runInTerminal(cert, args)).toMatchObject({ code: 0, err: "" });
}

async function makeCertificates(): Promise<void> {
  await runCert("init", certs);
  await renewCertificates();
}

async function renewCertificates(): Promise<void> {
  await runCert("node", certs, "-f", cluster.nodesFile);
  await runCert("client", certs, "me");
}

function startEncrypted(id: number): void {
  cluster.start(id, ["--certs", path.join(certs, `node${id}`)]);
}

/** Changes the node list of all nodes. */
async function edit(file: string, change: (text: string) => string): Promise<void> {
  await writeFile(file, change(await readFile(file, "utf8")));
}

/** Restarts the nodes one after the other, each when the one before is up to date again. */
async function restartEach(clerk: Clerk, start: (id: number) => void): Promise<void> {
  for (const id of ids) {
    await cluster.stop(id, "SIGTERM");
    start(id);
    await eventually(`node ${id} is up to date`, async () => {
      const nodes = await clerk.status({ timeoutMs: 500 });
      const applied = nodes.map(({ status }) => status?.LastApplied ?? -1);
      const { Role = "" } = nodes[id]!.status ?? {};
      return /^(leader|follower)$/.test(Role) && applied[id]! >= Math.max(...applied) - 100;
    });
  }
}

/** Appends numbers to a key until `stop`. Each failed call is an error. */
class Load {
  readonly #running: Promise<string>;
  #stopping = false;

  constructor(clerk: Clerk, key: string) {
    this.#running = this.#run(clerk, key);
    // `stop` reports the error.
    this.#running.catch(() => {});
  }

  /** Resolves to what the key must be. */
  stop(): Promise<string> {
    this.#stopping = true;
    return this.#running;
  }

  async #run(clerk: Clerk, key: string): Promise<string> {
    let expected = "";
    for (let i = 0; !this.#stopping; i++) {
      await clerk.append(key, `${i};`);
      expected += `${i};`;
      await sleep(callPauseMs);
    }
    return expected;
  }
}

test("a plain cluster becomes encrypted node by node, and no call fails", async () => {
  const plain = newClerk();
  await appendFile(cluster.nodesFile, "insecure=true\n");
  cluster.startAll();
  await plain.put("x", "1");
  const plainLoad = new Load(plain, "plain");
  await makeCertificates();
  await restartEach(plain, startEncrypted);
  const encrypted = encryptedClerk();
  const encryptedLoad = new Load(encrypted, "encrypted");
  const plainValue = await plainLoad.stop();
  await edit(cluster.nodesFile, (text) => text.replace("insecure=true\n", ""));
  await restartEach(encrypted, startEncrypted);
  const encryptedValue = await encryptedLoad.stop();
  expect(encryptedValue).toMatch(/^0;1;/);
  expect(await encrypted.getString("plain")).toBe(plainValue);
  expect(await encrypted.getString("encrypted")).toBe(encryptedValue);
  const states = await encrypted.status();
  expect(states.map(({ status }) => status?.Insecure)).toEqual([false, false, false]);
  const list = await runInTerminal(call, [
    `127.0.0.1:${cluster.ports[0]}`,
    "list",
    "--certs",
    path.join(certs, "me"),
  ]);
  expect(list.out).toContain("kvServerRpc");
  const late = await plain.status({ timeoutMs: 2_000 });
  expect(late.map(({ status }) => status)).toEqual([null, null, null]);
});

test("authority, certificates and cluster key are exchanged while the cluster serves", async () => {
  await makeCertificates();
  for (const id of ids) startEncrypted(id);
  const clerk = encryptedClerk();
  const load = new Load(clerk, "x");
  await clerk.put("y", "1");

  await runCert("init", certs, "--add");
  await renewCertificates();
  await runCert("init", certs, "--only-newest");
  await cluster.rotateClusterKey();

  // All connections are made anew, with the new certificates alone.
  await restartEach(clerk, startEncrypted);
  expect(await encryptedClerk().getString("y")).toBe("1");
  const expected = await load.stop();
  expect(await clerk.getString("x")).toBe(expected);
});

test("a node that was removed is shut out, whatever it has kept", async () => {
  await makeCertificates();
  for (const id of ids) startEncrypted(id);
  const clerk = encryptedClerk();
  await clerk.put("x", "1");
  const tls = clientTlsOf(path.join(certs, "me"));
  const removal = atLeader(cluster.nodes, (stub) => stub.RemoveMember({ id: 2 }), tls);
  expect((await removal).members).toHaveLength(3);
  expect(await cluster.processes.get(2)!.exited).toEqual({ code: 78, signal: null });
  startEncrypted(2);
  expect(await cluster.processes.get(2)!.exited).toEqual({ code: 78, signal: null });
  await clerk.put("x", "2");

  // Its certificate does not help it to join as a new node. A new machine gets one of its own.
  const join = async (id: number, name: string) =>
    cluster.join(id, ["--certs", path.join(certs, name)], cluster.nodes.slice(0, 2));
  const thief = await join(3, "node2");
  expect(await thief.exited).toEqual({ code: 1, signal: null });
  expect(thief.errors).toContain("this is the certificate of a node that was removed");
  await runCert("node", certs, "--new", "spare");
  await join(4, "spare");
  await eventually("the new node votes", async () => {
    const { members } = await membersAt(cluster.nodes, tls);
    return members.some(({ id, role }) => id === 3 && !role);
  });
});

test("a program without a certificate does not learn what clients watch, also on a node's machine", async () => {
  await makeCertificates();
  const pages = (await freePorts(3)).map((port) => `http://127.0.0.1:${port}`);
  for (const id of ids) {
    const adminPort = `adminPort=${new URL(pages[id]!).port}`;
    cluster.start(id, ["--certs", path.join(certs, `node${id}`), "--set", adminPort]);
  }
  const stopped = new AbortController();
  const events = encryptedClerk().watch("secret plans", { signal: stopped.signal });
  const watching = events.next().catch(() => {});
  const watchedPage = await eventually("a node has the watch", async () => {
    for (const page of pages) {
      const metrics = await fetch(`${page}/metrics`).catch(() => null);
      if (/^mprpc_watchers 1$/m.test((await metrics?.text()) ?? "")) return page;
    }
    return undefined;
  });
  const leases = (await (await fetch(`${watchedPage}/api/leases`)).json()) as Leases;
  expect(leases).toEqual({
    leases: [],
    leftOut: 0,
    watchers: [],
    showsAllLeases: false,
    showsAllWatchers: false,
  });
  stopped.abort();
  await watching;
});
