import { readFile, writeFile } from "node:fs/promises";
import path from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { KVDescriptor } from "../../kvserver/etcd/gen/services.js";
import { Caller, type Outcome } from "../kvserver/etcd/caller.js";
import { eventually } from "../support/eventually.js";
import { freePorts } from "../support/freePorts.js";
import { ProcessCluster } from "../support/processCluster.js";

test("clients of etcd can write at every node while the cluster key is exchanged", async () => {
  const cluster = await ProcessCluster.create(3);
  onTestFinished(() => cluster.destroy());
  const ports = await freePorts(3);
  const nodes = ports.map((port, id) => cluster.start(id, [], `export KV_ETCD_PORT=${port}`));
  const callers = ports.map((port) => new Caller(`127.0.0.1:${port}`));
  onTestFinished(() => callers.forEach((caller) => caller.close()));
  const putEverywhere = (): Promise<Outcome[]> =>
    Promise.all(
      callers.map((caller) => caller.call(KVDescriptor, "Put", { key: Buffer.from("k") })),
    );
  await eventually("puts", async () => (await putEverywhere()).every((put) => "reply" in put));

  const file = path.join(cluster.dataDir, "cluster.key");
  const text = await readFile(file, "utf8");
  const [old = ""] = /^key=.*$/m.exec(text) ?? [];
  const key = `key=${"5a".repeat(32)}`;
  for (const [step, keys] of [`${old}\n${key}`, `${key}\n${old}`, key].entries()) {
    await writeFile(file, text.replace(old, keys));
    await eventually("all nodes have read the new key", async () =>
      nodes.every(({ output }) => output.split(`read ${file} again`).length > step + 1),
    );
    for (const outcome of await putEverywhere()) expect(outcome).toHaveProperty("reply");
  }
});
