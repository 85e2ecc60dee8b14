import { describe, expect, test } from "vitest";
import { getSampleSize, sampleCases } from "../../support/thorough.js";
import { Machines } from "../identity/machines.js";
import { reliableNetwork } from "../network.js";
import { SimCluster } from "../simCluster.js";

interface Mix {
  readonly name: string;
  readonly nodes: number;
  readonly faults: readonly string[];
  /** More than the default for mixes whose races are narrow. */
  readonly seeds?: number;
  /** The longest time between two faults. Default: 500. */
  readonly maxIntervalMs?: number;
  readonly tuning?: Partial<ReturnType<typeof Machines.drawTuning>>;
  /** What must have happened in at least one run. */
  readonly expected: readonly string[];
}

/** Each mix concentrates on a few faults. `npm run sim -- --identity` combines them all. */
const mixes: readonly Mix[] = [
  {
    name: "a bootstrap with crashes and mismatched config files",
    nodes: 5,
    faults: ["crash in a write", "split", "wrong config", "new cluster"],
    expected: ["crash in a write", "crash without a cluster", "wrong config", "new cluster"],
  },
  {
    name: "lost disks",
    nodes: 3,
    faults: ["lose disk", "rebuild", "stale copy", "isolate", "crash"],
    expected: ["readmission", "rebuild", "stale copy", "exit as removed"],
  },
  {
    name: "a majority that loses its disks",
    nodes: 3,
    faults: ["lose majority", "lose majority", "crash"],
    seeds: 5,
    expected: ["lose majority"],
  },
  {
    name: "a disk that comes back while its key is being replaced",
    nodes: 3,
    faults: ["unmounted disk", "isolate", "isolate", "cut links"],
    seeds: 15,
    expected: ["unmounted disk", "isolate", "cut links"],
  },
  {
    name: "a cluster that has outgrown its config file",
    nodes: 1,
    faults: ["join", "join", "lose disk"],
    expected: ["join", "lose the only disk"],
  },
  {
    name: "a founder that loses its disk, and bootstraps again before its peers reach it",
    nodes: 1,
    faults: ["join", "slow DNS", "slow DNS", "lose disk"],
    // A node that is alone needs more than a second to bootstrap.
    maxIntervalMs: 2_000,
    tuning: { runMs: 20_000 },
    expected: ["lose the only disk", "stopped by late proof"],
  },
  {
    name: "a copy of a one-node config file that starts on an empty disk",
    nodes: 1,
    faults: ["copied directory", "copied directory", "lose disk"],
    maxIntervalMs: 2_000,
    tuning: { runMs: 20_000 },
    expected: ["lose the only disk", "stopped by late proof"],
  },
  {
    name: "a lagging node whose peers have all been replaced",
    nodes: 3,
    faults: ["replace peers"],
    expected: ["replace peers", "unlisted peer"],
  },
  {
    name: "repeated restores of one backup",
    nodes: 3,
    faults: ["restore", "one-way"],
    expected: ["repeated restore", "leftover node", "leftover majority"],
  },
  {
    name: "a hostile removed node",
    nodes: 5,
    faults: ["remove", "join", "crash", "attack"],
    seeds: 15,
    expected: ["remove", "hostile handshake", "hostile request"],
  },
  {
    // A restarted node finds most removals in its log, but a rebuilt one has only its member file.
    name: "a hostile removed node and rebuilds",
    nodes: 5,
    faults: ["remove", "rebuild", "attack"],
    expected: ["remove", "rebuild", "hostile request"],
  },
  {
    name: "embedded nodes that bootstrap, join and lose their disks",
    nodes: 3,
    faults: ["embed", "lose disk", "crash in a write"],
    expected: ["ID from the cluster", "readmission", "crash without a cluster"],
  },
  {
    name: "copies of a running node's directory",
    nodes: 3,
    faults: ["copied directory"],
    tuning: { network: reliableNetwork },
    expected: ["copy rejected"],
  },
  {
    name: "a directory that is rolled back",
    nodes: 3,
    faults: ["rollback"],
    seeds: 6,
    tuning: { runMs: 10_000 },
    expected: ["rollback", "contradicted"],
  },
  {
    name: "new addresses, slow links and slow DNS",
    nodes: 3,
    faults: ["move", "slow link", "slow DNS", "crash"],
    expected: ["move", "slow link", "slow DNS"],
  },
];
const maxSeeds = 30;

function run({ nodes, faults: kinds, maxIntervalMs = 500, tuning }: Mix, seed: number) {
  const faults = { kinds, maxIntervalMs, maxDurationMs: 600, minStableMs: 0 };
  return new SimCluster(Machines, seed, { nodes, runMs: 6_000, faults, ...tuning }).run();
}

describe("nodes that exchange Raft messages share one history, and the cluster recovers", () => {
  test.each(sampleCases(mixes).map((mix) => [mix.name, mix] as const))("%s", async (_, mix) => {
    const minSeeds = getSampleSize(mix.seeds ?? 2);
    let missing = mix.expected;
    for (let seed = 1; seed <= (missing.length > 0 ? maxSeeds : minSeeds); seed++) {
      const { faults } = await run(mix, seed);
      missing = missing.filter((name) => !(name in faults));
    }
    expect(missing).toEqual([]);
  });
});

test("a run is deterministic, including its keys and cluster IDs", async () => {
  const first = await run(mixes[1]!, 1);
  expect(await run(mixes[1]!, 1)).toEqual(first);
});
