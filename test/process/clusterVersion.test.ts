import { afterEach, beforeEach, expect, it } from "vitest";
import { command as call } from "../../cli/call.js";
import { Clerk } from "../../clerk/index.js";
import { eventually, patienceMs } from "../support/eventually.js";
import { changedProgram, leaderOf, ProcessCluster } from "../support/processCluster.js";
import { runInTerminal } from "../support/terminal.js";

/** How operators update a cluster: docs/guides/cluster.md. */

const oldProgram = programThatKnows(1);
const newProgram = programThatKnows(2);

let cluster: ProcessCluster;
let clerk: Clerk;

beforeEach(async () => {
  cluster = await ProcessCluster.create(3);
  clerk = new Clerk(cluster.nodesFile, { timeoutMs: patienceMs });
  start(0, newProgram);
  start(1, newProgram);
  start(2, oldProgram);
  await clerk.put("x", "1");
  while ((await leaderOf(clerk)) === 2) {
    // A leader that stops hands over. Only a leader with the new program can raise the version.
    await cluster.stop(2, "SIGTERM");
    start(2, oldProgram);
  }
});

afterEach(async () => {
  await clerk.close();
  await cluster.destroy();
});

/** Node.js flags that make a node behave like a program that knows only the versions up to `version`. */
function programThatKnows(version: number): readonly string[] {
  return changedProgram(
    `Object.defineProperty(Raft.prototype, "knownVersion", { get: () => ${version} });`,
  );
}

function start(id: number, program: readonly string[]) {
  cluster.nodeFlags = program;
  return cluster.start(id);
}

/** Waits until all nodes that run have the version. */
async function allHave(version: number): Promise<void> {
  await eventually(`version ${version} everywhere`, async () => {
    const nodes = await clerk.status({ timeoutMs: 500 });
    const running = nodes.filter(({ status }) => status !== null);
    return (
      running.length === cluster.processes.size &&
      running.every(({ status }) => status!.ClusterVersion === version)
    );
  });
}

async function raiseVersion() {
  const { host, port } = cluster.nodes[await leaderOf(clerk)]!;
  return runInTerminal(call, [`${host}:${port}`, "kvServerRpc.RaiseVersion"]);
}

it("the version rises with the last update, and an older program can't come back", async () => {
  await allHave(1);
  await cluster.stop(2, "SIGTERM");
  start(2, newProgram);
  await allHave(2);

  await cluster.stop(1, "SIGTERM");
  const older = start(1, oldProgram);
  expect(await older.exited).toMatchObject({ code: 65 });
  expect(older.errors).toContain(
    "the cluster has version 2, this program knows 1: install a newer version of this program",
  );
  cluster.processes.delete(1);

  start(1, newProgram);
  await allHave(2);
  expect(await clerk.getString("x")).toBe("1");
});

it("an operator raises the version while the old program is down, and it is refused later", async () => {
  await allHave(1);
  const refused = await raiseVersion();
  expect(refused.err).toContain("node 2 may be running, and does not know version 2");
  await cluster.stop(2, "SIGTERM");
  await eventually("the version rises", async () => (await raiseVersion()).code === 0);
  await allHave(2);

  // Its own log ends before the raising.
  const older = start(2, oldProgram);
  const text = "the cluster version is 2, but the client supports only up to 1: upgrade";
  await eventually("the old node hears why", async () => older.output.includes(text));
  const others = [0, 1].map((id) => cluster.processes.get(id)!);
  await eventually("the others log it", async () =>
    others.some(({ output }) => output.includes(`rejected a node's handshake: ${text}`)),
  );

  await cluster.stop(2, "SIGTERM");
  start(2, newProgram);
  await allHave(2);
});
