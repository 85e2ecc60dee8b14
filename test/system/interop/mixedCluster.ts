/** Helpers for a `ProcessCluster` with C++ nodes. */

import { readFile, writeFile } from "node:fs/promises";
import { formatConfigFile } from "../../../config/mprpcConfig.js";
import { createProcesses } from "../../support/fixtures.js";
import type { Kind, ProcessCluster } from "../../support/processCluster.js";
import { CppNode, fastStartup } from "./cppProcesses.js";
import { Wiretap } from "./wiretap.js";

/** JS node settings that match the C++ startup delays of `fastStartup`. */
export const cppStartSettings = ["cppStartMs=400", "cppStartMsPerNode=50"];

/** Creates a per-test cluster in which JS nodes without data bootstrap a new cluster. No node is started. */
export async function createMixedCluster(
  kinds: readonly Kind[],
  settings: readonly string[] = cppStartSettings,
  cpp = fastStartup,
): Promise<ProcessCluster> {
  const options = { cpp, args: ["--new-cluster"] };
  const cluster = await createProcesses(kinds, ["commandCodec=boost", ...settings], options);
  cluster.onExit = (node) => {
    if (!(node instanceof CppNode && node.timedOut)) return;
    // Resume paused nodes, because this exit could otherwise cause a loss of quorum.
    for (const id of cluster.paused) cluster.resume(id);
    restoreQuorum(cluster);
  };
  return cluster;
}

/** Routes all messages between nodes through a wiretap. Call it before the nodes start. */
export async function tapAll(cluster: ProcessCluster): Promise<Wiretap> {
  const tap = await Wiretap.before(cluster.ports);
  cluster.defer(() => tap.close());
  const config = await readFile(cluster.nodesFile, "utf8");
  for (const [id, own] of cluster.nodes.entries()) {
    const tapped = formatConfigFile(tap.nodes.with(id, own));
    cluster.configFiles[id] = `${cluster.nodesFile}.${id}`;
    await writeFile(
      cluster.configFiles[id],
      config.replace(formatConfigFile(cluster.nodes), tapped),
    );
  }
  return tap;
}

export function getNodeIds({ kinds }: ProcessCluster, kind: Kind): number[] {
  return [...kinds.keys()].filter((id) => kinds[id] === kind);
}

export function stoppedCppNodes(cluster: ProcessCluster): number[] {
  return getNodeIds(cluster, "cpp").filter((id) => !cluster.cppNode(id)?.running);
}

/** Starts only the C++ nodes needed for a quorum. The others have no data and must wait for a leader. */
export function restoreQuorum(cluster: ProcessCluster): void {
  const tolerated = Math.floor((cluster.nodes.length - 1) / 2);
  for (const id of stoppedCppNodes(cluster).toReversed().slice(tolerated)) cluster.start(id);
}

/** Formats the recent output of each node for failure messages. */
export function describeNodes({ processes, kinds, unexpectedExits }: ProcessCluster): string {
  const outputs = [...processes].map(
    ([id, node]) => `${kinds[id]} node ${id}:\n${node.output.slice(-3_000)}`,
  );
  return [...unexpectedExits, ...outputs].join("\n");
}
