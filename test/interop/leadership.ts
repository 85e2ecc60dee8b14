import { eventually } from "../support/eventually.js";
import { Load, ClerkWriter } from "./load.js";
import type { ProcessCluster } from "../support/processCluster.js";
import { describeNodes, idsOf, restoreQuorum, stoppedCppNodes } from "./mixedCluster.js";

/** After so many puts, the nodes that acknowledged them have all earlier puts, too. */
const catchUpPuts = 20;
const maxAttempts = 10;

/**
 * Waits until a JS node leads and all other nodes have its log up to the start of its leadership.
 * C++ nodes that lead are killed, because nothing else would end their leadership. A killed C++
 * node has lost its data, so it is started again only under a JS leader.
 */
export async function jsNodeLeads(cluster: ProcessCluster): Promise<number> {
  let goal = { term: -1, index: 0 };
  let seen = "";
  return eventually("a JS node to lead, and all nodes to have its log", async () => {
    const leader = await cluster.leader();
    if (cluster.kinds[leader] === "cpp") {
      await endLeader(cluster, leader);
      return false;
    }
    for (const id of stoppedCppNodes(cluster)) cluster.start(id);
    const status = await cluster.status(leader);
    if (status?.Role !== "leader") return false;
    if (status.Term !== goal.term) goal = { term: status.Term, index: status.LastLogIndex };
    seen = JSON.stringify([goal, status]);
    const has = status.Peers.filter(({ MatchIndex }) => MatchIndex >= goal.index);
    return has.length === cluster.kinds.length - 1 && leader;
  }).catch((error: unknown) => {
    throw new Error(`${describeNodes(cluster)}\n${seen}`, { cause: error });
  });
}

/** Kills a C++ leader, after puts that make sure that another node has all acknowledged puts. */
async function endLeader(cluster: ProcessCluster, leader: number): Promise<void> {
  const puts = new Load([new ClerkWriter("catchUp", cluster.client)]);
  await puts.more(catchUpPuts);
  await puts.stop();
  await cluster.stop(leader);
  restoreQuorum(cluster);
}

/** Pauses JS leaders until a C++ node leads. */
export async function cppNodeLeads(cluster: ProcessCluster, load: Load): Promise<number> {
  for (let attempt = 0; attempt < maxAttempts; attempt++) {
    // A C++ node that ended because of a late put can't lead.
    if (stoppedCppNodes(cluster).length > 0) await jsNodeLeads(cluster);
    const leader = await cluster.leader();
    if (cluster.kinds[leader] === "cpp") return leader;
    cluster.pause(leader);
    await cluster.leader();
    cluster.resume(leader);
    await load.more(catchUpPuts);
  }
  throw new Error(`no C++ node led after ${maxAttempts} attempts`);
}

/**
 * Stops the load, and looks for every acknowledged put: by reads from each JS node while it leads,
 * and in the store of each C++ node.
 * @returns the missing puts, and the nodes that miss them.
 */
export async function missingPuts(cluster: ProcessCluster, load: Load): Promise<string[]> {
  await load.stop();
  const { keys } = load;
  const missing: string[] = [];
  const read = new Set<number>();
  while (read.size < idsOf(cluster, "js").length) {
    const leader = await jsNodeLeads(cluster);
    if (!read.has(leader)) missing.push(...(await notRead(cluster, keys, leader)));
    read.add(leader);
    // So that another JS node takes over.
    if (idsOf(cluster, "js").length > 1) await cluster.restart(leader, "SIGTERM");
  }
  await jsNodeLeads(cluster);
  for (const id of idsOf(cluster, "cpp")) {
    const lacks = (held: Map<string, string>): string[] =>
      keys.filter((key) => held.get(key) !== key);
    await eventually(`C++ node ${id} has all`, async () => {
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
  const values = await Promise.all(keys.map((key) => cluster.client.getString(key)));
  return keys.filter((key, i) => values[i] !== key).map((key) => `${key} at JS node ${leader}`);
}
