import { expect, it } from "vitest";
import { Reflection_Stub } from "../../rpc/services/gen/services.js";
import { Health_Stub, ServingStatus } from "../../rpc/services/index.js";
import { patiently } from "../support/eventually.js";
import { startNodes } from "../support/fixtures.js";

/** The health and reflection services of a node, for load balancers and `mprpc-raft call`. */

it("a node reports its health until it stops, and exposes its schema through reflection", async () => {
  const cluster = await startNodes(1);
  const channel = cluster.channel(0);
  const health = new Health_Stub(channel);
  // A new node is ready only once it has committed its member list.
  await expect
    .poll(() => health.Check({}), patiently)
    .toMatchObject({ status: ServingStatus.SERVING });
  const reflection = new Reflection_Stub(channel);
  const { services } = await reflection.ListServices({});
  expect(services.map(({ name }) => name)).toEqual([
    "nodeHandshake",
    "raftRpc",
    "kvServerRpc",
    "KeyValue",
    "Access",
    "KvMaintenance",
    "Cluster",
    "Maintenance",
    "Forwarding",
    "Health",
    "Reflection",
  ]);
  const { file_descriptor_set } = await reflection.GetSchema({ service: "kvServerRpc" });
  expect(file_descriptor_set.length).toBeGreaterThan(0);

  const watch = health.Watch({});
  const statuses: unknown[] = [];
  for await (const { status } of watch) {
    statuses.push(status);
    if (statuses.length === 1) void cluster.stop(0);
  }
  expect(statuses).toEqual([ServingStatus.SERVING, ServingStatus.NOT_SERVING]);
});
