/** Output of `doctor`, `status` and `member list` for clusters with C++ nodes. */

import { expect, it, vi } from "vitest";
import type { Command } from "../../../cli/commandLine.js";
import { command as doctor } from "../../../cli/doctor.js";
import { command as member } from "../../../cli/member.js";
import { command as status } from "../../../cli/status.js";
import { eventually, waitTimeoutMs } from "../../support/eventually.js";
import { createProcesses } from "../../support/fixtures.js";
import { type Kind, type ProcessCluster } from "../../support/processCluster.js";
import { runInTerminal, type CommandResult } from "../../support/terminal.js";
import type { CppNode } from "./cppProcesses.js";
import { cppStartSettings, createMixedCluster, getNodeIds } from "./mixedCluster.js";

let cluster: ProcessCluster;

async function start(kinds: readonly Kind[]): Promise<void> {
  cluster = await createMixedCluster(kinds);
  // The C++ nodes form a quorum, so one of them becomes the leader.
  for (const id of getNodeIds(cluster, "cpp")) cluster.start(id);
  await cluster.leader();
  for (const id of getNodeIds(cluster, "js")) cluster.start(id);
}

function expectOutput(
  command: Command,
  args: string[],
  code: number,
  text: string,
): Promise<CommandResult> {
  return vi.waitFor(async () => {
    const ran = await runInTerminal(command, [
      ...args,
      "-f",
      cluster.nodesFile,
      "--timeout",
      "300",
    ]);
    expect(ran).toMatchObject({ code, out: expect.stringContaining(text) as string });
    expect(ran.out).not.toMatch(/then restart it|no majority|data recover/i);
    return ran;
  }, waitTimeoutMs);
}

it("reports a mixed cluster with a C++ leader as healthy, and does not advise restarting a paused C++ node", async () => {
  await start(["cpp", "cpp", "js"]);
  await expectOutput(doctor, [], 0, "Healthy. Fault tolerance can't be verified");
  const { out } = await expectOutput(status, [], 0, "C++ node: responds");
  expect(out).toMatch(/^[01] +\S+ +leader /m);
  await expectOutput(
    member,
    ["list"],
    0,
    "3 of 3 voters are reachable: the cluster tolerates at most 1 failure.",
  );

  const leader = await cluster.leader();
  const paused = getNodeIds(cluster, "cpp").find((id) => id !== leader)!;
  cluster.pause(paused);
  await expectOutput(doctor, [], 1, `but node ${paused} is not responding. Another node failure`);
  expect(cluster.unexpectedExits).toEqual([]);
});

it("a cluster of only C++ nodes is healthy", async () => {
  await start(["cpp", "cpp", "cpp"]);
  await expectOutput(doctor, [], 0, "C++ implementation detected on nodes 0, 1 and 2");
  await expectOutput(member, ["list"], 0, "3 of 3 voters are reachable");
  expect(cluster.unexpectedExits).toEqual([]);
});

it("advises --new-cluster for a new mixed cluster, and a restart with it elects a leader", async () => {
  cluster = await createProcesses(["js", "js", "cpp"], ["commandCodec=boost", ...cppStartSettings]);
  // A node without data asks each peer for its term only once, so it must not ask before the first campaign.
  const cpp = cluster.start(2) as CppNode;
  await eventually("the C++ node to campaign", async () => cpp.term > 0);
  cluster.start(0);
  await eventually(
    "node 0 to learn the term",
    async () => ((await cluster.status(0))?.term ?? 0) > 0,
  );
  cluster.start(1);
  await cluster.logs(0, "--new-cluster");
  await expectOutput(doctor, [], 1, "--new-cluster");

  for (const id of [0, 1]) await cluster.stop(id, "SIGTERM");
  for (const id of [0, 1]) cluster.start(id, ["--new-cluster"]);
  await cluster.client.put("key", "value");
  expect(await cluster.client.get("key")).toBe("value");
});
