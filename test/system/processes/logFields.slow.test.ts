import { expect, test } from "vitest";
import { addNode, removeNode } from "../../support/clusterCalls.js";
import { eventually } from "../../support/eventually.js";
import { startProcesses } from "../../support/fixtures.js";

test("the log field `node` is always the writer, and no line repeats a field", async () => {
  const cluster = await startProcesses(3);
  await cluster.client.put("x", "1");
  await addNode(cluster);
  const started = [...cluster.processes.values()];
  await removeNode(cluster, 3);

  // After the failover, the old leader returns without its data.
  const old = await cluster.leader();
  await cluster.stop(old);
  await cluster.client.put("x", "2");
  await cluster.wipe(old);
  started.push(cluster.start(old));
  await cluster.logs(old, " connected");
  await eventually("the new member key to be recorded", async () =>
    started.some(({ output }) => output.includes("recording its new member key")),
  );

  for (const { id, output } of started) {
    const lines = output.match(/^\{.*\}(?=\n)/gm) ?? [];
    expect(lines).toContainEqual(expect.stringMatching(/"member":(\d).*"node \1 connected"/));
    for (const line of lines) {
      const fields = JSON.parse(line) as object;
      expect(fields).toEqual("node" in fields ? { ...fields, node: id } : fields);
      expect(JSON.stringify(fields)).toBe(line);
    }
  }
});

test("a node logs where its data is, and whether it starts without any", async () => {
  const cluster = await startProcesses(1);
  await cluster.logs(0, `node 0 is new: it has no data in ${cluster.dataDir}`);
  await cluster.client.put("x", "1");
  await cluster.stop(0);
  const restarted = cluster.start(0);
  await cluster.logs(0, `"dataDir":"${cluster.dataDir}"`);
  expect(restarted.output).not.toContain("is new");
});
