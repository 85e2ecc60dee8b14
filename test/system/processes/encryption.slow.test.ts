import { readFile, writeFile } from "node:fs/promises";
import { expect, test } from "vitest";
import { readMembers } from "../../../clerk/connection/memberList.js";
import type { Clerk } from "../../../clerk/index.js";
import { command as call } from "../../../cli/call.js";
import { createClientTlsOptions } from "../../../rpc/tls/tlsDirectory.js";
import { BackgroundLoad } from "../../support/backgroundLoad.js";
import { atLeader, membersAt } from "../../support/clusterCalls.js";
import { callPauseMs, eventually } from "../../support/eventually.js";
import { startProcesses } from "../../support/fixtures.js";
import type { ProcessCluster } from "../../support/processCluster.js";
import { runInTerminal } from "../../support/terminal.js";

/** Enabling TLS and rotating keys, as described in docs/guides/cluster.md. */

let cluster: ProcessCluster;

/** Performs a rolling restart, waiting for each node to catch up. */
async function restartEach(clerk: Clerk): Promise<void> {
  for (const id of cluster.nodes.keys()) {
    await cluster.stop(id, "SIGTERM");
    cluster.start(id, ["--certs", cluster.certs(`node${id}`)]);
    await eventually(`node ${id} is up to date`, async () => {
      const nodes = await clerk.status({ timeoutMs: 500 });
      const applied = nodes.map(({ status }) => status?.lastApplied ?? -1);
      const { role = "" } = nodes[id]!.status ?? {};
      return /^(leader|follower)$/.test(role) && applied[id]! >= Math.max(...applied) - 100;
    });
  }
}

function appendTo(clerk: Clerk, key: string): BackgroundLoad {
  return new BackgroundLoad((index) => clerk.append(key, `${index};`), callPauseMs);
}

test("a plaintext cluster switches to TLS node by node without a failed call", async () => {
  cluster = await startProcesses(3, ["plaintextPeers=true"]);
  const plain = cluster.client;
  await plain.put("x", "1");
  const plainLoad = appendTo(plain, "plain");
  await cluster.runCert("init");
  await cluster.issueCertificates();
  await restartEach(plain);
  const encrypted = cluster.clerk({ tls: cluster.certs("me") });
  const encryptedLoad = appendTo(encrypted, "encrypted");
  const plainValue = plainLoad.marks(await plainLoad.stop());
  const config = await readFile(cluster.nodesFile, "utf8");
  await writeFile(cluster.nodesFile, config.replace("plaintextPeers=true\n", ""));
  await restartEach(encrypted);
  const encryptedValue = encryptedLoad.marks(await encryptedLoad.stop());
  expect(encryptedValue).toMatch(/^0;1;/);
  expect(await encrypted.get("plain")).toBe(plainValue);
  expect(await encrypted.get("encrypted")).toBe(encryptedValue);
  const states = await encrypted.status();
  expect(states.map(({ status }) => status?.insecure)).toEqual([false, false, false]);
  const list = await runInTerminal(call, [
    `127.0.0.1:${cluster.ports[0]}`,
    "list",
    "--certs",
    cluster.certs("me"),
  ]);
  expect(list.out).toContain("kvServerRpc");
  const late = await plain.status({ timeoutMs: 2_000 });
  expect(late.map(({ status }) => status)).toEqual([null, null, null]);
});

test("the CA and the certificates can be rotated without downtime", async () => {
  cluster = await startProcesses(3, [], { tls: true });
  const clerk = cluster.clerk();
  const load = appendTo(clerk, "x");
  await clerk.put("y", "1");

  await cluster.runCert("init", "--add");
  await cluster.issueCertificates();
  await cluster.runCert("init", "--only-newest");

  // Force all connections to be reopened with only the new certificates.
  await restartEach(clerk);
  expect(await cluster.clerk().get("y")).toBe("1");
  const expected = load.marks(await load.stop());
  expect(await clerk.get("x")).toBe(expected);
});

test("a removed node is locked out even if it kept its credentials", async () => {
  cluster = await startProcesses(3, [], { tls: true });
  const clerk = cluster.clerk();
  await clerk.put("x", "1");
  const tls = createClientTlsOptions(cluster.certs("me"));
  const removal = atLeader(cluster.nodes, (stub) => stub.RemoveMember({ id: 2 }), tls);
  const staying = readMembers(await removal).members.filter(({ role }) => role !== "leaving");
  expect(staying.map(({ id }) => id)).toEqual([0, 1]);
  expect(await cluster.processes.get(2)!.exited).toEqual({ code: 78, signal: null });
  cluster.start(2);
  expect(await cluster.processes.get(2)!.exited).toEqual({ code: 78, signal: null });
  await clerk.put("x", "2");

  // The removed node's certificate cannot be used to join again; a new machine needs its own.
  const join = async (id: number, name: string) =>
    cluster.join(id, ["--certs", cluster.certs(name)], cluster.nodes.slice(0, 2));
  const thief = await join(3, "node2");
  expect(await thief.exited).toEqual({ code: 1, signal: null });
  expect(thief.errors).toContain("certificate belongs to a removed node");
  await cluster.runCert("node", "--new", "spare");
  await join(4, "spare");
  await eventually("the new node votes", async () => {
    const { members } = await membersAt(cluster.nodes, tls);
    return members.some(({ id, role }) => id === 3 && !role);
  });
});

test("watched keys are hidden from a client without a certificate, even on the node's host", async () => {
  cluster = await startProcesses(3, [], { tls: true, admin: true });
  const stopped = new AbortController();
  const events = cluster.clerk().watch("secret plans", { signal: stopped.signal });
  const watching = events.next().catch(() => {});
  const watchedPage = await eventually("a node has the watch", async () => {
    for (const page of [0, 1, 2].map((id) => cluster.adminUrl(id))) {
      const metrics = await fetch(`${page}metrics`).catch(() => null);
      if (/^mprpc_watchers 1$/m.test((await metrics?.text()) ?? "")) return page;
    }
    return undefined;
  });
  expect((await fetch(`${watchedPage}api/leases`)).status).toBe(403);
  stopped.abort();
  await watching;
});
