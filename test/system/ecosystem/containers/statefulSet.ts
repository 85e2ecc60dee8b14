// oxlint-disable vitest/no-standalone-expect -- The tests call these methods.
import { cpSync } from "node:fs";
import path from "node:path";
import { expect } from "vitest";
import { eventually, waitTimeoutMs } from "../../../support/eventually.js";
import { root } from "../../../support/processCluster.js";
import { Subprocess } from "../../../support/subprocess.js";
import { tempDir } from "../../../support/tempDir.js";
import { ControlPlane } from "./controlPlane.js";
import type { ContainerHost } from "./host.js";
import { findBlock } from "./images.js";
import { Kubelet } from "./kubelet.js";

/** An operator's view of a StatefulSet of three pods. Each fault checks that it has taken effect. */
export class StatefulSet {
  /** The operator's working directory, which has a copy of `examples/deploy/`. */
  readonly directory = tempDir();
  readonly pods: readonly [string, string, string];
  readonly #host: ContainerHost;
  readonly #kubelet: Kubelet;
  readonly #kubeconfig: string;
  readonly #namespace: string;
  readonly #name: string;

  private constructor(host: ContainerHost, plane: ControlPlane, namespace: string, name: string) {
    this.pods = [`${name}-0`, `${name}-1`, `${name}-2`];
    this.#host = host;
    this.#kubelet = new Kubelet(host, plane, namespace);
    this.#kubeconfig = plane.kubeconfig;
    this.#namespace = namespace;
    this.#name = name;
    cpSync(path.join(root, "examples/deploy"), `${this.directory}/deploy`, { recursive: true });
  }

  /** Starts an empty Kubernetes cluster. The caller applies the manifest. */
  static async prepare(host: ContainerHost, namespace: string, name: string): Promise<StatefulSet> {
    const set = new StatefulSet(host, await ControlPlane.start(), namespace, name);
    await set.#kubelet.start();
    return set;
  }

  /** Runs a script. `kubectl exec -i -n NAMESPACE POD -- COMMAND` needs a real kubelet, so podman serves it. */
  async shell(script: string): Promise<string> {
    const prelude = `kubectl() {
      if [ "$1 $2 $3 $4 $6" = "exec -i -n ${this.#namespace} --" ]; then
        nsenter ${this.#host.enter().join(" ")} podman exec -i "$5" "\${@:7}"
      else
        timeout ${waitTimeoutMs / 1000} kubectl "$@"
      fi
    }\n`;
    const env = { ...this.#host.env, KUBECONFIG: this.#kubeconfig };
    const args = ["--norc", "-o", "pipefail", "-ec", prelude + script];
    const shell = new Subprocess(args, { env, cwd: this.directory }, "bash");
    const { code, out, err } = await shell.result("");
    if (code !== 0) throw new Error(`exit code ${code} from:\n${script}\n${out}${err}`);
    return out;
  }

  kubectl(command: string): Promise<string> {
    return this.shell(`kubectl -n ${this.#namespace} ${command}`);
  }

  /** Asks the pods, because the StatefulSet's status lags behind a deletion. */
  async waitUntilReady(): Promise<void> {
    const query = `get pods -o 'jsonpath={.items[*].status.conditions[?(@.type=="Ready")].status}'`;
    await eventually(
      "three ready pods",
      async () => (await this.kubectl(query)) === "True True True",
    );
  }

  /** Restarts the pods at new addresses. Kubernetes waits for each one's readiness probe. */
  async roll(): Promise<void> {
    const old = [...this.#kubelet.containers.values()].slice(-3);
    const before = await this.getAddresses();
    const step = findBlock("deploying.md", "rollout restart");
    await this.shell(
      step.replaceAll("mprpc statefulset mprpc", `${this.#namespace} statefulset ${this.#name}`),
    );
    await this.kubectl(`rollout status statefulset ${this.#name}`);
    await this.waitUntilReady();
    expect(old.map(({ process }) => process.child.exitCode)).toEqual([0, 0, 0]);
    expect(new Set([...before, ...(await this.getAddresses())]).size).toBe(6);
  }

  /** Restarts two pods, each at the other's address, while the third keeps running. */
  async swapAddresses(): Promise<void> {
    const [first, second, third] = await this.getAddresses();
    this.#kubelet.nextAddresses.set(this.pods[0], second!).set(this.pods[1], first!);
    await this.kubectl(`delete pod ${this.pods[0]} ${this.pods[1]}`);
    await this.waitUntilReady();
    expect(await this.getAddresses()).toEqual([second, first, third]);
  }

  /** Kills the first pod, and replaces its volume with an empty one. */
  async loseVolume(): Promise<void> {
    const [pod] = this.pods;
    await this.#host.podman("exec", pod, "touch", "/data/old-volume");
    await this.#host.podman("kill", pod);
    await this.kubectl(`delete pvc/data-${pod} pod/${pod}`);
    await this.waitUntilReady();
    expect(await this.#host.podman("exec", pod, "ls", "/data")).not.toContain("old-volume");
  }

  getAddresses(): Promise<string[]> {
    const template = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}";
    return Promise.all(this.pods.map((pod) => this.#host.inspect(pod, template)));
  }
}
