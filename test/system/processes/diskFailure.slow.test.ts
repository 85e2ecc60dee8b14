/** A node whose disk is full exits immediately, reports the cause, and keeps all acknowledged writes. */

import { describe, expect, it } from "vitest";
import { type Clerk, ClerkError } from "../../../clerk/index.js";
import { exitCodes } from "../../../cli/commandLine.js";
import { createProcesses } from "../../support/fixtures.js";
import { type ProcessCluster, type NodeProcess } from "../../support/processCluster.js";
import { mountSmallDisks, type Tmpfs } from "../../support/tmpfs.js";

/** The minimum segment size. `ulimit -f` is set to the same value, so exactly one segment fits. */
const segmentBytes = 65_536;
const limit = `ulimit -f ${segmentBytes / 1024}`;
const options = [`segmentBytes=${segmentBytes}`, "diskReserveBytes=0"];

let cluster: ProcessCluster;
let clerk: Clerk;

async function prepare(...more: string[]): Promise<void> {
  cluster = await createProcesses(1, [...options, ...more]);
  clerk = cluster.client;
}

/** Puts keys until a put fails; returns the acknowledged keys. */
async function putUntilItEnds(node: NodeProcess, value: Buffer, max: number): Promise<string[]> {
  const acknowledged: string[] = [];
  const stop = new AbortController();
  void node.exited.then(() => stop.abort());
  for (let i = 0; i < max; i++) {
    const key = `key${i}`;
    try {
      await clerk.put(key, value, { signal: stop.signal });
    } catch (error) {
      if (error instanceof ClerkError) return acknowledged;
      throw error;
    }
    acknowledged.push(key);
  }
  return acknowledged;
}

async function expectFull(node: NodeProcess, file: RegExp): Promise<void> {
  expect(await node.exited).toEqual({ code: exitCodes.diskFull, signal: null });
  expect(node.output).toMatch(/node 0 stopped: the disk is full: .* failed with (ENOSPC|EFBIG)/);
  expect(node.output).toMatch(file);
}

async function expectAll(keys: readonly string[], value: Buffer): Promise<void> {
  for (const key of keys) expect([key, await clerk.get(key)]).toEqual([key, value.toString()]);
}

describe("a node with a file size limit", () => {
  it("fails to start when it can't create its log", async () => {
    await prepare();
    const node = cluster.start(0, [], "ulimit -f 32");
    expect(await node.exited).toEqual({ code: exitCodes.diskFull, signal: null });
    expect(node.output).toMatch(/the disk is full: write failed with EFBIG .*wal-0*1\.log/);
    cluster.start(0);
    await clerk.put("x", "1");
  });

  it("exits on a short WAL write", async () => {
    await prepare();
    const node = cluster.start(0, [], limit);
    const small = Buffer.alloc(500, "s");
    const keys = await putUntilItEnds(node, small, 20);
    expect(keys).toHaveLength(20);
    const stop = new AbortController();
    void node.exited.then(() => stop.abort());
    // An oversized record needs a larger segment, which exceeds the file size limit.
    const large = clerk.put("large", Buffer.alloc(2 * segmentBytes), { signal: stop.signal });
    await expect(large).rejects.toBeInstanceOf(ClerkError);
    await expectFull(node, /wal-\d+\.log/);
    cluster.start(0);
    await expectAll(keys, small);
  });

  it("exits when its snapshot can't be written", async () => {
    await prepare("snapshotLogBytes=200000");
    const node = cluster.start(0, [], limit);
    const value = Buffer.alloc(5_000, "v");
    const keys = await putUntilItEnds(node, value, 1_000);
    await expectFull(node, /snapshot-\d+-\d+\.local\.tmp/);
    expect(keys.length).toBeGreaterThan(20);
    cluster.start(0);
    await expectAll(keys, value);
  });
});

it("exits when there is no space for the next segment", async ({ skip }) => {
  await prepare();
  const disks = await mountSmallDisks(cluster, 512);
  if (typeof disks === "string") skip(disks);
  const node = cluster.start(0);
  const value = Buffer.alloc(5_000, "v");
  const keys = await putUntilItEnds(node, value, 1_000);
  await expectFull(node, /wal-\d+\.log\.tmp/);
  expect(keys.length).toBeGreaterThan(20);
  const again = cluster.start(0);
  expect(await again.exited, "still full").toEqual({ code: exitCodes.diskFull, signal: null });
  await (disks as Tmpfs[])[0]!.resize(4096);
  cluster.start(0);
  await expectAll(keys, value);
});
