import { expect, test } from "vitest";
import { isThorough } from "../../support/thorough.js";
import { SimCluster } from "../simCluster.js";
import { Recipes } from "./recipes.js";

/** The mutants run with `THOROUGH`, and stop at their first violation. */
const minSeeds = isThorough ? 40 : 8;
const maxSeeds = 40;
const cancelsAmidCrashes = "forced cancels, killed workers and crashed leaders in one run";

test("the recipes keep their guarantees while handlers misbehave and instances fail", async () => {
  let missing = [
    "restart app",
    "kill app",
    "pause app",
    "disconnect app",
    "set clock",
    "crash all",
    "crash leader",
    "job throws",
    "job gives up",
    "job hangs",
    "job ignores",
    "job kills",
    "job blocks",
    "job outlives its claim",
    "job canceled",
    "active job canceled",
    "running job canceled",
    "canceled ID reused",
    "commit after cancel",
    "forced cancel too late",
    cancelsAmidCrashes,
    "duplicate ID",
    "late commit",
    "commit rejected",
    "dead letter",
    "tick throws",
    "tick hangs",
    "tick ignores",
  ];
  for (let seed = 1; seed <= (missing.length > 0 ? maxSeeds : minSeeds); seed++) {
    const { faults } = await new SimCluster(Recipes, seed).run();
    missing = missing.filter((name) => !(name in faults));
    if (["active job canceled", "kill app", "crash leader"].every((name) => name in faults))
      missing = missing.filter((name) => name !== cancelsAmidCrashes);
  }
  expect(missing).toEqual([]);
});

test("a run is deterministic", async () => {
  const first = await new SimCluster(Recipes, 2).run();
  expect(await new SimCluster(Recipes, 2).run()).toEqual(first);
});
