import { describe, expect, test } from "vitest";
import { getSampleSize } from "../../support/thorough.js";
import { SimCluster } from "../simCluster.js";
import { Cores } from "./cores.js";
import { leaseTuning, memberTuning, type CoreTuning } from "./coreTuning.js";

/** Use `npm run sim -- --core` to run more seeds. */
const maxSeeds = getSampleSize(100);
const seedsPerTest = 10;

const run = (seed: number, tuning?: Partial<CoreTuning>) =>
  new SimCluster(Cores, seed, tuning).run();

describe("Raft cores under faults preserve the invariants and recover", () => {
  for (let first = 1; first <= maxSeeds; first += seedsPerTest) {
    const last = first + seedsPerTest - 1;
    test(`seeds ${first} to ${last}`, async () => {
      for (let seed = first; seed <= last; seed++) {
        expect((await run(seed)).committed).toBeGreaterThan(0);
      }
    });
  }
});

/** Most lease bugs surface within the first ten seeds. */
const maxLeaseSeeds = getSampleSize(50);

test("no other leader is elected during a lease", async () => {
  for (let seed = 1; seed <= maxLeaseSeeds; seed++) {
    const { readsConfirmed } = await run(seed, leaseTuning);
    expect(readsConfirmed).toBeGreaterThan(0);
  }
});

/** Only about a third of the runs crash a leader during joint consensus, so use at least 25 seeds. */
const maxMemberSeeds = Math.max(25, getSampleSize(50));

test("no committed entry is lost when leaders crash during membership changes", async () => {
  let removals = 0;
  let jointCrashes = 0;
  for (let seed = 1; seed <= maxMemberSeeds; seed++) {
    const { members } = await run(seed, memberTuning);
    removals += members.removals;
    jointCrashes += members.jointCrashes;
  }
  expect(removals).toBeGreaterThan(maxMemberSeeds);
  expect(jointCrashes).toBeGreaterThan(maxMemberSeeds / 4);
});

describe("a run is determined by its seed", () => {
  test("the same seed gives the same run", async () => {
    const first = await run(7);
    expect(await run(7)).toEqual(first);
    expect(first.events).toBeGreaterThan(1000);
  });

  test("another seed gives another run", async () => {
    expect((await run(8)).traceHash).not.toBe((await run(7)).traceHash);
  });
});
