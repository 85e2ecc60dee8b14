/** Helpers for a `ProcessCluster` with C++ nodes. */
import { readFile, writeFile } from "node:fs/promises";
import { formatConfigFile } from "../../config/index.js";
import type { Kind, ProcessCluster } from "../support/processCluster.js";
import { CppNode, readySoon } from "./cppProcesses.js";
import { Wiretap } from "./wiretap.js";
import { createProcesses } from "../support/fixtures.js";

/** Tells JS nodes how long C++ nodes take to start with `readySoon`. */
export const cppStartSettings = ["cppStartMs=400", "cppStartMsPerNode=50"];

/** A cluster for one test, in which a JS node without data assumes a new cluster. Starts no node. */
export async function createMixedCluster(
  kinds: readonly Kind[],
  settings: readonly string[] = cppStartSettings,
  cpp = readySoon,
): Promise<ProcessCluster> {
  const options = { cpp, args: ["--new-cluster"] };
  const cluster = await createProcesses(kinds, ["commandCodec=boost", ...settings], options);
  cluster.onExit = (node) => {
    if (!(node instanceof CppNode && node.timedOut)) return;
    // Together with paused nodes, this exit could cost the quorum.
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

export function idsOf({ kinds }: ProcessCluster, kind: Kind): number[] {
  return [...kinds.keys()].filter((id) => kinds[id] === kind);
}

export function stoppedCppNodes(cluster: ProcessCluster): number[] {
  return idsOf(cluster, "cpp").filter((id) => !cluster.cppNode(id)?.running);
}

/** Starts only as many C++ nodes as a quorum needs: the others have no data, and wait for a leader. */
export function restoreQuorum(cluster: ProcessCluster): void {
  const tolerated = Math.floor((cluster.nodes.length - 1) / 2);
  for (const id of stoppedCppNodes(cluster).toReversed().slice(tolerated)) cluster.start(id);
}

/** The latest output of each node, to explain a failure. */
export function describeNodes({ processes, kinds, unexpectedExits }: ProcessCluster): string {
  const outputs = [...processes].map(
    ([id, node]) => `${kinds[id]} node ${id}:\n${node.output.slice(-3_000)}`,
  );
  return [...unexpectedExits, ...outputs].join("\n");
}
