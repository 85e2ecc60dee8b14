import { describe, expect, test } from "vitest";
import { CoreSimulation } from "./coreSimulation.js";
import { leaseTuning, memberTuning } from "./coreTuning.js";
import { sampleOf } from "../../support/thorough.js";

/** `npm run sim -- --core` runs more. */
const maxSeeds = sampleOf(100);
const seedsPerTest = 10;

describe("clusters of cores under faults keep Raft's invariants, and recover", () => {
  for (let first = 1; first <= maxSeeds; first += seedsPerTest) {
    const last = first + seedsPerTest - 1;
    test(`seeds ${first} to ${last}`, () => {
      for (let seed = first; seed <= last; seed++) {
        expect(new CoreSimulation(seed).run().committed).toBeGreaterThan(0);
      }
    });
  }
});

/** Most bugs of leases show within the first ten seeds. */
const maxLeaseSeeds = sampleOf(50);

test("no other leader is elected during a lease", () => {
  for (let seed = 1; seed <= maxLeaseSeeds; seed++) {
    const { readsConfirmed } = new CoreSimulation(seed, { tuning: leaseTuning }).run();
    expect(readsConfirmed).toBeGreaterThan(0);
  }
});

/** Most bugs of changes show within the first ten seeds. */
const maxMemberSeeds = sampleOf(50);

test("members come and go while leaders crash, and no committed entry is lost", () => {
  let removals = 0;
  let jointCrashes = 0;
  for (let seed = 1; seed <= maxMemberSeeds; seed++) {
    const { members } = new CoreSimulation(seed, { tuning: memberTuning }).run();
    removals += members.removals;
    jointCrashes += members.jointCrashes;
  }
  expect(removals).toBeGreaterThan(maxMemberSeeds);
  expect(jointCrashes).toBeGreaterThan(maxMemberSeeds / 4);
});

describe("a run is determined by its seed", () => {
  test("the same seed gives the same run", () => {
    const first = new CoreSimulation(7).run();
    expect(new CoreSimulation(7).run()).toEqual(first);
    expect(first.events).toBeGreaterThan(1000);
  });

  test("another seed gives another run", () => {
    expect(new CoreSimulation(8).run().traceHash).not.toBe(new CoreSimulation(7).run().traceHash);
  });
});
