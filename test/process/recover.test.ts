import path from "node:path";
import { afterEach, expect, test } from "vitest";
import { command } from "../../cli/data.js";
import { Clerk } from "../../clerk/index.js";
import { membersAt, votersBecome } from "../support/clusterCalls.js";
import { eventually, patienceMs } from "../support/eventually.js";
import { ProcessCluster } from "../support/processCluster.js";
import { runInTerminal } from "../support/terminal.js";

let cluster: ProcessCluster;
afterEach(() => cluster.destroy());

test("a cluster that has lost two of three nodes goes on with new ones", async () => {
  cluster = await ProcessCluster.create(3);
  cluster.startAll();
  const clerk = new Clerk(cluster.nodes, { timeoutMs: patienceMs });
  for (const value of ["1;", "2;", "3;"]) await clerk.append("log", value);
  await clerk.close();
  await eventually("all nodes have all data", async () =>
    (await membersAt(cluster.nodes)).members.every(({ answers, behind }) => answers && !behind),
  );
  await cluster.stopAll("SIGKILL");

  const to = path.join(cluster.dir, "new");
  const left = path.join(cluster.dataDir, "node0");
  const recovered = await runInTerminal(command, ["recover", left, "--to", to, "--yes"]);
  expect(recovered).toMatchObject({ code: 0, err: "" });

  const own = ["--data-dir", to];
  cluster.start(0, own);
  const key = ["--cluster-key", path.join(to, "cluster.key")];
  const seed = cluster.nodes.slice(0, 1);
  await cluster.join(3, key, seed);
  await cluster.join(4, key, seed);
  await votersBecome({ nodes: seed }, 0, 3, 4);

  // A node of the old cluster comes back with its data.
  const old = cluster.start(1);
  await eventually("the old node is refused", async () =>
    old.output.includes("different clusters"),
  );
  const reader = new Clerk(seed, { timeoutMs: patienceMs });
  try {
    expect(await reader.getString("log")).toBe("1;2;3;");
    await reader.put("x", "1");
  } finally {
    await reader.close();
  }
  await votersBecome({ nodes: seed }, 0, 3, 4);
});

test("a node that is in no node list goes on alone", async () => {
  cluster = await ProcessCluster.create(1);
  cluster.start(0);
  await cluster.join(1);
  await votersBecome(cluster, 0, 1);
  const clerk = new Clerk(cluster.nodes, { timeoutMs: patienceMs });
  await clerk.put("x", "1");
  await clerk.close();
  const [own] = (await membersAt(cluster.nodes)).members[1]!.addresses!;
  await cluster.stopAll("SIGKILL");

  const to = path.join(cluster.dir, "new");
  const left = path.join(cluster.dir, "joined1", "node1");
  const { out } = await runInTerminal(command, ["recover", left, "--to", to, "--yes"]);
  expect(out).toContain(`\n  mprpc server --join ${own} --data-dir ${to}\n`);
  const [host, port] = own!.split(":") as [string, string];
  const nodes = [{ host, port: Number(port) }];
  await cluster.join(1, ["--data-dir", to], nodes);
  await votersBecome({ nodes }, 1);
  const reader = new Clerk(nodes, { timeoutMs: patienceMs });
  expect(await reader.getString("x")).toBe("1");
  await reader.close();
});
