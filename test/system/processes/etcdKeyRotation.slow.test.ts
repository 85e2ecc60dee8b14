import { expect, test } from "vitest";
import { KVDescriptor } from "../../../kvserver/api/etcd/gen/services.js";
import { Caller, type Outcome } from "../../kvserver/api/etcd/caller.js";
import { eventually } from "../../support/eventually.js";
import { freePorts } from "../../support/freePorts.js";
import { closeAfterTest, createProcesses } from "../../support/fixtures.js";

test("etcd clients can write through every node during cluster key rotation", async () => {
  const cluster = await createProcesses(3);
  const ports = await freePorts(3);
  for (const [id, port] of ports.entries()) cluster.start(id, [], `export KV_ETCD_PORT=${port}`);
  const callers = ports.map((port) => closeAfterTest(new Caller(`127.0.0.1:${port}`)));
  const putEverywhere = (): Promise<Outcome[]> =>
    Promise.all(
      callers.map((caller) => caller.call(KVDescriptor, "Put", { key: Buffer.from("k") })),
    );
  await eventually("puts", async () => (await putEverywhere()).every((put) => "reply" in put));

  await cluster.rotateClusterKey(async () => {
    for (const outcome of await putEverywhere()) expect(outcome).toHaveProperty("reply");
  });
});
