/**
 * When one node's disk fails, that node must exit and report the cause, the others must keep serving without losing an
 * acknowledged write, and the node must recover after a restart.
 */

import { readFile, rm, writeFile } from "node:fs/promises";
import path from "node:path";
import { afterAll, beforeAll, beforeEach, describe, expect, test } from "vitest";
import type { Clerk } from "../../../clerk/index.js";
import { exitCodes } from "../../../cli/commandLine.js";
import { BackgroundLoad } from "../../support/backgroundLoad.js";
import { callPauseMs, eventually } from "../../support/eventually.js";
import { ProcessCluster, type NodeProcess } from "../../support/processCluster.js";
import { sampleCases } from "../../support/thorough.js";
import { mountSmallDisks, type Tmpfs } from "../../support/tmpfs.js";
import { FailingDisk, type DiskCall } from "./failingDisk.js";

/** Small limits, to force frequent segment rollovers and snapshots. */
const options = [
  "snapshotLogBytes=200000",
  "trailingEntries=10",
  "segmentBytes=65536",
  "diskReserveBytes=0",
];
const filling = Buffer.alloc(4_000, "f");

let cluster: ProcessCluster;
let clerk: Clerk;
let appenders = 0;

async function createCluster(): Promise<void> {
  cluster = await ProcessCluster.create(3, options);
  clerk = cluster.client;
}

/** Starts a load that appends numbers to a new key and grows the log. */
function startAppender(): BackgroundLoad {
  const key = `marks${++appenders}`;
  return new BackgroundLoad(async (index) => {
    await clerk.append(key, `${index};`);
    // Use new keys: the history of overwritten values would delay the next snapshot.
    await clerk.put(`filling ${key} ${index}`, filling);
  }, callPauseMs);
}

async function expectEnd(node: NodeProcess, code: number, line: RegExp): Promise<void> {
  expect(await node.exited).toEqual({ code, signal: null });
  expect(node.errors.split("\n"), "one line").toHaveLength(2);
  expect(node.errors).toMatch(line);
}

/** Verifies that node `id` has recovered by pausing another node, which makes it necessary for a quorum. */
async function expectBack(id: number, appender: BackgroundLoad): Promise<void> {
  await appender.more(20);
  cluster.pause((id + 1) % 3);
  await appender.more(20);
  cluster.resume((id + 1) % 3);
  await appender.stop();
  expect(await clerk.get(`marks${appenders}`)).toBe(appender.marks());
}

interface Case {
  readonly who: "leader" | "follower";
  readonly call: DiskCall;
  readonly errno: "EIO" | "ENOSPC";
  /** A substring of the file path. */
  readonly file: string;
  readonly rebuild: boolean;
}

const ofLog = String.raw`\(/.*/wal-\d+\.log(\.tmp)?\)\n$`;
const ofSnapshot = String.raw`\(/.*/snapshot-\d+-\d+\.local\.tmp\)\n$`;

const cases: Case[] = [
  { who: "follower", call: "fdatasync", errno: "EIO", file: ".log", rebuild: false },
  { who: "follower", call: "pwrite", errno: "ENOSPC", file: ".log", rebuild: true },
  { who: "leader", call: "fdatasync", errno: "EIO", file: ".log", rebuild: true },
  { who: "leader", call: "pwrite", errno: "EIO", file: ".log", rebuild: false },
  { who: "leader", call: "fdatasync", errno: "ENOSPC", file: "snapshot-", rebuild: false },
];

function expectedLine({ call, errno, file }: Case): RegExp {
  const cause = errno === "EIO" ? "disk I/O error" : "the disk is full";
  const failure = `${call === "pwrite" ? "write" : "sync"} failed with ${errno}`;
  return new RegExp(
    `^node \\d stopped: ${cause}: ${failure} ${file === ".log" ? ofLog : ofSnapshot}`,
  );
}

describe("a failing disk", () => {
  let disks: FailingDisk[] = [];

  beforeAll(async () => {
    await createCluster();
    const installed = await FailingDisk.install(cluster);
    if (typeof installed !== "string") disks = installed;
  });
  afterAll(() => cluster.close());

  beforeEach(({ skip }) => {
    skip(disks.length < 3);
    // Also restart nodes left down by an earlier failed test.
    for (const id of [0, 1, 2])
      if (cluster.processes.get(id)?.child.exitCode !== null) cluster.start(id);
  });

  test.each(sampleCases(cases))("$call with $errno on $file of a $who", async (one) => {
    const appender = startAppender();
    const id = await cluster[one.who]();
    const node = cluster.processes.get(id)!;
    await disks[id]!.fail(one.call, one.errno, one.file);
    const code = one.errno === "EIO" ? exitCodes.diskFailed : exitCodes.diskFull;
    await expectEnd(node, code, expectedLine(one));
    await appender.more(20);
    cluster.start(id, one.rebuild ? ["--rebuild"] : []);
    if (one.rebuild) await cluster.logs(id, "can now vote");
    await expectBack(id, appender);
  });

  test("pread with EIO while a node starts", async () => {
    const appender = startAppender();
    const id = await cluster.follower();
    await cluster.stop(id, "SIGKILL");
    await disks[id]!.fail("pread", "EIO", ".log");
    const line = new RegExp(`^mprpc-raft: disk I/O error: read failed with EIO ${ofLog}`);
    await expectEnd(cluster.start(id), exitCodes.diskFailed, line);
    await appender.more(20);
    cluster.start(id);
    await expectBack(id, appender);
  });

  test("a leader steps down when its disk stalls, and rejoins as a follower when it recovers", async () => {
    const appender = startAppender();
    const id = await cluster.leader();
    const node = cluster.processes.get(id)!;
    await disks[id]!.stall("fdatasync", ".log");
    await eventually("another leader", async () => (await cluster.leader()) !== id);
    await appender.more(20);
    await disks[id]!.resume();
    await expectBack(id, appender);
    expect(node.child.exitCode).toBeNull();
  });
});

describe("a full disk", () => {
  let disks: Tmpfs[] | string;

  beforeAll(async () => {
    await createCluster();
    disks = await mountSmallDisks(cluster, 4_096);
    if (typeof disks !== "string") cluster.startAll();
  });
  afterAll(() => cluster.close());
  beforeEach(({ skip }) => skip(typeof disks === "string", disks as string));

  test.each(["follower", "leader"] as const)("on a %s", async (who) => {
    const appender = startAppender();
    await appender.more(20);
    const id = await cluster[who]();
    const node = cluster.processes.get(id)!;
    await fill(getBallastPath(id));
    const line = /^node \d stopped: the disk is full: \w+ failed with ENOSPC \(\/.*\)\n$/;
    await expectEnd(node, exitCodes.diskFull, line);
    await appender.more(20);
    await rm(getBallastPath(id));
    cluster.start(id);
    await expectBack(id, appender);
  });
});

function getBallastPath(id: number): string {
  return path.join(cluster.nodeDir(id), "ballast");
}

/** Fills the file system that contains `file`. */
async function fill(file: string): Promise<void> {
  const failure = writeFile(file, Buffer.alloc(5_000_000));
  await expect(failure).rejects.toMatchObject({ code: "ENOSPC" });
  expect((await readFile(file)).length).toBeGreaterThan(0);
}
