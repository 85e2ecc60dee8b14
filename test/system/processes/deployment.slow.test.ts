/** Runs the files in examples/deploy/ where possible on this machine, and validates the rest. */

import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { chmod, mkdir, readdir, readFile, rm, symlink, writeFile } from "node:fs/promises";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { pathToFileURL } from "node:url";
import { beforeEach, expect, test } from "vitest";
import { parseAllDocuments } from "yaml";
import type { ClusterMembers } from "../../../clerk/index.js";
import { closeLater } from "../../support/cleanup.js";
import { eventually } from "../../support/eventually.js";
import { createProcesses } from "../../support/fixtures.js";
import { freePorts } from "../../support/freePorts.js";
import { mprpcScript, root } from "../../support/processCluster.js";
import { execute } from "../../support/subprocess.js";
import { tempDir } from "../../support/tempDir.js";
import { hasTool } from "../../support/tools.js";

const deploy = path.join(root, "examples/deploy");
const clusterPort = "29016";

interface Manifest {
  readonly kind: string;
  readonly apiVersion: string;
}

interface StatefulSet extends Manifest {
  readonly spec: {
    readonly template: {
      readonly spec: {
        readonly containers: readonly {
          readonly command: readonly string[];
          readonly volumeMounts: readonly {
            readonly name: string;
            readonly mountPath: string;
            readonly subPathExpr?: string;
          }[];
          readonly env: readonly {
            readonly name: string;
            readonly valueFrom: { readonly fieldRef: { readonly fieldPath: string } };
          }[];
        }[];
      };
    };
  };
}

async function manifests(): Promise<Manifest[]> {
  const text = await readFile(path.join(deploy, "kubernetes/mprpc.yaml"), "utf8");
  return parseAllDocuments(text).map((document) => document.toJS() as Manifest);
}

let dir: string;

beforeEach(() => void (dir = tempDir()));

test("a node that is still starting shuts down gracefully, even as PID 1 of a container", async () => {
  const cluster = await createProcesses(1);
  const node = await cluster.join(1);
  await eventually("the node tries to join", async () =>
    node.output.includes("join the cluster yet; retrying"),
  );
  node.child.kill("SIGTERM");
  // PID 1 has no default signal handlers, so the node must exit explicitly.
  expect(await node.exited).toEqual({ code: 0, signal: null });
});

test("a node whose output is redirected outlives its terminal", async () => {
  const cluster = await createProcesses(1);
  const node = cluster.start(0);
  await cluster.client.put("k", "1");
  node.child.kill("SIGHUP");
  for (const value of "234") await cluster.client.put("k", value);
  expect(node.output).not.toContain("is stopping");
});

test("a node of a config file can listen on another address than it advertises", async () => {
  const cluster = await createProcesses(1);
  const [port = 0] = await freePorts(1);
  cluster.start(0, ["--listen", `127.0.0.1:${port}`]);
  await cluster.logs(0, "is serving");
  const { members } = await cluster.clerk({}, [{ host: "127.0.0.1", port }]).members.list();
  expect(members[0]!.addresses).toEqual([`127.0.0.1:${cluster.ports[0]}`]);
});

test("the manifests type-check against the Kubernetes API", async () => {
  // Unlike the Kubernetes JSON schema, the compiler also reports unknown fields.
  const guide = await readFile(path.join(root, "docs/guides/deploying.md"), "utf8");
  const embedded = parseAllDocuments(/^```yaml\n(.*?)^```$/ms.exec(guide)![1]!);
  const all = [...(await manifests()), ...embedded.map((document) => document.toJS() as Manifest)];
  const lines = all.map(
    (manifest, i) =>
      `import type { I${manifest.kind} as T${i} } from "kubernetes-models/${manifest.apiVersion}/${manifest.kind}";\n` +
      `export const m${i}: T${i} = ${JSON.stringify(manifest)};`,
  );
  expect(lines).toHaveLength(6);
  const directory = path.join(root, "node_modules/.cache", path.basename(dir));
  const file = path.join(directory, "manifests.ts");
  await mkdir(directory, { recursive: true });
  closeLater(() => rm(directory, { recursive: true }));
  await writeFile(file, lines.join("\n"));
  const options =
    "--ignoreConfig --noEmit --strict --skipLibCheck --module nodenext --target es2023";
  const tsc = path.join(root, "node_modules/.bin/tsc");
  const { stdout } = await execute(tsc, [...options.split(" "), file]).catch(
    (error: unknown) => error as { readonly stdout: string },
  );
  expect(stdout).toBe("");
});

test.runIf(hasTool("systemd-analyze"))("systemd accepts the unit", async () => {
  const unit = path.join(deploy, "mprpc.service");
  const { stdout, stderr } = await execute("systemd-analyze", ["verify", "--man=no", unit]);
  // Ignore problems in unrelated units on this machine.
  const about = `${stdout}${stderr}`.split("\n").filter((line) => line.includes("mprpc"));
  expect(about).toEqual([]);
});

/** Emulates pods by running the StatefulSet's command in local processes, each on its own loopback address. */
class Pods {
  readonly #pods = new Map<string, { child: ChildProcess; output: string }>();
  readonly #port: number;
  readonly #env: NodeJS.ProcessEnv;
  readonly #set: StatefulSet;

  private constructor(port: number, set: StatefulSet) {
    this.#port = port;
    this.#set = set;
    const names = pathToFileURL(path.join(root, "test/system/processes/podNames.mjs"));
    this.#env = {
      ...process.env,
      PATH: `${path.join(dir, "bin")}:${process.env["PATH"]}`,
      NODE_OPTIONS: `--import ${names.href}`,
      POD_ADDRESSES: path.join(dir, "addresses.json"),
    };
  }

  static async create(): Promise<Pods> {
    const all = await manifests();
    const set = all.find(({ kind }) => kind === "StatefulSet") as StatefulSet;
    const pods = new Pods((await freePorts(1))[0]!, set);
    await mkdir(path.join(dir, "bin"));
    await symlink(mprpcScript, path.join(dir, "bin/mprpc-raft"));
    await pods.move(0);
    await execute(path.join(deploy, "kubernetes/makeSecret.sh"), ["4"], {
      cwd: dir,
      env: pods.#env,
    });
    const nodes = path.join(dir, "config/nodes.conf");
    await writeFile(
      nodes,
      (await readFile(nodes, "utf8")).replaceAll(clusterPort, `${pods.#port}`),
    );
    // Mirror the way Kubernetes mounts secrets.
    for (const file of await readdir(path.join(dir, "secret")))
      await chmod(path.join(dir, "secret", file), 0o440);
    return pods;
  }

  /** Gives all pods new addresses. */
  async move(network: number): Promise<void> {
    const entries = [0, 1, 2, 3].map((id) => [`mprpc-${id}`, `127.0.${network}.${id + 11}`]);
    await writeFile(this.#env["POD_ADDRESSES"]!, JSON.stringify(Object.fromEntries(entries)));
  }

  async start(id: number): Promise<void> {
    const name = `mprpc-${id}`;
    const addresses = JSON.parse(await readFile(this.#env["POD_ADDRESSES"]!, "utf8")) as Record<
      string,
      string
    >;
    const fields: Record<string, string> = {
      "metadata.name": name,
      "status.podIP": addresses[name]!,
    };
    const { command, env, volumeMounts } = this.#set.spec.template.spec.containers[0]!;
    const mounts = path.join(dir, `${name}.mounts`);
    await rm(mounts, { recursive: true, force: true });
    await mkdir(mounts);
    for (const { name: volume, mountPath, subPathExpr = "" } of volumeMounts) {
      const source = path.join(dir, volume, subPathExpr.replace("$(POD_NAME)", name));
      if (volume !== "data") await symlink(source, mountPath.replace("/etc/mprpc", mounts));
    }
    const own = env.map((each) => [each.name, fields[each.valueFrom.fieldRef.fieldPath]]);
    const [program, ...args] = command.map((text) =>
      text
        // These pods share one network namespace.
        .replaceAll("0.0.0.0", addresses[name]!)
        .replaceAll("/data", path.join(dir, name))
        .replaceAll("/etc/mprpc", mounts)
        .replaceAll(clusterPort, `${this.#port}`),
    );
    const child = spawn(program!, args, {
      env: { ...this.#env, ...Object.fromEntries(own) },
      stdio: ["ignore", "pipe", "pipe"],
    });
    const pod = { child, output: "" };
    for (const stream of [child.stdout, child.stderr])
      stream.on("data", (chunk: Buffer) => (pod.output += chunk.toString()));
    this.#pods.set(name, pod);
  }

  async stop(): Promise<void> {
    for (const { child } of this.#pods.values()) {
      const ended = child.exitCode === null ? once(child, "close") : undefined;
      child.kill("SIGTERM");
      await ended;
    }
    this.#pods.clear();
  }

  async mprpc(...args: string[]): Promise<string> {
    return (await execute("node", [mprpcScript, ...args], { cwd: dir, env: this.#env })).stdout;
  }

  /** Retries a command until it succeeds and its output satisfies `isDone`. */
  async until(isDone: (output: string) => boolean, ...args: string[]): Promise<string> {
    let last = "";
    const more = ["-f", "config/nodes.conf", "--certs", "certs/root"];
    return eventually(args.join(" "), async () => {
      try {
        last = await this.mprpc(...args, ...more);
        if (isDone(last)) return last;
      } catch (error) {
        last = String(error);
      }
      // Each attempt spawns a process; back off so as not to starve the nodes of CPU.
      await sleep(500);
      return false;
    }).catch((error: unknown) => {
      const logs = [...this.#pods].map(([name, { output }]) => `${name}: ${output.slice(-2_000)}`);
      throw new Error([last, ...logs].join("\n"), { cause: error });
    });
  }

  /** Resolves when `count` voters are reachable and caught up. */
  async voters(count: number): Promise<void> {
    const isDone = (output: string): boolean => {
      const { members } = JSON.parse(output) as Awaited<ReturnType<ClusterMembers["list"]>>;
      const ready = members.filter(
        ({ role, reachable, behind }) => role === "voter" && reachable && behind === 0,
      );
      return ready.length === count;
    };
    await this.until(isDone, "member", "list", "--json");
  }
}

test("pods form a cluster, grow it, and find each other at new addresses", async ({ skip }) => {
  if (process.platform !== "linux") skip("only Linux has multiple loopback addresses");
  const pods = await Pods.create();
  closeLater(() => pods.stop());
  for (const id of [0, 1, 2]) await pods.start(id);
  await pods.until(() => true, "kv", "put", "x", "kept");
  await pods.start(3);
  await pods.voters(4);
  await pods.stop();
  await pods.move(1);
  // This pod has lost its volume.
  await rm(path.join(dir, "mprpc-0"), { recursive: true });
  for (const id of [0, 1, 2, 3]) await pods.start(id);
  await pods.voters(4);
  expect(await pods.until(() => true, "kv", "get", "x")).toBe("kept");
}, 200_000);
