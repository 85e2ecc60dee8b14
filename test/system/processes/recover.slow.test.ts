import path from "node:path";
import { expect, test } from "vitest";
import { command } from "../../../cli/data.js";
import { membersAt, waitForVoters } from "../../support/clusterCalls.js";
import { eventually } from "../../support/eventually.js";
import { startProcesses } from "../../support/fixtures.js";
import { runInTerminal } from "../../support/terminal.js";

test("a cluster that lost two of three nodes can be recovered with new nodes", async () => {
  const cluster = await startProcesses(3);
  const clerk = cluster.client;
  for (const value of ["1;", "2;", "3;"]) await clerk.append("log", value);
  const { token } = await clerk.lock("job");
  await clerk.close();
  await eventually("all nodes to catch up", async () =>
    (await membersAt(cluster.nodes)).members.every(({ reachable, behind }) => reachable && !behind),
  );
  await cluster.stopAll("SIGKILL");

  const to = path.join(cluster.dir, "new");
  const left = cluster.nodeDir(0);
  const recovered = await runInTerminal(command, ["recover", left, "--to", to, "--yes"]);
  expect(recovered).toMatchObject({ code: 0, err: "" });

  cluster.start(0, ["--data-dir", to]);
  const seed = cluster.nodes.slice(0, 1);
  await cluster.join(3, [], seed);
  await cluster.join(4, [], seed);
  await waitForVoters({ nodes: seed }, 0, 3, 4);

  // A node of the old cluster comes back with its data.
  cluster.start(1);
  await cluster.logs(1, "different clusters");
  const reader = cluster.clerk({}, seed);
  expect(await reader.get("log")).toBe("1;2;3;");
  expect((await reader.lock("other job")).token).toBeGreaterThan(token);
  await waitForVoters({ nodes: seed }, 0, 3, 4);
});

test("a node that is not in any config file can be recovered as a single-node cluster", async () => {
  const cluster = await startProcesses(1);
  await cluster.join(1);
  await waitForVoters(cluster, 0, 1);
  const clerk = cluster.client;
  await clerk.put("x", "1");
  await clerk.close();
  const [own] = (await membersAt(cluster.nodes)).members[1]!.addresses;
  await cluster.stopAll("SIGKILL");

  const to = path.join(cluster.dir, "new");
  const left = path.join(cluster.dir, "joined1", "node1");
  const { out } = await runInTerminal(command, ["recover", left, "--to", to, "--yes"]);
  expect(out).toContain(` npx mprpc-raft server --join ${own} --data-dir ${to}\n`);
  const [host, port] = own!.split(":") as [string, string];
  const nodes = [{ host, port: Number(port) }];
  await cluster.join(1, ["--data-dir", to], nodes);
  await waitForVoters({ nodes }, 1);
  const reader = cluster.clerk({}, nodes);
  expect(await reader.get("x")).toBe("1");
});
