/** Runs `mprpc-raft doctor` against real nodes, so that it diagnoses real errors. */

import { cp, rm } from "node:fs/promises";
import path from "node:path";
import { afterAll, beforeAll, describe, expect, it, vi } from "vitest";
import { CertificateAuthority } from "../../cli/cert/certificateAuthority.js";
import { addToRevocationList, writeIdentity } from "../../cli/cert/identityDirectory.js";
import { command as doctor } from "../../cli/doctor.js";
import { command as status } from "../../cli/status.js";
import { diagnose, type Verdict } from "../../cluster/admin/diagnosis/diagnosis.js";
import { observe } from "../../cluster/admin/observer.js";
import { createBootstrap } from "../../cluster/node/nodeBootstrap.js";
import { MprpcConfig, formatConfigFile } from "../../config/mprpcConfig.js";
import { startKvNode, type KvNode } from "../../kvserver/kvNode.js";
import { MaintenanceMethods } from "../../proto/index.js";
import { startSecured } from "../support/access.js";
import { closeLater } from "../support/cleanup.js";
import { waitForDiagnosis, waitTimeoutMs } from "../support/eventually.js";
import { closeAfterTest, startNodes } from "../support/fixtures.js";
import { freePorts } from "../support/freePorts.js";
import { quickElections, type InProcessCluster } from "../support/inProcessCluster.js";
import { readCertificateId } from "../support/nodeIdentity.js";
import type { Address } from "../support/processCluster.js";
import { runInTerminal } from "../support/terminal.js";

/** Reruns `mprpc-raft doctor` until its output contains all `texts`, and returns the output. */
function expectDiagnosis(
  nodes: readonly Address[],
  texts: readonly string[],
  flags: readonly string[] = [],
  env: Record<string, string> = {},
): Promise<Verdict> {
  const addresses = nodes.map(({ host, port }) => `${host}:${port}`).join(",");
  return waitForDiagnosis(async () => {
    const { out } = await runInTerminal(doctor, ["-f", addresses, "--json", ...flags], { env });
    for (const text of texts) expect(out).toContain(text);
    expect(out).not.toContain("data recover");
    return JSON.parse(out) as Verdict;
  });
}

/** Starts a stopped node with an empty data directory and a config file that lists only `nodes`. */
async function startEmpty(
  cluster: InProcessCluster,
  id: number,
  nodes: readonly Address[],
): Promise<KvNode> {
  const config = MprpcConfig.parse(formatConfigFile(nodes), "other.conf");
  const node = await startKvNode({
    ...(await cluster.nodeConfig(id)),
    bootstrap: createBootstrap(config, id),
    dataDir: path.join(cluster.dataDir, "empty"),
    newNode: "join",
  });
  closeLater(() => node.stop());
  return node;
}

/** Waits until the admin UI of `node` has exactly these findings. */
function expectOwnFindings(node: KvNode, ids: readonly string[]): Promise<void> {
  return waitForDiagnosis(async () => {
    const { nodes, atMs } = await observe(node.server);
    // A busy machine can have a slow disk.
    const findings = diagnose(nodes, atMs).findings.filter(({ id }) => id !== "disk-slow");
    expect(findings.map(({ id }) => id)).toEqual(ids);
  });
}

describe("a cluster without TLS", () => {
  let cluster: InProcessCluster;

  it.each([
    { size: 3, faultTolerance: 0, isOneWay: false },
    { size: 3, faultTolerance: 0, isOneWay: true },
    { size: 5, faultTolerance: 1, isOneWay: true },
  ])(
    "with a broken link between followers gets the same verdict from every node: %o",
    async (provided) => {
      const { size, faultTolerance, isOneWay } = provided;
      cluster = await startNodes(size);
      await expectDiagnosis(cluster.nodes, ["Healthy.", `"faultTolerance":${faultTolerance + 1}`]);
      const leader = await cluster.leader();
      const [a, b] = [...cluster.nodes.keys()].filter((id) => id !== leader) as [number, number];
      cluster.cutLink(a, b);
      if (!isOneWay) cluster.cutLink(b, a);
      const link = isOneWay ? `node ${a} can't reach node ${b}` : `nodes ${a} and ${b} can't reach`;
      const texts = [
        `The cluster is available, but peer connections are failing: ${link}`,
        `"faultTolerance":${faultTolerance}`,
      ];
      await waitForDiagnosis(async () => {
        const { sentence } = await expectDiagnosis(cluster.nodes, texts);
        for (const id of cluster.nodes.keys()) {
          const { nodes, atMs } = await observe(cluster.node(id).server);
          expect(diagnose(nodes, atMs)).toMatchObject({ sentence, faultTolerance });
        }
      });
    },
  );

  it("that is bootstrapping reports the node that it is waiting for", async () => {
    cluster = await startNodes(3);
    await cluster.stopAll();
    const directory = path.join(cluster.dataDir, "new");
    for (const id of [0, 1]) await cluster.startIn(directory, id);
    await expectDiagnosis(cluster.nodes, [
      "The cluster is bootstrapping and waiting for node 2.",
      "Start node 2",
    ]);
  });

  it("reports nodes of different clusters, with both IDs", async () => {
    cluster = await startNodes(3);
    const ours = cluster.node(1).raft.committedMembers.clusterId!;
    for (const command of [doctor, status]) {
      const { out } = await runInTerminal(command, ["-f", cluster.nodesFile]);
      expect(out).toContain(`Cluster ID: ${ours}\n`);
    }
    await cluster.stop(0);
    const other = await startEmpty(cluster, 0, cluster.nodes.slice(0, 1));
    const theirs = other.raft.committedMembers.clusterId!;
    await expectOwnFindings(cluster.node(1), ["clusters-differ"]);
    // The result must not depend on which cluster responds first.
    for (const nodes of [cluster.nodes, cluster.nodes.toReversed()]) {
      const texts = [`cluster ${ours} has nodes 1 and 2`, `cluster ${theirs} has node 0`];
      expect(await expectDiagnosis(nodes, texts)).toMatchObject({
        clusterId: ours,
        severity: "critical",
      });
    }
  });

  it("reports config files that differ", async () => {
    cluster = await startNodes(3);
    await cluster.stopAll();
    await startEmpty(cluster, 0, cluster.nodes.slice(0, 2));
    for (const id of [1, 2]) await startEmpty(cluster, id, cluster.nodes);
    const texts = [
      "the initial member lists differ: node 0 lists nodes 0, 1,",
      "Use the same config file",
    ];
    await expectDiagnosis(cluster.nodes, texts);
  });

  it("reports a node that is waiting to be admitted, and no network fault", async () => {
    cluster = await startNodes(3, quickElections);
    await cluster.stop(1);
    await cluster.stop(2);
    await vi.waitFor(() => expect(cluster.node(0).raft.leaderId).toBeUndefined(), waitTimeoutMs);
    const waiting = await startEmpty(cluster, 1, cluster.nodes);
    const texts = ["waiting for its leader to admit this node", "no data on node 1"];
    const { findings } = await expectDiagnosis(cluster.nodes, texts);
    expect(JSON.stringify(findings)).not.toMatch(/links-broken|node-cut-off/);
    for (const node of [cluster.node(0), waiting])
      await expectOwnFindings(node, ["no-leader", "node-down", "node-waiting"]);
  });

  it("reports a node that runs from a replaced data directory", async () => {
    cluster = await startNodes(3);
    await cluster.stop(2);
    const [own, old] = [path.join(cluster.dataDir, "node2"), path.join(cluster.dataDir, "old")];
    await cp(own, path.join(old, "node2"), { recursive: true });
    await rm(own, { recursive: true });
    await cluster.start(2);
    await expectDiagnosis(cluster.nodes, ["Tolerates 1 node failure"]);
    await cluster.stop(2);
    // It would stop once both peers had told it about the new key.
    await cluster.stop(1);
    await cluster.startIn(old, 2);
    await expectDiagnosis(cluster.nodes, ["member key of node 2", "such as an old copy"]);
  });

  it("reports unnecessary certificates and a wrong port, and does not forward client probes", async () => {
    cluster = await startNodes(1);
    const certs = path.join(cluster.dataDir, "certs");
    await writeIdentity(certs, (await CertificateAuthority.create()).ca);
    await expectDiagnosis(cluster.nodes, ["Can't connect", "omit --certs"], ["--certs", certs]);
    const host = "127.0.0.1";
    await expectDiagnosis(
      [{ host, port: (await freePorts(1))[0]! }],
      ["Can't connect", "Check that the host and port are correct"],
    );
    await expect(cluster.call(MaintenanceMethods.Status, { forwardTo: 1 }, 0)).rejects.toThrow(
      "only members",
    );
  });
});

it("reports a certificate that is revoked or belongs to another node", async () => {
  const cluster = closeAfterTest(await startSecured(3));
  const flags = ["--certs", cluster.certs("root")];
  await addToRevocationList(cluster.certs("node0"), [readCertificateId(cluster.certs("node1"))]);
  cluster.node(0).reconnect();
  await expectDiagnosis(cluster.nodes, ["is revoked", "in revoked.txt by mistake"], flags);
  await rm(path.join(cluster.certs("node0"), "revoked.txt"));
  await cluster.stop(2);
  await cp(cluster.certs("node1"), cluster.certs("node2"), { recursive: true });
  await cluster.start(2);
  const texts = ["does not belong to node 2", "Start the node with its registered certificate"];
  await expectDiagnosis(cluster.nodes, texts, flags);
});

describe("a healthy cluster with TLS is not reported as down", () => {
  let cluster: InProcessCluster;

  beforeAll(async () => {
    cluster = await startSecured(3);
  });
  afterAll(() => cluster.close());

  async function expectRejection(advice: string, flags: string[], env = {}): Promise<void> {
    const { findings } = await expectDiagnosis(cluster.nodes, [advice], flags, env);
    expect(findings).toMatchObject([{ id: "cannot-connect", severity: "warning" }]);
  }

  it("without --certs", () => expectRejection("pass --certs DIR", []));

  it("with another CA", async () => {
    await writeIdentity(cluster.certs("other"), (await CertificateAuthority.create()).ca);
    await expectRejection("this cluster's ca.crt", ["--certs", cluster.certs("other")]);
  });

  it("with a wrong password", async () => {
    const env = { KV_USER: "root", KV_PASSWORD: "wrong" };
    await expectRejection("Check the username", ["--certs", cluster.certs("anonymous")], env);
  });

  it("without permissions", async () => {
    const texts = ["Authenticate as a user", "Fault tolerance can't be verified"];
    await expectDiagnosis(cluster.nodes, texts, ["--certs", cluster.certs("anonymous")]);
  });

  it("with an expired client certificate", async () => {
    const clock = vi.spyOn(Date, "now").mockReturnValue(Date.now() - 366 * 86_400_000);
    await cluster.addCertificate("old").finally(() => clock.mockRestore());
    await expectRejection("the client certificate has expired", ["--certs", cluster.certs("old")]);
  });

  it("when the certificate of one node has expired", async () => {
    const { host } = cluster.config.nodes[2]!;
    const nodeId = readCertificateId(cluster.certs("node2"));
    const expired = await cluster.certificateAuthority!.issueNode(nodeId, { host, days: -0.5 });
    await writeIdentity(cluster.certs("node2"), cluster.certificateAuthority!.ca, expired);
    const texts = ["certificate", "has expired", "clock skew"];
    await expectDiagnosis(cluster.nodes, texts, ["--certs", cluster.certs("root")]);
  });
});
