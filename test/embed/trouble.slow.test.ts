import { writeFile } from "node:fs/promises";
import path from "node:path";
import { expect, test } from "vitest";
import type { EmbeddedNode } from "../../embed/index.js";
import { waitTimeoutMs } from "../support/eventually.js";
import { freePorts } from "../support/freePorts.js";
import { tempDir } from "../support/tempDir.js";
import { planInstances, start, startProcess, whenReady } from "./instances.js";

const patiently = { interval: 500, timeout: 2 * waitTimeoutMs };

async function readHealth(node: EmbeddedNode) {
  return (await node.metrics()).match(/^mprpc_(fault_tolerance|finding.*(critical|node-down)).*/gm);
}

test("lasting problems become process warnings of the owner, and a healthy store prints nothing", async () => {
  const healthy = await startProcess({ dataDir: tempDir() });
  const [first, second, third] = await planInstances(3);
  const backupDir = path.join(tempDir(), "file");
  await writeFile(backupDir, "");
  const options = { ...first!, settings: { maxDataBytes: 1_000_000, backupDir } };
  const owner = await startProcess(options);
  const attached = await startProcess(options, "attached");
  const lines: string[] = [];
  const record = (_: object, line: string): void => void lines.push(line);
  const log = { debug() {}, info() {}, warn: record, error: record };
  const [survivor, victim] = [await start({ ...second!, log }), await start(third!)];
  await whenReady([survivor, victim]);
  await survivor.clerk.put("large", "x".repeat(900_000));
  await victim.close();

  const getCodes = () => owner.err.match(/(?<=\[mprpc-raft\/)[\w-]+/g)?.sort();
  await expect.poll(getCodes, patiently).toEqual(["backup-failed", "data-full", "node-down"]);
  await expect
    .poll(() => lines.join(), patiently)
    .toMatch(/Node 2 is not responding.*peers can.t reach it.*troubleshooting node-down/);
  expect(attached.err + healthy.err).toBe("");
});

test("the metrics without an admin port agree with those of a node that has one", async () => {
  const [first, second, third] = await planInstances(3);
  const [adminPort] = await freePorts(1);
  const victim = await startProcess(third!);
  const nodes = [await start(first!), await start({ ...second!, settings: { adminPort } })];
  const read = () => Promise.all(nodes.map(readHealth));
  const healthy = ["mprpc_fault_tolerance 1"];
  await expect.poll(read, patiently).toEqual([healthy, healthy]);

  victim.child.kill("SIGSTOP");
  const degraded = [
    "mprpc_fault_tolerance 0",
    'mprpc_finding{finding="node-down",severity="warning",member="2"} 1',
  ];
  await expect.poll(read, patiently).toEqual([degraded, degraded]);
});
