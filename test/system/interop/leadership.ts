import { eventually } from "../../support/eventually.js";
import type { ProcessCluster } from "../../support/processCluster.js";
import { Load, ClerkWriter } from "./load.js";
import { describeNodes, getNodeIds, restoreQuorum, stoppedCppNodes } from "./mixedCluster.js";

/** Number of puts needed to ensure that the acknowledging nodes have replicated all earlier puts. */
const catchUpPuts = 20;
const maxAttempts = 10;

/**
 * Waits until a JS node is the leader and all other nodes have replicated its log up to the start of its term. C++
 * leaders are killed, because they never step down. A killed C++ node loses its data, so it is restarted only under a
 * JS leader.
 */
export async function ensureJsLeader(cluster: ProcessCluster): Promise<number> {
  let goal = { term: -1, index: 0 };
  let seen = "";
  return eventually("a JS leader whose log is replicated to all nodes", async () => {
    const leader = await cluster.leader();
    if (cluster.kinds[leader] === "cpp") {
      await killCppLeader(cluster, leader);
      return false;
    }
    for (const id of stoppedCppNodes(cluster)) cluster.start(id);
    const status = await cluster.status(leader);
    if (status?.role !== "leader") return false;
    if (status.term !== goal.term) goal = { term: status.term, index: status.lastLogIndex };
    seen = JSON.stringify([goal, status]);
    const has = status.peers.filter(({ matchIndex }) => matchIndex >= goal.index);
    return has.length === cluster.kinds.length - 1 && leader;
  }).catch((error: unknown) => {
    throw new Error(`${describeNodes(cluster)}\n${seen}`, { cause: error });
  });
}

/** Kills a C++ leader, after enough puts to ensure that another node has every acknowledged put. */
async function killCppLeader(cluster: ProcessCluster, leader: number): Promise<void> {
  const puts = new Load([new ClerkWriter("catchUp", cluster.client)]);
  await puts.more(catchUpPuts);
  await puts.stop();
  await cluster.stop(leader);
  restoreQuorum(cluster);
}

/** Pauses JS leaders until a C++ node is elected. */
export async function ensureCppLeader(cluster: ProcessCluster, load: Load): Promise<number> {
  for (let attempt = 0; attempt < maxAttempts; attempt++) {
    // First restart any C++ node that exited after a put timed out.
    if (stoppedCppNodes(cluster).length > 0) await ensureJsLeader(cluster);
    const leader = await cluster.leader();
    if (cluster.kinds[leader] === "cpp") return leader;
    cluster.pause(leader);
    await cluster.leader();
    cluster.resume(leader);
    await load.more(catchUpPuts);
  }
  throw new Error(`no C++ node was elected after ${maxAttempts} attempts`);
}

/**
 * Stops the load and verifies every acknowledged put, by reading from each JS node as leader and by dumping the store
 * of each C++ node.
 * @returns the missing puts, each with the affected node.
 */
export async function missingPuts(cluster: ProcessCluster, load: Load): Promise<string[]> {
  await load.stop();
  const { keys } = load;
  const missing: string[] = [];
  const read = new Set<number>();
  while (read.size < getNodeIds(cluster, "js").length) {
    const leader = await ensureJsLeader(cluster);
    if (!read.has(leader)) missing.push(...(await notRead(cluster, keys, leader)));
    read.add(leader);
    // Hand leadership over to another JS node.
    if (getNodeIds(cluster, "js").length > 1) await cluster.restart(leader, "SIGTERM");
  }
  await ensureJsLeader(cluster);
  for (const id of getNodeIds(cluster, "cpp")) {
    const lacks = (held: Map<string, string>): string[] =>
      keys.filter((key) => held.get(key) !== key);
    await eventually(`C++ node ${id} to catch up`, async () => {
      return lacks(await cluster.cppNode(id).pairs()).length === 0;
    }).catch(() => {});
    const held = await cluster.cppNode(id).pairs();
    missing.push(...lacks(held).map((key) => `${key} at C++ node ${id}`));
  }
  return missing;
}

async function notRead(
  cluster: ProcessCluster,
  keys: readonly string[],
  leader: number,
): Promise<string[]> {
  const values = await Promise.all(keys.map((key) => cluster.client.get(key)));
  return keys.filter((key, i) => values[i] !== key).map((key) => `${key} at JS node ${leader}`);
}
