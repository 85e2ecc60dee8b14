import { execFile } from "node:child_process";
import { mkdtemp, readdir, rmdir } from "node:fs/promises";
import { tmpdir } from "node:os";
import path from "node:path";
import { setImmediate } from "node:timers/promises";
import { promisify } from "node:util";
import { expect, it } from "vitest";
import { Clerk } from "../../../clerk/index.js";
import { startTestCluster } from "../../../embed/testing/index.js";
import { eventually } from "../../support/eventually.js";

it("keeps its data across a full restart", async () => {
  await using cluster = await startTestCluster();
  const clerk = cluster.clerk();
  await clerk.put("x", "1");
  for (const id of [0, 1, 2]) {
    await cluster.stop(id);
    await clerk.append("x", "1");
    await cluster.start(id);
  }
  expect(await clerk.get("x")).toBe("1111");
});

it("stays available when the leader is partitioned, and the old leader catches up later", async () => {
  await using cluster = await startTestCluster();
  const clerk = cluster.clerk();
  await clerk.put("x", "before");
  const old = await cluster.leader();
  await using clerkOfOld = new Clerk([cluster.nodes[old]!]);
  cluster.cutOff(old);
  await clerk.put("x", "after");
  expect(await cluster.leader()).not.toBe(old);
  // The old leader cannot confirm its leadership. It returns the member list, which includes the new leader.
  expect(await clerkOfOld.get("x")).toBe("after");

  cluster.reconnect();
  const applied = await eventually("the old leader to catch up", async () => {
    const all = await clerk.status();
    const indexes = all.map(({ status }) => status?.lastApplied);
    return new Set(indexes).size === 1 && indexes;
  });
  expect(applied).not.toContain(undefined);
});

it("a partitioned minority elects no leader", async () => {
  await using cluster = await startTestCluster({ nodes: 5 });
  cluster.cutOff(0, 1);
  expect(await cluster.leader()).toBeGreaterThan(1);
  cluster.cutOff(2, 3, 4);
  expect(await cluster.leader()).toBeGreaterThan(1);
});

it("accepts node settings", async () => {
  await using cluster = await startTestCluster({
    nodes: 1,
    settings: { maxRequestBytes: 100_000 },
  });
  const put = cluster.clerk().put("x", Buffer.alloc(100_000));
  await expect(put).rejects.toMatchObject({ code: "TOO_LARGE" });
});

it("supports all features immediately after startup", async () => {
  await using cluster = await startTestCluster();
  const transaction = cluster.clerk().transaction().put("a", "1").put("b", "1");
  expect(await transaction.commit()).toMatchObject({ ok: true });
});

it("is isolated from other clusters", async () => {
  await using first = await startTestCluster({ nodes: 1 });
  await using second = await startTestCluster({ nodes: 1 });
  await first.clerk().put("x", "1");
  expect(await second.clerk().get("x")).toBeUndefined();
});

it("closes its Clerks", async () => {
  const cluster = await startTestCluster({ nodes: 1 });
  const clerk = cluster.clerk();
  await cluster.close();
  await expect(clerk.get("x")).rejects.toMatchObject({ code: "CLOSED" });
});

it("serializes start and stop calls that are not awaited", async () => {
  await using cluster = await startTestCluster({ nodes: 1 });
  await cluster.clerk().put("x", "1");
  void cluster.stop(0);
  const again = cluster.start(0);
  await expect(cluster.start(0)).rejects.toThrow("node 0 is already running");
  await again;
  expect(await cluster.clerk().get("x")).toBe("1");
});

it("can be closed while nodes are starting or stopping, as after a test timeout", async () => {
  const cluster = await startTestCluster();
  await cluster.stop(0);
  const changes = [cluster.start(0), cluster.stop(1)];
  await setImmediate();
  await cluster.close();
  await Promise.all(changes);
  await expect(cluster.start(0)).rejects.toThrow("is closed");
});

it("leaks no handles or files", async () => {
  const temporary = await mkdtemp(path.join(tmpdir(), "leaves-nothing-"));
  const module = new URL("../../../dist/embed/testing/index.js", import.meta.url).href;
  const code = `import { startTestCluster } from "${module}";
    const cluster = await startTestCluster();
    await cluster.clerk().put("x", "1");
    await cluster.close();`;
  const env = { ...process.env, TMPDIR: temporary };
  // Node.js exits only if no timers or sockets remain.
  await promisify(execFile)(process.execPath, ["--input-type=module", "-e", code], { env });
  expect(await readdir(temporary)).toEqual([]);
  await rmdir(temporary);
});

it("rejects invalid operations", async () => {
  const cluster = await startTestCluster({ nodes: 1 });
  await expect(cluster.start(0)).rejects.toThrow("node 0 is already running");
  await expect(cluster.stop(1)).rejects.toThrow("unknown node 1");
  expect(() => cluster.cutOff(1)).toThrow("unknown node 1");
  await cluster.close();
  await cluster.close();
});

it.each([
  [{ nodes: 0 }, "nodes must be a positive integer, not 0"],
  [{ settings: { heartbeatMs: -1 } }, "heartbeatMs is "],
  [{ settings: { heartbeat: 1 } }, "unknown setting heartbeat"],
])("rejects %j", async (options, message) => {
  await expect(startTestCluster(options)).rejects.toThrow(message);
});
