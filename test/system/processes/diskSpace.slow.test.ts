/** Disks that fill up at runtime, with real processes on small real file systems. */

import { rm, statfs, writeFile } from "node:fs/promises";
import path from "node:path";
import { expect, it, type TestContext } from "vitest";
import { type Clerk, ClerkError } from "../../../clerk/index.js";
import { eventually } from "../../support/eventually.js";
import { createProcesses } from "../../support/fixtures.js";
import type { ProcessCluster } from "../../support/processCluster.js";
import { mountSmallDisks } from "../../support/tmpfs.js";

const KiB = 1024;
const diskKiB = 4_096;
const reserveKiB = 1_024;
const options = [`segmentBytes=${64 * KiB}`, `diskReserveBytes=${reserveKiB * KiB}`];
/** Leaves less free space than the reserve, but more than the nodes write during the test. */
const ballast = Buffer.alloc(3_300 * KiB);

let cluster: ProcessCluster;
let clerk: Clerk;

function getBallastPath(id: number): string {
  return path.join(cluster.nodeDir(id), "ballast");
}

async function lowDisks(): Promise<number[]> {
  const all = await clerk.status({ timeoutMs: 2_000 });
  return all.flatMap(({ id, status }) => (status?.diskIsLow === true ? [id] : []));
}

/** Returns the error of a definitely rejected put. Retries, because on a busy machine the outcome can be unknown. */
async function getRejection(key: string, value: string): Promise<ClerkError> {
  let failure: unknown;
  await eventually("a put to be rejected", async () => {
    failure = await clerk.put(key, value, { timeoutMs: 1_500 }).catch((error: unknown) => error);
    return failure instanceof ClerkError && !failure.mayHaveHappened;
  });
  return failure as ClerkError;
}

it("a leader with a full disk transfers leadership; reads still work when all disks are full", async (context: TestContext) => {
  cluster = await createProcesses(3, options);
  const disks = await mountSmallDisks(cluster, diskKiB);
  if (typeof disks === "string") context.skip(disks);
  cluster.startAll();
  clerk = cluster.client;
  await clerk.put("x", "1");
  const first = await cluster.leader();
  await writeFile(getBallastPath(first), ballast);
  await eventually("a new leader", async () => (await cluster.leader()) !== first);
  await clerk.put("x", "2");
  expect(await lowDisks()).toEqual([first]);

  for (const id of [0, 1, 2]) await writeFile(getBallastPath(id), ballast);
  await eventually(
    "all nodes to report low disk space",
    async () => (await lowDisks()).length === 3,
  );
  const failure = await getRejection("x", "3");
  expect(failure.message).toMatch(/the disk of node \d is nearly full: .*diskReserveBytes/);
  expect(await clerk.get("x")).toBe("2");

  expect(failure).toMatchObject({ code: "STORE_FULL", mayHaveHappened: false });

  await rm(getBallastPath(first));
  await eventually("a write to succeed", () => clerk.put("x", "4").catch(() => false));
  expect(await clerk.get("x")).toBe("4");
  expect(await cluster.leader()).toBe(first);
  expect(cluster.unexpectedExits).toEqual([]);
});

it("deleting data frees a disk that other files have filled", async (context: TestContext) => {
  cluster = await createProcesses(1, [
    `segmentBytes=${1_024 * KiB}`,
    `diskReserveBytes=${32_768 * KiB}`,
    // The ballast must not take the space of a snapshot that is being written.
    `snapshotLogBytes=${131_072 * KiB}`,
  ]);
  const disks = await mountSmallDisks(cluster, 262_144);
  if (typeof disks === "string") context.skip(disks);
  cluster.startAll();
  clerk = cluster.client;
  for (let i = 0; i < 100; i++) await clerk.put(`key ${i}`, Buffer.alloc(400 * KiB));
  const { bavail, bsize } = await statfs(cluster.nodeDir(0));
  await writeFile(getBallastPath(0), Buffer.alloc(bavail * bsize - 30_000 * KiB));
  await eventually("low disk space", async () => (await lowDisks()).length === 1);
  await getRejection("x", "1");
  // While the snapshot that frees the space is being written, less than half of the reserve may be free.
  for (let i = 0; i < 100; i++)
    await eventually("the delete to be accepted", () =>
      clerk.delete(`key ${i}`).catch((error: ClerkError) => {
        if (error.code !== "STORE_FULL") throw error;
        return false;
      }),
    );
  await eventually("free disk space", async () => (await lowDisks()).length === 0);
  expect(await clerk.putIfAbsent("x", "1")).toBe(true);
});

it("a node keeps running when its log file is on a full disk", async () => {
  cluster = await createProcesses(1);
  clerk = cluster.client;
  const node = cluster.start(0, [], "exec > /dev/full");
  const stop = new AbortController();
  void node.exited.then(() => stop.abort());
  await clerk.put("x", "1", { signal: stop.signal });
  node.child.kill("SIGTERM");
  expect(await node.exited).toEqual({ code: 0, signal: null });
  expect(node.errors).toBe("");
});
