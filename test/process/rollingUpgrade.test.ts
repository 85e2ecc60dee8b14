/** What docs/upgrading.md promises, with a synthetic next release. */
import { afterEach, beforeEach, expect, it } from "vitest";
import { command as call } from "../../cli/call.js";
import { Clerk } from "../../clerk/index.js";
import { knownVersion as current } from "../../kvserver/process/node.js";
import { eventually, patienceMs } from "../support/eventually.js";
import { changedProgram, leaderOf, ProcessCluster } from "../support/processCluster.js";
import { runInTerminal } from "../support/terminal.js";
import { Workload } from "./workload.js";

const next = current + 1;
const reason = new RegExp(`cluster (has version|version is|version) ${next}`);

let cluster: ProcessCluster;
let clerk: Clerk;

beforeEach(async () => {
  // So small that nodes also read the snapshots of the other release.
  cluster = await ProcessCluster.create(3, ["snapshotLogBytes=30000", "trailingEntries=50"]);
  cluster.startAll();
  clerk = new Clerk(cluster.nodes, { timeoutMs: patienceMs });
  await clerk.put("before", "1");
  await waitForVersion(current);
});

afterEach(async () => {
  await clerk.close();
  await cluster.destroy();
});

/** Restarts a node with a binary that supports the cluster versions up to `version`. */
async function install(id: number, version: number) {
  await cluster.stop(id, "SIGTERM");
  cluster.nodeFlags = changedProgram(
    `Object.defineProperty(Raft.prototype, "knownVersion", { get: () => ${version} });`,
  );
  return cluster.start(id);
}

  afterEach(async () => {
    await clerk.close();
    await cluster.close();
  });
}

async function raiseVersion() {
  const { host, port } = cluster.nodes[await leaderOf(clerk)]!;
  return runInTerminal(call, [`${host}:${port}`, "kvServerRpc.RaiseVersion"]);
}

it("upgrades under load, and allows a downgrade only until the version rises", async () => {
  const recorder = new HistoryRecorder();
  const workload = new Workload(cluster, { clients: 4, keys: 5, recorder });
  async function replace(id: number, binary: number, clusterVersion: number): Promise<void> {
    await install(id, binary);
    await waitForVersion(clusterVersion);
    const { completed } = workload;
    await eventually("more operations", async () => workload.completed > completed + 100);
  }

  it(
    "is updated node by node under load, also after the first nodes went back",
    async () => {
      // So small that nodes also read the snapshots of the other program.
      cluster = await ProcessCluster.create(3, ["snapshotLogBytes=30000", "trailingEntries=50"]);
      cluster.script = olderScript;
      cluster.startAll();
      clerk = new Clerk(cluster.nodes, { timeoutMs: patienceMs });
      await clerk.put("before", "1");
      await allAreWell(olderVersion);
      const workload = new Workload(cluster, { clients: 4, keys: 5 });

  const downgraded = await install(1, current);
  expect(await downgraded.exited).toMatchObject({ code: 65 });
  expect(downgraded.errors).toMatch(reason);
  await replace(1, next, next);

      await workload.more(100);
      await workload.finish();
      expect(await clerk.getString("before")).toBe("1");
    },
    3 * patienceMs,
  );

it("an operator raises the version while an old node is down, which is then rejected", async () => {
  for (const id of [0, 1]) {
    await install(id, next);
    await waitForVersion(current);
  }
  // A leader that stops hands over. Only an upgraded leader can raise the version.
  while ((await leaderOf(clerk)) === 2) await install(2, current);
  expect((await raiseVersion()).err).toContain("node 2 may be running");
  await cluster.stop(2, "SIGTERM");
  await eventually("the version rises", async () => (await raiseVersion()).code === 0);
  await waitForVersion(next);

  // Its own log ends before the version entry.
  await install(2, current);
  const logsWhy = (id: number): boolean => reason.test(cluster.processes.get(id)!.output);
  await eventually("both sides log why", async () => logsWhy(2) && [0, 1].some(logsWhy));

  await install(2, next);
  await waitForVersion(next);
});
