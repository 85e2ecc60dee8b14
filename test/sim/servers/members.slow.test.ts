import { expect, test } from "vitest";
import { getSampleSize } from "../../support/thorough.js";
import type { MemberTuning } from "../nodeKind.js";
import { SimCluster } from "../simCluster.js";
import { Servers } from "./servers.js";

const minRuns = getSampleSize(15);
const maxRuns = 15;
const members: MemberTuning = { maxIntervalMs: 300, maxVoters: 5, maxIds: 12 };

test("servers join, change address and leave under client load", async () => {
  let removals = 0;
  // About half of the seeds remove no member, so a small sample may have to be extended.
  for (let seed = 1; seed <= minRuns || (removals <= minRuns && seed <= maxRuns); seed++) {
    const tuning = { members, nodes: 3, oldVersionNodes: 0, links: null, steady: null, kv: {} };
    const result = await new SimCluster(Servers, seed, tuning).run();
    expect(result.responded).toBeGreaterThan(0);
    removals += result.members.removals;
  }
  expect(removals).toBeGreaterThan(minRuns);
});
