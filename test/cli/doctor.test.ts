/** Runs `mprpc doctor` against real nodes, so that it diagnoses real errors. */
import path from "node:path";
import { afterAll, beforeAll, describe, expect, it, vi } from "vitest";
import { CertificateAuthority } from "../../cli/cert/certificateAuthority.js";
import { writeIdentity } from "../../cli/cert/identityDirectory.js";
import { command as doctor } from "../../cli/doctor.js";
import { diagnose, type Verdict } from "../../kvserver/admin/diagnosis.js";
import { observe } from "../../kvserver/admin/observer.js";
import { kvServerRpcMethods } from "../../proto/index.js";
import { ClusterKey } from "../../raft/transport/clusterKey.js";
import { waitTimeoutMs } from "../support/eventually.js";
import { freePorts } from "../support/freePorts.js";
import type { Address } from "../support/processCluster.js";
import { readCertificateId } from "../support/nodeIdentity.js";
import { runInTerminal } from "../support/terminal.js";
import { startNodes } from "../support/fixtures.js";
import type { InProcessCluster } from "../support/inProcessCluster.js";
import { startSecured } from "../support/access.js";

/** Reruns `mprpc doctor` until its output contains all `texts`, and returns the output. */
function expectDiagnosis(
  nodes: readonly Address[],
  texts: readonly string[],
  flags: readonly string[] = [],
  env: Record<string, string> = {},
): Promise<Verdict> {
  const addresses = nodes.map(({ host, port }) => `${host}:${port}`).join(",");
  return vi.waitFor(async () => {
    const { out } = await runInTerminal(doctor, ["-f", addresses, "--json", ...flags], { env });
    for (const text of texts) expect(out).toContain(text);
    expect(out).not.toContain("data recover");
    return JSON.parse(out) as Verdict;
  }, waitTimeoutMs);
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
      await vi.waitFor(async () => {
        const { sentence } = await expectDiagnosis(cluster.nodes, texts);
        for (const id of cluster.nodes.keys()) {
          const { nodes, atMs } = await observe(cluster.node(id));
          expect(diagnose(nodes, atMs)).toMatchObject({ sentence, faultTolerance });
        }
      }, waitTimeoutMs);
    },
  );

  it("that is bootstrapping reports the node that it is waiting for", async () => {
    cluster = await startNodes(3);
    await cluster.stopAll();
    const directory = path.join(cluster.dataDir, "new");
    await ClusterKey.create(path.join(directory, "cluster.key"));
    for (const id of [0, 1]) await cluster.startIn(directory, id);
    await expectDiagnosis(cluster.nodes, [
      "The cluster is bootstrapping and waiting for node 2.",
      "Start node 2",
    ]);
  });

  it("reports a wrong cluster key", async () => {
    cluster = await startNodes(3);
    await cluster.stop(2);
    const directory = path.join(cluster.dataDir, "other");
    await ClusterKey.create(path.join(directory, "cluster.key"));
    await cluster.startIn(directory, 2);
    const texts = [
      "Node 2 is cut off",
      "Use the same cluster key on all nodes",
      '"faultTolerance":0',
    ];
    await expectDiagnosis(cluster.nodes, texts);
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
    await expect(cluster.call(kvServerRpcMethods.Status, { ForwardTo: 1 }, 0)).rejects.toThrow(
      "only members",
    );
  });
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

  it("when a node rejects a peer's certificate, and the server's clock is reported", async () => {
    const { host } = cluster.config.nodes[2]!;
    const nodeId = readCertificateId(cluster.certs("node2"));
    const expired = await cluster.certificateAuthority!.issueNode(nodeId, { host, days: -0.5 });
    await writeIdentity(cluster.certs("node2"), cluster.certificateAuthority!.ca, expired);
    await vi.waitFor(async () => {
      cluster.node(2).reconnect();
      expect(await cluster.node(2).raft.probe(0)).toContain(
        "CERT_HAS_EXPIRED (current time on node 0:",
      );
    }, waitTimeoutMs);
  });
});
