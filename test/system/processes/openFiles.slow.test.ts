/** Connects more clients than the node's file descriptor limit allows. */

import { connect } from "node:net";
import { expect, it, onTestFinished } from "vitest";
import { eventually } from "../../support/eventually.js";
import { createProcesses } from "../../support/fixtures.js";
import { freePorts } from "../../support/freePorts.js";

const maxFiles = 256;
const KiB = 1024;
/** Small limits force the node to open new files frequently. */
const options = [`segmentBytes=${64 * KiB}`, `snapshotLogBytes=${64 * KiB}`];

async function callIn(port: number): Promise<void> {
  const socket = connect(port, "127.0.0.1");
  onTestFinished(() => void socket.destroy());
  socket.on("error", () => {});
  // The node resets connections beyond its limit, perhaps before "connect" is emitted.
  await new Promise((resolve) => socket.once("connect", resolve).once("close", resolve));
}

function isPortOpen(port: number): Promise<boolean> {
  const socket = connect(port, "127.0.0.1");
  return new Promise<boolean>((resolve) => {
    socket.once("connect", () => resolve(true)).once("error", () => resolve(false));
  }).finally(() => socket.destroy());
}

it.each([
  ["the RPC port", true, false],
  ["the etcd port", false, true],
  ["both ports", true, true],
])("the node can still write its log and its snapshots: %s", async (_, atOwn, atEtcd) => {
  const [etcdPort = 0, adminPort = 0] = await freePorts(2);
  const cluster = await createProcesses(1, atEtcd ? [...options, `etcdPort=${etcdPort}`] : options);
  const node = cluster.start(0, ["--set", `adminPort=${adminPort}`], `ulimit -n ${maxFiles}`);
  const clerk = cluster.client;
  await clerk.put("k", "v");
  if (atEtcd) await eventually("the etcd port", () => isPortOpen(etcdPort));
  for (let i = 0; i < 2 * maxFiles; i++) {
    await callIn(adminPort);
    if (atOwn) await callIn(cluster.ports[0]!);
    if (atEtcd) await callIn(etcdPort);
  }
  const value = Buffer.alloc(4 * KiB);
  for (let i = 0; i < 200; i++) await clerk.put(`key${i}`, value);
  const [one] = await clerk.status();
  expect(one?.status?.snapshotIndex).toBeGreaterThan(0);
  expect(node.child.exitCode).toBeNull();
  expect(node.output).toContain("maxConnections");
});
