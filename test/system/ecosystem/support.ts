import { spawnSync } from "node:child_process";
import { onTestFailed } from "vitest";
import { createProcesses } from "../../support/fixtures.js";
import type { ProcessCluster } from "../../support/processCluster.js";
import { reportMissing } from "../../support/tools.js";

export const curlFlags = "--silent --show-error --fail-with-body --no-buffer --noproxy *".split(
  " ",
);

/**
 * Whether a program is on the PATH. Prints its version, or how to install it.
 * @param command prints the version, such as "curl --version".
 */
export function hasProgram(command: string, source: string): boolean {
  const [name = "", ...args] = command.split(" ");
  const { status, stdout } = spawnSync(name, args, { encoding: "utf8" });
  if (status === 0) console.log(`${command}: ${stdout.split("\n")[0]}`);
  else reportMissing(`${name} is not on the PATH; install ${source}`);
  return status === 0;
}

/** Creates three nodes with default settings and etcd ports, and starts none. */
export function createCluster(settings: readonly string[] = []): Promise<ProcessCluster> {
  return createProcesses(3, ["etcdPort=-1", ...settings]);
}

/** Starts a node, and prints its log if the test fails. */
export function startNode(cluster: ProcessCluster, id: number): void {
  const node = cluster.start(id);
  onTestFailed(() => console.log(node.output));
}

/** Starts all nodes, and returns the HOST:PORT of their etcd ports. */
export async function startCluster(cluster: ProcessCluster): Promise<string[]> {
  for (const id of cluster.nodes.keys()) startNode(cluster, id);
  for (const id of cluster.nodes.keys()) await cluster.logs(id, "serving etcd API");
  await cluster.leader();
  return cluster.nodes.map(({ host, port }) => `${host}:${port + 2000}`);
}

/** Kills the leader, waits for the next one, and returns the ID of the killed node. */
export async function killLeader(cluster: ProcessCluster): Promise<number> {
  const leader = await cluster.leader();
  await cluster.stop(leader);
  await cluster.leader();
  return leader;
}
