import { beforeEach, expect, test } from "vitest";
import type { Clerk } from "../../../clerk/index.js";
import { command } from "../../../cli/member.js";
import { fetchClusterState } from "../../../cli/member/forecast.js";
import { getQuorum } from "../../../cluster/admin/diagnosis/reachability.js";
import { waitForVoters } from "../../support/clusterCalls.js";
import { eventually } from "../../support/eventually.js";
import { startProcesses } from "../../support/fixtures.js";
import { freePorts } from "../../support/freePorts.js";
import type { ProcessCluster } from "../../support/processCluster.js";
import { outputOf, runInTerminal } from "../../support/terminal.js";

/** Tests `mprpc-raft member` while real nodes join and leave. */

let cluster: ProcessCluster;
let clerk: Clerk;

beforeEach(async () => {
  cluster = await startProcesses(3);
  clerk = cluster.client;
  await clerk.put("x", "1");
  await waitUntilConnected(3);
});

/** Until then, a change may reduce the fault tolerance, and the command asks for confirmation. */
async function waitUntilConnected(count: number): Promise<void> {
  await eventually(`${count} members to reach each other`, async () => {
    const { list, reachability } = await fetchClusterState(clerk, {});
    const ids = list.members.filter(({ reachable }) => reachable === true).map(({ id }) => id);
    const { min } = reachability.getFaultTolerance(ids);
    return list.index > 0 && ids.length === count && min === count - getQuorum(count);
  });
}

/** Runs `mprpc-raft member`, asserts success and returns its output. */
function member(...args: readonly string[]): Promise<string> {
  const KV_NODES = cluster.nodes.map(({ host, port }) => `${host}:${port}`).join(",");
  return outputOf(runInTerminal(command, args, { env: { KV_NODES } }));
}

test("a node joins as the member that was added for it", async () => {
  const address = `127.0.0.1:${(await freePorts(1))[0]}`;
  const out = await member("replace", "2", address);
  expect(out).toContain("The cluster tolerates 1 failure now, and 1 afterwards.\nNode 3 was added");
  expect(out).toContain(`--listen ${address} --data-dir DIR\n`);
  await cluster.join(3, ["--listen", address]);
  await waitForVoters(cluster, 0, 1, 3);
  expect(await member("list")).toContain(
    "3 of 3 voters are reachable: the cluster tolerates 1 failure.\n",
  );
});

test("promoting a learner waits until it is a voter", async () => {
  await cluster.join(3, ["--learner"]);
  await waitUntilConnected(4);
  expect(await member("promote", "3")).toBe(
    "The cluster tolerates 1 failure now, and 1 afterwards.\n" +
      "4 of 4 voters are reachable: the cluster tolerates 1 failure.\n",
  );
  expect(await member("remove", "0", "--yes")).toContain("3 of 3 voters are reachable");
});
