import { afterAll, beforeAll, describe, expect, it } from "vitest";
import type { Clerk } from "../../../clerk/index.js";
import { eventually } from "../../support/eventually.js";
import { closeAfterTest } from "../../support/fixtures.js";
import { ProcessCluster } from "../../support/processCluster.js";
import { Workload } from "./workload.js";

/** Kills and pauses real processes under load. See `killLoop.slow.test.ts` for randomized kills. */

let cluster: ProcessCluster;
let clerk: Clerk;
/** Small logs, so that a node needs a snapshot after a short downtime. */
const smallLogs = ["snapshotLogBytes=200000", "trailingEntries=20", "segmentBytes=65536"];

async function start(options: readonly string[]): Promise<void> {
  cluster = await ProcessCluster.create(3, options);
  cluster.startAll();
  clerk = cluster.client;
  await cluster.leader();
}

/** Twice pauses the leader until another node is elected, and asserts that it serves no stale read. */
async function expectNoStaleRead(): Promise<void> {
  const workload = new Workload(cluster, { clients: 4, keys: 2 });
  for (let round = 0; round < 2; round++) {
    const paused = await cluster.leader();
    cluster.pause(paused);
    await workload.more(51);
    expect(await cluster.leader()).not.toBe(paused);
    cluster.resume(paused);
    await workload.more(51);
  }
  await workload.finish();
}

it("serves no stale lease read when a paused leader resumes", async () => {
  await start(["readMode=lease"]);
  closeAfterTest(cluster);
  await expectNoStaleRead();
});

describe("a cluster of processes", () => {
  beforeAll(() => start(smallLogs));
  afterAll(() => cluster.close());

  it("applies every acknowledged write exactly once when the leader and then all nodes are killed", async () => {
    const acknowledged: string[] = [];
    const append = async (from: number, to: number): Promise<void> => {
      for (let i = from; i < to; i++) {
        await clerk.append("log", `${i},`);
        await clerk.put(`key${i}`, `${i}`);
        acknowledged.push(`${i},`);
      }
    };
    await append(0, 50);
    const first = await cluster.leader();
    await cluster.stop(first, "SIGKILL");
    await append(50, 100);
    expect(await cluster.leader()).not.toBe(first);
    cluster.start(first);
    await append(100, 120);
    for (const id of [0, 1, 2]) await cluster.stop(id, "SIGKILL");
    cluster.startAll();
    await append(120, 130);
    expect(await clerk.get("log")).toBe(acknowledged.join(""));
    for (let i = 0; i < 130; i++) expect(await clerk.get(`key${i}`)).toBe(`${i}`);
  });

  it("serves no stale read when a paused leader resumes", expectNoStaleRead);

  it("sends a snapshot to a follower that needs compacted entries", async () => {
    const away = await cluster.follower();
    await cluster.stop(away, "SIGKILL");
    const workload = new Workload(cluster, { clients: 2, keys: 2 });
    const value = Buffer.alloc(2_000, "v");
    for (let i = 0; i < 40; i++)
      await Promise.all(Array.from({ length: 10 }, (_, j) => clerk.put(`k${i}.${j}`, value)));
    cluster.start(away);
    await workload.finish();
    const caughtUp = await eventually("the follower to catch up", async () => {
      const states = await clerk.status({ timeoutMs: 1_000 });
      const target = Math.max(...states.map(({ status }) => status?.commitIndex ?? 0));
      const { status } = states[away]!;
      return status !== null && status.lastApplied >= target && status;
    });
    expect(caughtUp.snapshotIndex).toBeGreaterThan(0);
    const states = await clerk.status();
    expect(caughtUp.keys).toBe(Math.max(...states.map(({ status }) => status?.keys ?? 0)));
    expect(cluster.processes.get(away)!.output).toContain("snapshot installed");
  });

  it("transfers leadership on graceful shutdown", async () => {
    const workload = new Workload(cluster, { clients: 4, keys: 2 });
    await workload.more(101);
    await clerk.put("x", "1");
    const old = await cluster.leader();
    const { child, exited } = cluster.processes.get(old)!;
    child.kill("SIGTERM");
    expect(await exited).toMatchObject({ code: 0 });
    await clerk.put("x", "2");
    expect(await clerk.get("x")).toBe("2");
    await workload.more(51);
    await workload.finish();
  });
});
