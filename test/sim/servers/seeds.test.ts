import { describe, expect, test } from "vitest";
import { SimCluster } from "../simCluster.js";
import { Servers } from "./servers.js";
import { sampleOf } from "../../support/thorough.js";

/** `npm run sim` runs more. */
const seeds = Array.from({ length: sampleOf(25) }, (_, at) => at + 1);

describe("whole servers under faults stay linearizable, keep Raft's invariants, and recover", () => {
  test.each(seeds)("seed %i", async (seed) => {
    expect((await new SimCluster(Servers, seed).run()).committed).toBeGreaterThan(0);
  });
});

describe("a run of whole servers is determined by its seed", () => {
  test("the same seed takes the same course, another seed another", async () => {
    const first = await new SimCluster(Servers, 15).run();
    expect(await new SimCluster(Servers, 15).run()).toEqual(first);
    expect((await new SimCluster(Servers, 8).run()).traceHash).not.toBe(first.traceHash);
  });
});
