/** Runs the Containerfile, the Compose file, both StatefulSets and the guides' procedures in real containers. */

import { randomBytes } from "node:crypto";
import { writeFileSync } from "node:fs";
import path from "node:path";
import { afterAll, beforeAll, beforeEach, describe, expect, test } from "vitest";
import { BackgroundLoad } from "../../support/backgroundLoad.js";
import { closeLater } from "../../support/cleanup.js";
import { eventually } from "../../support/eventually.js";
import { shareTempDir, tempDir } from "../../support/tempDir.js";
import { reportMissing } from "../../support/tools.js";
import { Client } from "./containers/client.js";
import { ContainerHost } from "./containers/host.js";
import { appImage, buildImages, findBlock, serverImage } from "./containers/images.js";
import { podNetwork } from "./containers/kubelet.js";
import { StatefulSet } from "./containers/statefulSet.js";
import { hasProgram } from "./support.js";

const hasPodman = [
  process.getuid?.() === 0 || !reportMissing("only root can create namespaces"),
  hasProgram("podman --version", "the Debian packages podman, netavark and aardvark-dns"),
  hasProgram("ip -V", "the Debian package iproute2"),
  hasProgram("micromamba --version", "it from conda-forge"),
  ...["crun", "curl", "debootstrap", "iptables"].map((name) =>
    hasProgram(`${name} --version`, `the Debian package ${name}`),
  ),
].every(Boolean);
const hasCompose = hasProgram("docker-compose version", "docker-compose from conda-forge");
const hasKubernetes = [
  hasProgram("kube-apiserver --version", "kubernetes-server from conda-forge"),
  hasProgram("kube-controller-manager --version", "kubernetes-server from conda-forge"),
  hasProgram("kubectl version --client", "kubernetes-client from conda-forge"),
].every(Boolean);

const timeout = 900_000;
const secret = randomBytes(32).toString("hex");
const directory = shareTempDir();
let host: ContainerHost;

const findClusterId = (text: string): string => /\b[\da-f]{32}\b/.exec(text)![0];
const findStep = (text: string): string => findBlock("deploying.md", text);

/** Follows the deployment guide. */
async function deployServers() {
  const set = await StatefulSet.prepare(host, "mprpc", "mprpc");
  await set.shell(`deploy/kubernetes/makeSecret.sh\n${findStep("create namespace")}`);
  await set.waitUntilReady();
  const nodes = set.pods.map((pod) => `${pod}.mprpc.mprpc.svc.cluster.local:29016`);
  const client = new Client(host, [
    `--network=${podNetwork}`,
    `--volume=${set.directory}/certs/root:/certs:ro`,
    `--env=KV_NODES=${nodes.join()}`,
    "--env=KV_CERTS=/certs",
  ]);
  return { set, client };
}

/** Applies the manifest of the embedding guide. */
async function deployApplication() {
  const set = await StatefulSet.prepare(host, "default", "app");
  writeFileSync(path.join(set.directory, "app.yaml"), findBlock("deploying.md", "StatefulSet"));
  await set.kubectl(`create secret generic app --from-literal=cluster-secret=${secret}`);
  await set.kubectl("apply -f app.yaml");
  await set.waitUntilReady();
  const hostnames = set.pods.map((pod) => `${pod}.app-peers`);
  return { set, client: createAppClient(podNetwork, hostnames) };
}

function createAppClient(network: string, hostnames: readonly string[]): Client {
  return new Client(host, [
    `--network=${network}`,
    `--env=KV_NODES=${hostnames.map((name) => `${name}:7000`).join()}`,
    `--env=KV_SECRET=${secret}`,
  ]);
}

async function checkFaults(set: StatefulSet, client: Client): Promise<void> {
  const load = await client.startLoad();
  await set.roll();
  await load.more();
  await set.swapAddresses();
  await load.more();
  await set.loseVolume();
  await load.check();
}

/** Makes a request from the first pod's network namespace. Returns the status line, the headers and the body. */
const curl = (set: StatefulSet, args: string): Promise<string> =>
  host.runBeside(set.pods[0], `curl --silent --show-error --include ${args}`, set.directory);

/** Serves Docker's API, and returns a shell in a directory that has the guide's Compose file. */
async function prepareCompose(containers: readonly string[]) {
  const cwd = tempDir();
  const socket = `unix://${cwd}/podman.sock`;
  writeFileSync(path.join(cwd, "compose.yaml"), findBlock("deploying.md", "services:"));
  host.start("podman", "system", "service", "--time=0", socket);
  await eventually("podman's API", () => host.podman("--url", socket, "ps").catch(() => false));
  // Without systemd, podman runs health checks only on request.
  const checks = new BackgroundLoad(
    () => Promise.allSettled(containers.map((name) => host.podman("healthcheck", "run", name))),
    2_000,
  );
  closeLater(() => checks.stop());
  const prelude = `export DOCKER_HOST=${socket} COMPOSE_PROJECT_NAME=guide KV_SECRET=${secret}
    docker() { "docker-$@"; }\n`;
  return (script: string) => host.run(["sh", "-ec", prelude + script], { cwd });
}

describe.skipIf(!hasPodman)("in containers", { timeout }, () => {
  beforeAll(async () => {
    host = await ContainerHost.create(directory);
    await buildImages(host, directory);
  }, timeout);
  beforeEach(() => closeLater(() => host.removeContainers()));
  afterAll(() => host.close());

  test("a second container can use a volume only after the first is killed", async () => {
    const config = path.join(tempDir(), "nodes.conf");
    writeFileSync(config, "node0ip=127.0.0.1\nnode0port=29016\n");
    const flags = ["--network=none", "--volume=shared:/data", `--volume=${config}:/nodes.conf:ro`];
    const server = [serverImage, "-f", "/nodes.conf", "-i", "0"];
    const start = (name: string) =>
      host.start("podman", "run", "--rm", `--name=${name}`, ...flags, ...server);
    const kv = (name: string, ...args: string[]) =>
      host.podman("exec", name, "mprpc-raft", "kv", ...args, "-f", "/nodes.conf");

    const first = start("first");
    await first.prints("is serving");
    await kv("first", "append", "x", "before;");
    const { code, out, err } = await start("second").result();
    expect(out + err).toContain("in use");
    expect(code).toBe(77);
    await kv("first", "append", "x", "after;");

    await host.podman("kill", "first");
    expect(await first.exitCode).toBe(137);
    await start("second").prints("is serving");
    expect(await kv("second", "get", "x")).toBe("before;after;");
  });

  test.skipIf(!hasCompose)("Compose starts a cluster, and deploys a new image", async () => {
    const services = ["app-1", "app-2", "app-3"];
    const containers = services.map((service) => `guide-${service}-1`);
    const shell = await prepareCompose(containers);
    await shell("docker compose up -d --wait");
    const load = await createAppClient("guide_default", services).startLoad();

    await shell(
      `printf 'FROM ${appImage}\\nLABEL release=next' | podman build -t ${appImage} -f - .`,
    );
    await shell(findBlock("deploying.md", "docker compose up"));
    const template = "{{.Config.Labels.release}} {{.State.Health.Status}}";
    for (const name of containers) expect(await host.inspect(name, template)).toBe("next healthy");
    await load.check();
  });

  describe.skipIf(!hasKubernetes)("on Kubernetes", () => {
    test("servers survive a rollout, swapped addresses and a lost volume", async () => {
      const { set, client } = await deployServers();
      const stat = "id -u; stat -c '%u:%g %a' /etc/mprpc/tls.key";
      expect(await host.podman("exec", "mprpc-0", "sh", "-c", stat)).toBe("1000\n0:1000 440");
      const forwarded = "--insecure https://127.0.0.1:30016/metrics";
      expect(await curl(set, forwarded)).toMatch(/^\S+ 200 .*# TYPE/s);
      const [, address] = await set.getAddresses();
      const metrics = `--insecure https://${address}:30016/metrics`;
      const certificate = "--cert certs/root/tls.crt --key certs/root/tls.key";
      expect(await curl(set, metrics)).toMatch(/^\S+ 401 .*client certificate/s);
      expect(await curl(set, `${certificate} ${metrics}`)).toMatch(/^\S+ 200 .*# TYPE/s);
      await checkFaults(set, client);
    });

    test("embedded nodes survive a rollout, swapped addresses and a lost volume", async () => {
      const { set, client } = await deployApplication();
      expect(await curl(set, "http://127.0.0.1:7001/metrics")).toMatch(/^\S+ 200 .*# TYPE/s);
      const [, address] = await set.getAddresses();
      await expect(curl(set, `http://${address}:7001/metrics`)).rejects.toThrow(
        "Failed to connect",
      );
      await checkFaults(set, client);
    });

    test("the guide's procedure restores a backup", async () => {
      const { set, client } = await deployServers();
      const pinCluster = (id: string) =>
        set.shell(`sed -i /^clusterId=/d config/nodes.conf
          echo clusterId=${id} >>config/nodes.conf\n${findStep("kubectl replace")}`);
      const oldId = findClusterId(await client.mprpc("status"));
      await pinCluster(oldId);
      await client.mprpc("kv put x saved");
      // The forwarded pod may be the leader or a follower. The pods' names don't resolve here.
      const backup = `rm -f store.backup; ${findStep("mprpc-raft backup")}`;
      for (const pod of set.pods) await host.runBeside(pod, backup, set.directory);
      await client.mprpc("kv put x overwritten");

      await set.shell(findStep("--replicas=0"));
      const newId = findClusterId(await set.shell(findStep("restore.yaml")));
      expect(newId).not.toBe(oldId);
      await pinCluster(newId);
      await set.shell(findStep("--replicas=3"));
      await client.waitForVoters();
      expect(await client.mprpc("status")).toContain(newId);
      expect(await client.mprpc("kv get x")).toBe("saved");
      await (await client.startLoad()).check();
    });

    test("the guide's procedure replaces expired certificates", async () => {
      const { set, client } = await deployServers();
      await client.mprpc("kv put x kept");
      const clock = "const { now } = Date; Date.now = () => now() - 366 * 86_400_000;";
      writeFileSync(path.join(set.directory, "lastYear.cjs"), clock);
      await set.shell("NODE_OPTIONS='--require ./lastYear.cjs' deploy/kubernetes/makeSecret.sh");
      await expect(client.mprpc("kv get x")).rejects.toThrow("client certificate has expired");
      await set.shell(`${findStep("kubectl replace")} kubectl delete pod -n mprpc --all`);
      for (const pod of set.pods)
        await eventually(`${pod} to report expired certificates`, async () =>
          (await host.podman("logs", pod).catch(() => "")).includes("certificate has expired"),
        );
      expect(await curl(set, "--insecure https://127.0.0.1:30016/readyz")).toMatch(/^\S+ 503 /);

      await set.shell(`deploy/kubernetes/makeSecret.sh\n${findStep("kubectl replace")}`);
      await set.shell(findStep("delete pod -n mprpc -l"));
      await set.waitUntilReady();
      expect(await client.mprpc("kv get x")).toBe("kept");
      await (await client.startLoad()).check();
    });
  });
});
