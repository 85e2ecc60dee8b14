import { expect, test } from "vitest";
import type { MemberTuning } from "../nodeKind.js";
import { SimCluster } from "../simCluster.js";
import { Servers } from "./servers.js";
import { getSampleSize } from "../../support/thorough.js";

const seeds = Array.from({ length: getSampleSize(15) }, (_, at) => at + 1);
const members: MemberTuning = { maxIntervalMs: 300, maxVoters: 5, maxIds: 12 };

test("servers join, change address and leave under client load", async () => {
  let removals = 0;
  for (const seed of seeds) {
    const tuning = { members, nodes: 3, oldVersionNodes: 0, links: null, kv: {} };
    const result = await new SimCluster(Servers, seed, tuning).run();
    expect(result.responded).toBeGreaterThan(0);
    removals += result.members.removals;
  }
  expect(removals).toBeGreaterThan(seeds.length);
});
