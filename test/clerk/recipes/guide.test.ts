import { expect, test } from "vitest";
import { whileLeader, type Task } from "../../../clerk/recipes/index.js";
import { eventually } from "../../support/eventually.js";
import { evaluateGuide } from "../../support/guideCode.js";
import { startCluster } from "./support.js";

test("the guide's importer imports a change that was made while nobody was the leader", async () => {
  const clerk = (await startCluster()).clerk();
  const startImporter = () =>
    evaluateGuide("recipes.md", /^const importer = .*?^}\);$/gms, "importer", {
      clerk,
      whileLeader,
    }) as Task;
  for (const value of ["before the first leader", "during a takeover"]) {
    const { revision } = await clerk.put("source", value);
    const importer = startImporter();
    await eventually("the import", async () => Number(await clerk.get("imported")) >= revision);
    await importer.stop();
    expect(await clerk.election("importer").leader()).toBeUndefined();
  }
});
