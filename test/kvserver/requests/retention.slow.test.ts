import { afterEach, expect, onTestFinished, test, vi } from "vitest";
import { command as doctor } from "../../../cli/doctor.js";
import { command as history } from "../../../cli/history.js";
import { diagnose } from "../../../cluster/admin/diagnosis/diagnosis.js";
import { KiB, MiB } from "../../../lib/bytes.js";
import { platform } from "../../../lib/platform.js";
import { KvMaintenanceMethods } from "../../../proto/index.js";
import { OperationKind } from "../../../proto/keyValue.js";
import { RpcStatus } from "../../../rpc/status.js";
import { callUnary } from "../../../rpc/stub.js";
import { start } from "../../embed/instances.js";
import { addUser, startSecured } from "../../support/access.js";
import { bytes } from "../../support/bytes.js";
import { eventually } from "../../support/eventually.js";
import { closeAfterTest, startNodes } from "../../support/fixtures.js";
import { freePorts } from "../../support/freePorts.js";
import { InProcessCluster } from "../../support/inProcessCluster.js";
import { tempDir } from "../../support/tempDir.js";
import { outputOf, runInTerminal } from "../../support/terminal.js";

afterEach(() => void vi.restoreAllMocks());

test("the retention policy takes effect at once, is reported, and survives a restart", async () => {
  const cluster = await startNodes(1, { snapshotLogBytes: 1 });
  const clerk = cluster.clerk();
  const file = ["-f", cluster.nodesFile];
  const { revision } = await clerk.put("key", "first");
  for (let i = 0; i < 5; i++) await clerk.put("key", new Uint8Array(KiB));
  expect(await outputOf(runInTerminal(history, [...file, "--max-age", "2h"]))).toBe(
    "The history is retained for 2 hours, up to 1.0 GiB.\n",
  );
  expect(await clerk.get("key", { revision })).toBe("first");
  await outputOf(runInTerminal(history, [...file, "--max-bytes", "3KiB"]));
  await expect(clerk.get("key", { revision })).rejects.toMatchObject({ code: "COMPACTED" });
  const { out } = await runInTerminal(doctor, file);
  expect(out).toMatch(/^History: at least .* of 2 hours, 2.2 KiB of 3.0 KiB, from revision 6$/m);
  expect(out).toMatch(
    /^warning: The history reaches back at least .*, but may fall short of 2 hours$/m,
  );
  await cluster.restartAll();
  expect(await clerk.setRetention({})).toEqual({ maxAgeMs: 7_200_000, maxBytes: 3 * KiB });
  await expect(clerk.setRetention({ maxAgeMs: 2 ** 40 })).rejects.toMatchObject({
    code: "REJECTED",
  });
  expect((await runInTerminal(history, [...file, "--max-age", "5"])).code).toBe(2);
});

test.for([
  ["--max-bytes", "2GiB", "for up to 1 hour, up to 2.0 GiB"],
  ["--max-age", "1h", "for 1 hour, up to 1.0 GiB"],
] as const)(
  "the initial hour is not promised, and %s does not shorten it",
  async ([flag, value, policy]) => {
    const file = ["-f", (await startNodes(1)).nodesFile];
    expect(await outputOf(runInTerminal(history, file))).toBe(
      "The history is retained for up to 1 hour, up to 1.0 GiB.\n" +
        "Revisions older than five minutes are retained only up to 64.0 MiB, until a limit is set.\n",
    );
    expect((await runInTerminal(doctor, file)).out).toMatch(
      /^History: .* of up to 1 hour, .* of 1.0 GiB \(64.0 MiB beyond 5 min\),/m,
    );
    expect(await outputOf(runInTerminal(history, [...file, flag, value]))).toBe(
      `The history is retained ${policy}.\n`,
    );
  },
);

test.for([
  ["a server", async () => (await startNodes(1)).clerk()],
  ["an embedded node", async () => (await start({ dataDir: tempDir() })).clerk],
] as const)(
  "the history of %s is short below five minutes, or the age that was set",
  async ([, connect]) => {
    const clerk = await connect();
    const findShort = async (minutes: number): Promise<string | undefined> => {
      const node = (await clerk.status())[0]!;
      const full = { historyIsAtLimit: true, historyLimitBytes: 4 * MiB };
      const status = { ...node.status!, ...full, historyMs: minutes * 60_000 };
      const { findings } = diagnose([{ ...node, status }], Date.now());
      return findings.find(({ id }) => id === "history-short")?.what;
    };
    await clerk.put("key", "value");
    expect(await findShort(4)).toBe(
      "The history reaches back at least 4 min, but may fall short of 5 min",
    );
    expect(await findShort(6)).toBeUndefined();
    await clerk.setRetention({ maxBytes: 256 * MiB });
    expect(await findShort(6)).toBeUndefined();
    await clerk.setRetention({ maxAgeMs: 3_600_000 });
    expect(await findShort(6)).toBe(
      "The history reaches back at least 6 min, but may fall short of 1 hour",
    );
  },
);

test("only administrators may change the retention, and only members report a capacity", async () => {
  const cluster = closeAfterTest(await startSecured(1));
  await addUser(cluster, "writer", [{ prefix: bytes(""), read: true, write: true }]);
  const change = { maxBytes: MiB };
  await expect(cluster.clerkAs("writer").setRetention(change)).rejects.toThrow(/admin/);
  expect(await cluster.clerkAs("root").setRetention(change)).toMatchObject(change);
  const root = cluster.connect(0, { certs: "root" });
  for (const method of [KvMaintenanceMethods.ReportCapacity, KvMaintenanceMethods.KeepHistory])
    await expect(callUnary(root, method, {})).rejects.toMatchObject({
      status: RpcStatus.PERMISSION_DENIED,
    });
});

test("a retried write does not return compacted values", async () => {
  const cluster = await startNodes(1);
  const key = bytes("key");
  await cluster.write({ operations: [{ key, value: bytes("secret") }] });
  const operations = [{ kind: OperationKind.delete, key, previous: true }];
  const request = { clientId: bytes("client"), requestId: 1, operations };
  const { revision } = await cluster.write(request);
  expect((await cluster.write(request)).results[0]!.entries).toHaveLength(1);
  await cluster.write({ operations: [{ kind: OperationKind.compact, number: revision }] });
  expect(await cluster.write(request)).toMatchObject({ revision, results: [] });
});

test("when a follower is low on memory, the history shrinks, then puts fail until keys are deleted", async () => {
  const cluster = await startNodes(2);
  const clerk = cluster.clerk();
  const follower = await cluster.follower();
  const { storageQuota, machine } = cluster.node(follower).server;
  // 10 MiB more than the headroom, and freed memory is never returned.
  let availableBytes = 138 * MiB;
  const check = storageQuota.check.bind(storageQuota);
  vi.spyOn(platform, "measureMemory").mockReturnValue({
    totalBytes: Infinity,
    availableBytes: Infinity,
  });
  vi.spyOn(storageQuota, "check").mockImplementation(() => {
    availableBytes = Math.min(
      availableBytes,
      138 * MiB - machine.dataBytes - machine.data.historyBytes,
    );
    check({ totalBytes: 256 * MiB, availableBytes });
  });
  const value = new Uint8Array(MiB);
  for (let i = 0; i < 9; i++) await clerk.put("key0", value);
  await eventually("the report", async () => (await cluster.status()).limitingNode === follower);
  for (let i = 1; i < 10; i++) await clerk.put(`key${i}`, value);
  await eventually("a shorter history", async () => machine.data.historyBytes < 5 * MiB);
  await expect(clerk.put("key0", value)).rejects.toMatchObject({
    code: "STORE_FULL",
    message: expect.stringContaining(`node ${follower} is low on memory`),
  });
  await clerk.delete("key1");
  await clerk.put("key0", value);
});

test("one node that serves etcd clients lifts the age limit for good, unless one has been set", async () => {
  const environments: Record<string, string>[] = [{}, {}, {}];
  const cluster = await InProcessCluster.start(3, {}, { environments });
  onTestFinished(() => cluster.close());
  const clerk = cluster.clerk();
  const getMaxAge = async () => (await clerk.setRetention({})).maxAgeMs;
  const makeLeader = (id: number) =>
    eventually("the transfer", async () => {
      const leader = await cluster.leader();
      if (leader !== id) cluster.node(leader).raft.transferLeadership(id);
      return leader === id;
    });
  expect(await getMaxAge()).toBe(3_600_000);
  const follower = await cluster.follower();
  environments[follower]!["KV_ETCD_PORT"] = `${(await freePorts(1))[0]}`;
  await cluster.stop(follower);
  await cluster.start(follower);
  const { machine } = cluster.node(await cluster.leader()).server;
  await eventually("the policy", async () => machine.retention.maxAgeMs > 0);
  await cluster.stop(follower);
  await makeLeader(3 - follower - (await cluster.leader()));
  expect(await getMaxAge()).toBe(Infinity);

  await clerk.setRetention({ maxAgeMs: 60_000 });
  await cluster.start(follower);
  await makeLeader(follower);
  await clerk.put("key", "value");
  expect(await getMaxAge()).toBe(60_000);
});

test("where etcd clients are served, only its size limits the history by default", async () => {
  const cluster = await InProcessCluster.start(1, { snapshotLogBytes: 1 }, { etcd: true });
  onTestFinished(() => cluster.close());
  const clerk = cluster.clerk();
  const file = ["-f", cluster.nodesFile];
  expect(await clerk.setRetention({})).toEqual({ maxAgeMs: Infinity, maxBytes: 1024 * MiB });
  expect(await outputOf(runInTerminal(history, file))).toMatch(
    /^Revisions older than five minutes are retained only up to 64.0 MiB, until --max-bytes is set/m,
  );
  expect((await runInTerminal(doctor, file)).out).toContain("of 1.0 GiB (64.0 MiB beyond 5 min),");
  expect(await outputOf(runInTerminal(history, [...file, "--max-bytes", "1GiB"]))).toBe(
    "The history is retained indefinitely, up to 1.0 GiB.\n",
  );
  expect(await clerk.setRetention({ maxAgeMs: 60_000 })).toMatchObject({ maxAgeMs: 60_000 });
  const change = ["--max-age", "unlimited", "--max-bytes", "3KiB"];
  expect(await outputOf(runInTerminal(history, [...file, ...change]))).toBe(
    "The history is retained indefinitely, up to 3.0 KiB.\n",
  );
  for (let i = 0; i < 6; i++) await clerk.put("key", new Uint8Array(KiB));
  const { out } = await runInTerminal(doctor, file);
  expect(out).toMatch(/^History: at least [\d.]+ \w+, 2.2 KiB of 3.0 KiB/m);
  expect(out).toMatch(
    /^warning: The history reaches back at least .*, but may fall short of 5 min$/m,
  );
  await cluster.restartAll();
  expect(await clerk.setRetention({})).toMatchObject({ maxAgeMs: Infinity });
});

test("an embedded node warns of a short history only if the quota is the cause", async () => {
  const clerk = (await startNodes(1)).clerk();
  const node = (await clerk.status())[0]!;
  const warns = (historyLimitBytes: number): boolean => {
    const status = {
      ...node.status!,
      embedded: true,
      historyIsAtLimit: true,
      historyMs: 1,
      historyLimitBytes,
    };
    return diagnose([{ ...node, status }], Date.now()).findings.some(
      ({ id }) => id === "history-short",
    );
  };
  expect([node.status!.maxHistoryBytes, KiB].map(warns)).toEqual([false, true]);
});
