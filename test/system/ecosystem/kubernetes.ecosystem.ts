import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { beforeAll, describe, expect, onTestFailed, test } from "vitest";
import { eventually } from "../../support/eventually.js";
import { freePorts } from "../../support/freePorts.js";
import { execute, Subprocess } from "../../support/subprocess.js";
import { shareTempDir } from "../../support/tempDir.js";
import { createCluster, curlFlags, hasProgram, killLeader, startCluster } from "./support.js";

const isInstalled = [
  hasProgram("kube-apiserver --version", "kubernetes-server from conda-forge"),
  hasProgram("kubeadm version --output short", "kubernetes-node from conda-forge"),
  hasProgram("curl --version", "the Debian package curl"),
].every(Boolean);

interface KubeObject {
  readonly metadata: { readonly name: string; readonly resourceVersion: string };
}

const directory = shareTempDir();
/** Returns the path of a certificate or key that kubeadm has generated. */
const pki = (name: string): string => path.join(directory, "pki", name);
/** Kubernetes rejects a loopback address here. Nothing connects to it. */
const advertiseAddress = "192.0.2.1";
const configMaps = "/api/v1/namespaces/default/configmaps";

const client = {
  caFile: pki("etcd/ca.crt"),
  certFile: pki("apiserver-etcd-client.crt"),
  keyFile: pki("apiserver-etcd-client.key"),
};
const tlsSettings = [
  `etcdCertFile=${pki("etcd/server.crt")}`,
  `etcdKeyFile=${pki("etcd/server.key")}`,
  `etcdTrustedCaFile=${client.caFile}`,
];

const toUrls = (addresses: readonly string[]) => addresses.map((address) => `https://${address}`);

/** Runs a phase of `kubeadm init`, and returns its output even if it fails. */
async function runKubeadm(phase: readonly string[], etcd: object): Promise<string> {
  const apiVersion = "kubeadm.k8s.io/v1beta4";
  // Without a version, kubeadm would look up the latest one on the internet.
  const { stdout: version } = await execute("kubeadm", ["version", "--output", "short"]);
  const documents = [
    {
      kind: "InitConfiguration",
      localAPIEndpoint: { advertiseAddress },
      nodeRegistration: {
        name: "localhost",
        // Without a container runtime, the preflight checks can't pull images.
        criSocket: `unix://${directory}/missing.sock`,
        ignorePreflightErrors: ["IsPrivilegedUser"],
      },
    },
    {
      kind: "ClusterConfiguration",
      kubernetesVersion: version.trim(),
      certificatesDir: pki(""),
      etcd,
    },
  ];
  const file = path.join(directory, "kubeadm.yaml");
  const texts = documents.map((document) => JSON.stringify({ apiVersion, ...document }));
  writeFileSync(file, `---\n${texts.join("\n---\n")}\n`);
  const args = ["init", "phase", ...phase, "--config", file, "--v", "1"];
  const { stdout, stderr } = await execute("kubeadm", args).catch(
    (error: { stdout: string; stderr: string }) => error,
  );
  return stdout + stderr;
}

/** Returns the problems that kubeadm finds with an external etcd. */
async function runPreflight(addresses: readonly string[]): Promise<string[]> {
  const external = { endpoints: toUrls(addresses), ...client };
  const output = await runKubeadm(["preflight"], { external });
  expect(output).toContain("validating the external etcd version");
  return output.match(/\[(ERROR|WARNING) ExternalEtcd.*/g) ?? [];
}

async function startApiServer(addresses: readonly string[]) {
  const [port] = await freePorts(1);
  const tokens = path.join(directory, "tokens.csv");
  writeFileSync(tokens, "token,admin,admin,system:masters\n");
  const flags = {
    "etcd-servers": toUrls(addresses).join(),
    "etcd-cafile": client.caFile,
    "etcd-certfile": client.certFile,
    "etcd-keyfile": client.keyFile,
    "bind-address": "127.0.0.1",
    "advertise-address": advertiseAddress,
    "secure-port": port,
    "tls-cert-file": pki("apiserver.crt"),
    "tls-private-key-file": pki("apiserver.key"),
    "authorization-mode": "RBAC",
    "token-auth-file": tokens,
    "service-account-issuer": "https://kubernetes.default.svc",
    "service-account-key-file": pki("sa.pub"),
    "service-account-signing-key-file": pki("sa.key"),
    "service-cluster-ip-range": "10.96.0.0/12",
  };
  const args = Object.entries(flags).map(([name, value]) => `--${name}=${value}`);
  const server = new Subprocess(args, {}, "kube-apiserver");
  onTestFailed(() => console.log(server.err.slice(-10_000)));
  const toCurlArgs = (resource: string): string[] => [
    ...curlFlags,
    "--insecure",
    "--oauth2-bearer",
    "token",
    `https://127.0.0.1:${port}${resource}`,
  ];
  const curl = async (resource: string, ...more: string[]): Promise<string> =>
    (await execute("curl", [...toCurlArgs(resource), ...more], { maxBuffer: Infinity })).stdout;
  const send = async (method: string, resource: string, body: object) =>
    JSON.parse(await curl(resource, "-X", method, "--json", JSON.stringify(body))) as KubeObject;
  const get = async (resource: string) => JSON.parse(await curl(resource)) as KubeObject;
  const waitUntilReady = () =>
    eventually("kube-apiserver to be ready", async () => {
      await sleep(200);
      return Promise.all([curl("/readyz"), get("/api/v1/namespaces/default")]).catch(() => false);
    });
  await waitUntilReady();
  return {
    server,
    waitUntilReady,
    create: (name: string) => send("POST", configMaps, { metadata: { name } }),
    watch: (resource: string, from: string) =>
      new Subprocess(toCurlArgs(`${resource}?watch=1&resourceVersion=${from}`), {}, "curl"),
  };
}

describe.skipIf(!isInstalled)("with kubeadm's certificates", () => {
  beforeAll(async () =>
    assert.match(await runKubeadm(["certs", "all"], { local: {} }), /"sa" key/),
  );

  test("kubeadm's preflight checks accept the cluster as an external etcd", async () => {
    const cluster = await createCluster(tlsSettings);
    const addresses = await startCluster(cluster);
    expect(await runPreflight(addresses)).toEqual([]);
    const killed = await killLeader(cluster);
    expect(await runPreflight(addresses.toSpliced(killed, 1))).toEqual([]);
    expect(await runPreflight([addresses[killed]!])).not.toEqual([]);
  });

  test("kube-apiserver keeps its watches when the leader dies", async () => {
    const cluster = await createCluster(tlsSettings);
    const api = await startApiServer(await startCluster(cluster));
    const watch = api.watch(configMaps, (await api.create("before")).metadata.resourceVersion);
    const logStart = api.server.err.length;

    await killLeader(cluster);
    await api.waitUntilReady();
    await api.create("after");
    await watch.prints('"name":"after"');
    // Outlasts the grace period of watches that require a leader.
    await sleep(5_000);
    const lines = api.server.err.slice(logStart).split("\n");
    // gRPC warns about each attempt to reconnect to the dead node, as it does with etcd.
    const errors = lines.filter(
      (line) => /etcd|watch|cacher/i.test(line) && !/addrConn/.test(line),
    );
    console.log(`kube-apiserver logged ${errors.length} etcd errors`, errors.slice(0, 5));
    // Only a request that was in flight to the dead node may fail.
    expect(errors.filter((line) => /no leader|watch|cacher/i.test(line))).toEqual([]);
  });
});
