/** Kills real processes under load at random moments. */

import { expect, test } from "vitest";
import type { Clerk } from "../../../clerk/index.js";
import { BackgroundLoad } from "../../support/backgroundLoad.js";
import { startProcesses } from "../../support/fixtures.js";
import { Prng } from "../../support/prng.js";
import type { ProcessCluster } from "../../support/processCluster.js";
import { Workload } from "./workload.js";

/** `npm run soak -- kill` sets this. */
const kills = Number(process.env["KILLS"] ?? 6);
const seed = Number(process.env["KILL_SEED"] ?? 1);

/** Small limits make kills more likely to interrupt segment and snapshot creation or deletion. */
const options = ["snapshotLogBytes=300000", "trailingEntries=50", "segmentBytes=65536"];
/** Maximum number of operations to run before a killed node is restarted. */
const maxOperationsWithout = 200;
const maxPauseMs = 300;

/** Starts a load that appends numbers to `key` and grows the log. */
function appendMarks(clerk: Clerk, key: string): BackgroundLoad {
  const filling = Buffer.alloc(2_000, "f");
  return new BackgroundLoad(async (i) => {
    await clerk.append(key, `${i};`);
    await clerk.put(`filling ${key} ${i % 20}`, filling);
  });
}

/** The nodes to kill: one, the leader, two, or all. */
async function victims(prng: Prng, cluster: ProcessCluster): Promise<number[]> {
  switch (prng.int(0, 5)) {
    case 0:
      return [0, 1, 2];
    case 1: {
      const spared = prng.int(0, 2);
      return [0, 1, 2].filter((id) => id !== spared);
    }
    case 2:
    case 3:
      return [await cluster.leader()];
    default:
      return [prng.int(0, 2)];
  }
}

test(
  `no acknowledged write is lost or duplicated across ${kills} kills (seed ${seed})`,
  async () => {
    const prng = new Prng(seed);
    const cluster = await startProcesses(3, options);
    const clerk = cluster.client;
    await clerk.put("x", "1");
    const keys = ["marks 0", "marks 1"];
    const appending = keys.map((key) => appendMarks(cluster.clerk(), key));
    const workload = new Workload(cluster, { clients: 4, keys: 5 });
    let killed = 0;
    while (killed < kills) {
      await new Promise((resolve) => setTimeout(resolve, prng.between(0, maxPauseMs)));
      const ids = await victims(prng, cluster);
      expect(cluster.unexpectedExits).toEqual([]);
      const exits = ids.map((id) => cluster.processes.get(id)!.exited);
      await Promise.all(ids.map((id) => cluster.stop(id, "SIGKILL")));
      for (const exit of await Promise.all(exits)) expect(exit.signal).toBe("SIGKILL");
      killed += ids.length;
      if (ids.length === 1 && prng.chance(0.5))
        await workload.more(prng.int(1, maxOperationsWithout));
      for (const id of ids) cluster.start(id);
      await workload.more(prng.int(1, 50));
    }
    const counts = await Promise.all(appending.map((load) => load.stop()));
    await workload.finish();
    for (const [i, key] of keys.entries()) expect(await clerk.get(key)).toBe(appending[i]!.marks());
    expect(cluster.unexpectedExits).toEqual([]);
    const appends = counts[0]! + counts[1]!;
    expect(appends).toBeGreaterThan(0);
    console.log(
      `${killed} kills, ${workload.completed} linearizable operations, ${appends} appends`,
    );
  },
  60_000 + kills * 10_000,
);
