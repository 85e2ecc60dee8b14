/** Kills real processes under load at random moments. */
import { afterEach, expect, test } from "vitest";
import { Clerk } from "../../clerk/index.js";
import { eventually } from "../support/eventually.js";
import { assertLinearizable, HistoryRecorder } from "../linearizability/index.js";
import { Prng } from "../support/prng.js";
import { leaderOf, ProcessCluster } from "../support/processCluster.js";
import { Workload } from "./workload.js";

/** `npm run soak -- kill` sets this. */
const kills = Number(process.env["KILLS"] ?? 6);
const seed = Number(process.env["KILL_SEED"] ?? 1);
const maxKillMs = 60_000;

/** Small, so that nodes are often killed while they make or delete segments and snapshots. */
const options = ["snapshotLogBytes=300000", "trailingEntries=50", "segmentBytes=65536"];
/** Sometimes the others do so many operations before the killed node is started again. */
const maxOperationsWithout = 200;
const maxPauseMs = 300;

let cluster: ProcessCluster;
const clerks: Clerk[] = [];

afterEach(async () => {
  for (const clerk of clerks.splice(0)) await clerk.close();
  await cluster.destroy();
});

function newClerk(): Clerk {
  const clerk = new Clerk(cluster.nodes, { timeoutMs: maxKillMs });
  clerks.push(clerk);
  return clerk;
}

/** Appends numbers to its own key, and fills the log. Resolves with the expected value. */
async function appendMarks(key: string, isOver: () => boolean): Promise<string> {
  const clerk = newClerk();
  const filling = Buffer.alloc(2_000, "f");
  let marks = "";
  for (let i = 0; !isOver(); i++) {
    await clerk.append(key, `${i};`);
    marks += `${i};`;
    await clerk.put(`filling ${key} ${i % 20}`, filling);
  }
  return marks;
}

/** The nodes to kill: one, the leader, two, or all. */
async function victims(prng: Prng, clerk: Clerk): Promise<number[]> {
  switch (prng.int(0, 5)) {
    case 0:
      return [0, 1, 2];
    case 1: {
      const spared = prng.int(0, 2);
      return [0, 1, 2].filter((id) => id !== spared);
    }
    case 2:
    case 3:
      return [await leaderOf(clerk)];
    default:
      return [prng.int(0, 2)];
  }
}

function endedByThemselves(): string[] {
  return [...cluster.processes.values()]
    .filter(({ child }) => child.exitCode !== null || child.signalCode !== null)
    .map(({ id, output }) => `node ${id}: ${output.slice(-2_000)}`);
}

test(
  `nothing acknowledged is lost, or done twice, by ${kills} kills (seed ${seed})`,
  async () => {
    const prng = new Prng(seed);
    cluster = await ProcessCluster.create(3, options);
    cluster.startAll();
    const clerk = newClerk();
    await clerk.put("x", "1");
    const over = { now: false };
    const keys = ["marks 0", "marks 1"];
    const appending = keys.map((key) => appendMarks(key, () => over.now));
    const recorder = new HistoryRecorder();
    const workload = new Workload(cluster, { clients: 4, keys: 5, recorder });
    let killed = 0;
    while (killed < kills) {
      await new Promise((resolve) => setTimeout(resolve, prng.between(0, maxPauseMs)));
      const ids = await victims(prng, clerk);
      expect(endedByThemselves()).toEqual([]);
      const exits = ids.map((id) => cluster.processes.get(id)!.exited);
      await Promise.all(ids.map((id) => cluster.stop(id, "SIGKILL")));
      for (const exit of await Promise.all(exits)) expect(exit.signal).toBe("SIGKILL");
      killed += ids.length;
      if (ids.length === 1 && prng.chance(0.5)) {
        const goal = workload.completed + prng.int(1, maxOperationsWithout);
        await eventually("progress without", async () => workload.completed >= goal, maxKillMs);
      }
      for (const id of ids) cluster.start(id);
      const goal = workload.completed + prng.int(1, 50);
      await eventually("progress with all", async () => workload.completed >= goal, maxKillMs);
    }
    over.now = true;
    const marks = await Promise.all(appending);
    await workload.stop();
    for (const [i, key] of keys.entries()) expect(await clerk.getString(key)).toBe(marks[i]);
    assertLinearizable(recorder.operations(), { drawTo: `${cluster.dir}-history.html` });
    expect(endedByThemselves()).toEqual([]);
    const appends = marks.join("").split(";").length - 1;
    expect(appends).toBeGreaterThan(0);
    console.log(`${killed} kills, ${workload.completed} operations in order, ${appends} appends`);
  },
  60_000 + kills * 10_000,
);
