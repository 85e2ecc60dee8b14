/** Nodes of different clusters never affect each other, and a node without data joins the right one. */

import { cp, rename, rm, writeFile } from "node:fs/promises";
import path from "node:path";
import { expect, test } from "vitest";
import { command as doctor } from "../../../cli/doctor.js";
import type { Verdict } from "../../../cluster/admin/diagnosis/diagnosis.js";
import { readMemberState } from "../../../cluster/identity/quarantine.js";
import { formatConfigFile } from "../../../config/mprpcConfig.js";
import { parseAddress } from "../../../lib/address.js";
import { membersAt, waitForVoters } from "../../support/clusterCalls.js";
import { eventually } from "../../support/eventually.js";
import { createProcesses, startProcesses } from "../../support/fixtures.js";
import { freePorts } from "../../support/freePorts.js";
import type { Address, ProcessCluster } from "../../support/processCluster.js";
import { runInTerminal } from "../../support/terminal.js";

async function getClusterId(cluster: ProcessCluster, id: number): Promise<string | undefined> {
  return (await readMemberState(cluster.nodeDir(id)))?.members?.clusterId;
}

function format({ host, port }: Address): string {
  return `${host}:${port}`;
}

/** Grows a single node to three, and returns the addresses of the two that joined. */
async function grow(cluster: ProcessCluster): Promise<Address[]> {
  await cluster.client.put("x", "old");
  for (const id of [1, 2]) {
    await cluster.join(id);
    await waitForVoters(cluster, ...[0, 1, 2].slice(0, id + 1));
  }
  const { members } = await membersAt(cluster.nodes);
  const ports = members.slice(1).map(({ addresses }) => Number(addresses[0]!.split(":")[1]));
  return ports.map((port) => ({ host: "127.0.0.1", port }));
}

test("a first node that lost its disk does not mix its new cluster with the old one", async () => {
  const cluster = await startProcesses(1);
  const intact = await grow(cluster);
  await cluster.stopAll();
  await cluster.wipe(0);
  cluster.start(0);
  await cluster.join(3);
  const stray = cluster.clerk();
  for (let i = 0; i < 20; i++) await stray.put("x", "stray");

  for (const id of [1, 2]) await cluster.join(id);
  for (const id of [0, 1]) {
    await cluster.logs(id, "the nodes belong to different clusters");
    await cluster.logs(id, "docs troubleshooting clusters-differ");
    expect(cluster.processes.get(id)!.output).not.toContain("delete");
  }
  const clerk = cluster.clerk({}, intact);
  await clerk.append("x", " and intact");
  expect(await clerk.get("x")).toBe("old and intact");
  expect(await stray.get("x")).toBe("stray");
  expect(cluster.unexpectedExits).toEqual([]);

  // The remedy in the guide.
  await Promise.all([stray.close(), cluster.stop(3), cluster.wipe(0)]);
  cluster.start(0, ["--join", format(intact[0]!)]);
  await cluster.logs(0, "this node can now vote");
  await cluster.stop(2);
  await clerk.put("x", "repaired");
});

test("with clusterId, a first node that lost its disk waits for its cluster", async () => {
  const cluster = await startProcesses(1);
  await grow(cluster);
  const clusterId = await getClusterId(cluster, 0);
  await cluster.stopAll();
  await cluster.wipe(0);
  cluster.start(0, ["--set", `clusterId=${clusterId}`]);
  await cluster.logs(0, "waiting for a member of an existing cluster");
  for (const id of [1, 2]) await cluster.join(id);
  await cluster.logs(0, "this node can now vote");
  expect(await getClusterId(cluster, 0)).toBe(clusterId);

  await cluster.stop(0);
  const wrong = cluster.start(0, ["--set", `clusterId=${"0".repeat(32)}`]);
  expect(await wrong.exited).toMatchObject({ code: 1 });
  expect(wrong.errors).toContain(`belongs to cluster ${clusterId}`);
  expect(wrong.errors).toContain("docs troubleshooting clusters-differ");
  expect(wrong.errors).not.toContain("away");
});

test("no node blames another for 100 missed removals, and the doctor's remedy keeps the data", async () => {
  const cluster = await startProcesses(2);
  const clerk = cluster.client;
  await clerk.put("x", "old");
  // A learner, because each removal would wait an election timeout for a voter that is down.
  const readAt = async (id: number): Promise<string | undefined> => {
    const member = await eventually(`node ${id} to catch up`, async () =>
      (await clerk.members.list()).members.find((it) => it.id === id && it.reachable && !it.behind),
    );
    return cluster.clerk({ discover: false }, [parseAddress(member.addresses[0]!)!]).get("x");
  };
  await cluster.join(2, ["--learner"]);
  expect(await readAt(2)).toBe("old");
  await cluster.stop(2);
  for (let count = 0; count < 100; count++)
    await clerk.members.remove((await clerk.members.add("127.0.0.1:1", { learner: true })).id);
  await clerk.append("x", " and new");

  await cluster.join(2);
  for (const id of [0, 1, 2]) {
    await cluster.logs(id, "the nodes share no recent membership secret");
    expect(cluster.processes.get(id)!.output).not.toMatch(/delete|away/);
  }
  const finding = await eventually("the doctor to find a node that is cut off", async () => {
    const { out } = await runInTerminal(doctor, ["-f", cluster.nodesFile, "--json"]);
    const { findings } = JSON.parse(out) as Verdict;
    return findings.find(({ id, why }) => id === "node-cut-off" && why.includes("secret"));
  });
  expect(finding.node).toBe(2);
  expect(finding.remedy).toContain("while the others have a leader, move that node's data");

  await cluster.stop(2);
  await cluster.join(103, ["--replace", "2"]);
  expect(await readAt(103)).toBe("old and new");
});

test("nodes with different config files do not bootstrap two clusters, even with --new-cluster", async () => {
  const cluster = await createProcesses(5);
  const short = path.join(cluster.dir, "short.conf");
  await writeFile(short, formatConfigFile(cluster.nodes.slice(0, 3)));
  cluster.configFiles.push(short, short);
  for (const id of [0, 2]) cluster.start(id, ["--new-cluster"]);
  for (const id of [0, 2]) await cluster.logs(id, "the initial member lists differ");
  // Nodes 0 and 1 are a majority of their file, and nodes 2, 3 and 4 of theirs.
  for (const id of [1, 3, 4]) cluster.start(id, ["--new-cluster"]);
  for (const id of [1, 3, 4]) await cluster.logs(id, "the initial member lists differ");
  for (const id of cluster.nodes.keys()) expect(await getClusterId(cluster, id)).toBeUndefined();

  cluster.configFiles.length = 0;
  for (const id of [0, 1]) await cluster.restart(id);
  await cluster.client.put("x", "1");
  await waitForVoters(cluster, 0, 1, 2, 3, 4);
});

test("--new-cluster works without node 0, which joins when it starts", async () => {
  const cluster = await createProcesses(3);
  for (const id of [1, 2]) cluster.start(id, ["--new-cluster"]);
  await cluster.client.put("x", "1");
  cluster.start(0, ["--new-cluster"]);
  await cluster.logs(0, "this node can now vote");
  await cluster.stop(1);
  expect(await cluster.client.get("x")).toBe("1");
});

test("a lagging node accepts a leader although all members that it knows were replaced", async () => {
  const cluster = await startProcesses(3);
  await cluster.client.put("x", "1");
  await cluster.stop(2);
  const [port3, port4] = await freePorts(2);
  const added = [port3!, port4!].map((port) => ({ host: "127.0.0.1", port }));
  const nodes = [...cluster.nodes, ...added];
  await cluster.join(3, ["--replace", "0", "--listen", format(added[0]!)]);
  await waitForVoters({ nodes }, 1, 2, 3);
  await cluster.join(4, ["--replace", "1", "--listen", format(added[1]!)], nodes);
  await waitForVoters({ nodes }, 2, 3, 4);
  await Promise.all([cluster.stop(0), cluster.stop(1), cluster.stop(4)]);

  // Node 3 needs the vote of node 2, which has never heard of it.
  cluster.start(2);
  const clerk = cluster.clerk({}, nodes);
  await clerk.append("x", "2");
  expect(await clerk.get("x")).toBe("12");
});

test("only a wiped node warns about its new data directory, and not the nodes of a new cluster", async () => {
  const warning = "has a new data directory or has lost entries";
  const cluster = await createProcesses(3);
  const founders = [0, 1, 2].map((id) => cluster.start(id));
  for (const id of [0, 1, 2]) await cluster.logs(id, "this node can now vote");
  await cluster.client.put("x", "1");
  // On a slow machine, one node may learn of the cluster only after its first election.
  expect(founders.filter(({ output }) => output.includes(warning)).length).toBeLessThan(2);
  await cluster.wipe(2);
  const wiped = cluster.start(2);
  await cluster.logs(2, "this node can now vote");
  expect(wiped.output).toMatch(new RegExp(`"level":(40|"warn").*${warning}`));
});

test("a wiped node gets a new member key, and a copy of its old disk is locked out", async () => {
  const cluster = await startProcesses(3);
  await cluster.client.put("x", "1");
  await cluster.stop(2);
  const copy = path.join(cluster.dir, "copy");
  await rename(cluster.nodeDir(2), copy);
  cluster.start(2);
  await cluster.logs(2, "this node can now vote");
  await cluster.wipe(2);
  await rename(copy, cluster.nodeDir(2));
  expect(await cluster.start(2).exited).toMatchObject({ code: 78 });
});

test("a wiped node with its certificate may come back at another address", async () => {
  const cluster = await startProcesses(3, [], { tls: true });
  await cluster.client.put("x", "1");
  await cluster.wipe(2);
  const moved = [
    ...cluster.nodes.slice(0, 2),
    { host: "127.0.0.1", port: (await freePorts(1))[0]! },
  ];
  cluster.configFiles[2] = path.join(cluster.dir, "moved.conf");
  await writeFile(cluster.configFiles[2], formatConfigFile(moved));
  cluster.start(2);
  await cluster.logs(2, "this node can now vote");
  await cluster.stop(0);
  expect(await cluster.client.get("x")).toBe("1");
});

test("a node does not start with a missing or foreign member file, and --rebuild repairs it", async () => {
  const [cluster, other] = await Promise.all([startProcesses(3), startProcesses(1)]);
  await Promise.all([cluster.client.put("x", "1"), other.client.put("x", "1")]);
  await eventually("node 0 to catch up", async () => (await cluster.status(0))!.lastApplied > 2);
  const file = path.join(cluster.nodeDir(0), "member");
  const expectFailure = async (text: string): Promise<void> => {
    const node = cluster.start(0);
    expect(await node.exited).toMatchObject({ code: 65 });
    expect(node.errors).toContain(text);
  };
  await cluster.stop(0);
  await cp(path.join(other.nodeDir(0), "member"), file);
  await expectFailure("runs from a copy");
  await other.stopAll();
  await expectFailure("cluster ID mismatch");
  await rm(file);
  await expectFailure("but the member file does not");
  await writeFile(file, "{}\n00000000\n");
  await expectFailure("checksum mismatch in the member file");
  cluster.start(0, ["--rebuild"]);
  await cluster.logs(0, "this node can now vote");
});
