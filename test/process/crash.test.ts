import { afterAll, beforeAll, describe, expect, it } from "vitest";
import { Clerk } from "../../clerk/index.js";
import { eventually, patienceMs } from "../support/eventually.js";
import { assertLinearizable, HistoryRecorder } from "../linearizability/index.js";
import { leaderOf, ProcessCluster } from "../support/processCluster.js";
import { Workload } from "./workload.js";

/** Real processes, killed and paused under load; `killLoop.test.ts` kills them at random. */

let cluster: ProcessCluster;
let clerk: Clerk;
/** Small, so that a node that was down for a while needs a snapshot. */
const smallLogs = ["snapshotLogBytes=200000", "trailingEntries=20", "segmentBytes=65536"];

async function start(options: readonly string[]): Promise<void> {
  cluster = await ProcessCluster.create(3, options);
  cluster.startAll();
  clerk = new Clerk(cluster.nodes, { timeoutMs: patienceMs });
  await leaderOf(clerk);
}

async function destroy(): Promise<void> {
  await clerk.close();
  await cluster.destroy();
}

function expectLinearizable(recorder: HistoryRecorder): void {
  assertLinearizable(recorder.operations(), { drawTo: `${cluster.dir}-history.html` });
}

/** Pauses the leader twice, until another node leads; no client may read an old value from it. */
async function expectNoStaleRead(): Promise<void> {
  const recorder = new HistoryRecorder();
  const workload = new Workload(cluster, { clients: 4, keys: 2, recorder });
  for (let round = 0; round < 2; round++) {
    const paused = await leaderOf(clerk);
    const { child } = cluster.processes.get(paused)!;
    child.kill("SIGSTOP");
    const before = workload.completed;
    await eventually("operations without it", async () => workload.completed > before + 50);
    expect(await leaderOf(clerk)).not.toBe(paused);
    child.kill("SIGCONT");
    const after = workload.completed;
    await eventually("operations with all nodes", async () => workload.completed > after + 50);
  }
  await workload.stop();
  expectLinearizable(recorder);
}

it("serves no stale read under a lease when a paused leader continues", async () => {
  await start(["readMode=lease"]);
  try {
    await expectNoStaleRead();
  } finally {
    await destroy();
  }
});

describe("a cluster of processes", () => {
  beforeAll(() => start(smallLogs));
  afterAll(destroy);

  it("keeps every acknowledged write, once, when the leader and then all are killed", async () => {
    const acknowledged: string[] = [];
    const append = async (from: number, to: number): Promise<void> => {
      for (let i = from; i < to; i++) {
        await clerk.append("log", `${i},`);
        await clerk.put(`key${i}`, `${i}`);
        acknowledged.push(`${i},`);
      }
    };
    await append(0, 50);
    const first = await leaderOf(clerk);
    await cluster.stop(first, "SIGKILL");
    await append(50, 100);
    expect(await leaderOf(clerk)).not.toBe(first);
    cluster.start(first);
    await append(100, 120);
    for (const id of [0, 1, 2]) await cluster.stop(id, "SIGKILL");
    cluster.startAll();
    await append(120, 130);
    expect(await clerk.getString("log")).toBe(acknowledged.join(""));
    for (let i = 0; i < 130; i++) expect(await clerk.getString(`key${i}`)).toBe(`${i}`);
  });

  it("serves no stale read when a paused leader continues", expectNoStaleRead);

  it("sends a snapshot to a follower that needs entries from before the start of the log", async () => {
    const away = ((await leaderOf(clerk)) + 1) % 3;
    await cluster.stop(away, "SIGKILL");
    const recorder = new HistoryRecorder();
    const workload = new Workload(cluster, { clients: 2, keys: 2, recorder });
    const value = Buffer.alloc(2_000, "v");
    for (let i = 0; i < 40; i++)
      await Promise.all(Array.from({ length: 10 }, (_, j) => clerk.put(`k${i}.${j}`, value)));
    cluster.start(away);
    await workload.stop();
    expectLinearizable(recorder);
    const caughtUp = await eventually("the follower to catch up", async () => {
      const states = await clerk.status({ timeoutMs: 1_000 });
      const target = Math.max(...states.map(({ status }) => status?.CommitIndex ?? 0));
      const { status } = states[away]!;
      return status !== null && status.LastApplied >= target && status;
    });
    expect(caughtUp.SnapshotIndex).toBeGreaterThan(0);
    const states = await clerk.status();
    expect(caughtUp.Keys).toBe(Math.max(...states.map(({ status }) => status?.Keys ?? 0)));
    expect(cluster.processes.get(away)!.output).toContain("snapshot installed");
  });

  it("hands leadership over when the leader is asked to stop", async () => {
    const recorder = new HistoryRecorder();
    const workload = new Workload(cluster, { clients: 4, keys: 2, recorder });
    await eventually("operations", async () => workload.completed > 100);
    await clerk.put("x", "1");
    const old = await leaderOf(clerk);
    const { child, exited } = cluster.processes.get(old)!;
    child.kill("SIGTERM");
    expect(await exited).toMatchObject({ code: 0 });
    cluster.processes.delete(old);
    await clerk.put("x", "2");
    expect(await clerk.getString("x")).toBe("2");
    const after = workload.completed;
    await eventually("operations without it", async () => workload.completed > after + 50);
    await workload.stop();
    expectLinearizable(recorder);
  });
});
