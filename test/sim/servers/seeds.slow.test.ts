import { describe, expect, test } from "vitest";
import { getSampleSize } from "../../support/thorough.js";
import { SimCluster } from "../simCluster.js";
import { Servers } from "./servers.js";

/** Use `npm run sim` to run more seeds. */
const seeds = Array.from({ length: getSampleSize(25) }, (_, at) => at + 1);
// Clerks that log in to a cluster without an ID.
seeds.push(26);
// Large writes on slow links, while the leader keeps changing.
seeds.push(4992);

describe("full servers under faults stay linearizable, preserve Raft's invariants, and recover", () => {
  test.each(seeds)("seed %i", async (seed) => {
    expect((await new SimCluster(Servers, seed).run()).committed).toBeGreaterThan(0);
  });
});

describe("a full-server run is deterministic", () => {
  test("the same seed gives the same trace, and another seed a different one", async () => {
    const first = await new SimCluster(Servers, 15).run();
    expect(await new SimCluster(Servers, 15).run()).toEqual(first);
    expect((await new SimCluster(Servers, 8).run()).traceHash).not.toBe(first.traceHash);
  });
});
