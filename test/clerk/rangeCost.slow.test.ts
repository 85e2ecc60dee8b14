/** Each range of a transaction is charged for the transaction's earlier writes. */

import { expect, onTestFinished, test } from "vitest";
import type { KeyRange } from "../../clerk/index.js";
import { startTestCluster } from "../../embed/testing/index.js";

const acceptedSteps = 3_000;
const rejectedSteps = 3_200;

function deleteGroups(steps: { deleteRange(range: KeyRange): unknown }, count: number): void {
  for (let group = 0; group < count; group++) steps.deleteRange({ prefix: `group/${group}/` });
}

test("too many deleteRange steps fail with an error that names the rule", async () => {
  const cluster = await startTestCluster({ nodes: 1 });
  onTestFinished(() => cluster.close());
  const clerk = cluster.clerk();
  const filling = clerk.transaction();
  for (let group = 0; group < rejectedSteps; group++) filling.put(`group/${group}/key`, "");
  await filling.commit();
  const commit = (count: number): Promise<unknown> => {
    const steps = clerk.transaction();
    deleteGroups(steps, count);
    return steps.commit();
  };

  const rejection = {
    code: "TOO_MANY_KEYS",
    message: expect.stringContaining("counts the transaction's earlier writes"),
  };
  await expect(commit(rejectedSteps)).rejects.toMatchObject(rejection);
  await expect(clerk.transact((tx) => deleteGroups(tx, rejectedSteps))).rejects.toMatchObject(
    rejection,
  );
  await commit(acceptedSteps);
  expect(await clerk.count({ prefix: "group/" })).toBe(rejectedSteps - acceptedSteps);
});
