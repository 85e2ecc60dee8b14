import { expect, test } from "vitest";
import type { Overview } from "../../../cluster/admin/apiTypes.js";
import { eventually } from "../../support/eventually.js";
import { startProcesses } from "../../support/fixtures.js";

test("an overview does not miss a leader that its node knows, although a poll waits for a frozen one", async () => {
  const cluster = await startProcesses(3, [], { admin: true });
  const frozen = await cluster.leader();
  const id = (frozen + 1) % 3;
  const read = async (): Promise<Overview> =>
    (await (await fetch(new URL("api/overview", cluster.adminUrl(id)))).json()) as Overview;
  const events = await fetch(new URL("api/events", cluster.adminUrl(id)));
  await eventually("the first leader", async () => (await read()).leader === frozen);
  cluster.pause(frozen);
  await cluster.leader((leader) => leader !== frozen);
  const { nowMs } = await read();
  let next = await read();
  await eventually("the end of a poll", async () => (next = await read()).nowMs > nowMs);
  expect(next.findings.map((finding) => finding.id)).not.toContain("no-leader");
  await events.body!.cancel();
});

test("the first overview is not from a poll before its request, which may predate the election", async () => {
  const cluster = await startProcesses(1, [], { admin: true });
  await cluster.leader();
  const askedMs = Date.now();
  const response = await fetch(new URL("api/overview", cluster.adminUrl(0)));
  const { nowMs, staleCause } = (await response.json()) as Overview;
  expect(staleCause).toBeNull();
  expect(nowMs).toBeGreaterThanOrEqual(askedMs);
});
