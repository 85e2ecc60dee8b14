import { spawnSync } from "node:child_process";
import { expect, onTestFinished, test } from "vitest";
import { eventually } from "../../../support/eventually.js";
import { requestHttp } from "../../../support/httpClient.js";
import { InProcessCluster, quickElections } from "../../../support/inProcessCluster.js";
import { hasPromtool, runPromtool, toSeries } from "../../../system/processes/alerts.js";

async function start(size: number, settings = {}) {
  const cluster = await InProcessCluster.start(size, settings, { etcd: true });
  onTestFinished(() => cluster.close());
  const url = `http://${cluster.etcdAddresses[0]}`;
  const scrape = async (): Promise<string> => (await requestHttp(`${url}/metrics`)).text;
  const get = async (name: string): Promise<number> =>
    Number(new RegExp(`^${name} (.*)`, "m").exec(await scrape())?.[1]);
  const put = (key: string, value = "") =>
    requestHttp(`${url}/v3/kv/put`, {
      body: JSON.stringify({ key: btoa(key), value: btoa(value) }),
    });
  return { cluster, scrape, get, put };
}

test("etcd's metrics report elections, the loss of the quorum, and failed writes", async () => {
  const { cluster, scrape, get, put } = await start(2, {
    ...quickElections,
    requestTimeoutMs: 200,
  });
  await eventually("a leader", async () => (await get("etcd_server_has_leader")) === 1);
  const getChanges = () => get("etcd_server_leader_changes_seen_total");
  const changes = await getChanges();
  await cluster.changeLeader();
  await eventually("the election to be counted", async () => (await getChanges()) > changes);
  await cluster.stop(1);
  await eventually("no leader", async () => (await get("etcd_server_has_leader")) === 0);
  await put("");
  expect(await get("etcd_server_proposals_failed_total")).toBe(0);
  await put("key");
  expect(await get("etcd_server_proposals_failed_total")).toBe(1);
  for (const code of ["InvalidArgument", "Unavailable"])
    expect(await scrape()).toContain(
      `grpc_server_handled_total{grpc_code="${code}",grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"} 1`,
    );
});

test("the database size reaches the quota with the data, but not with the history", async () => {
  const { get, put } = await start(1, { maxDataBytes: 100_000 });
  expect(await get("etcd_server_quota_backend_bytes")).toBe(100_000);
  for (let i = 0; i < 3; i++) await put("a", `${i}`.repeat(60_000));
  expect(await get("etcd_mvcc_db_total_size_in_bytes")).toBeLessThan(70_000);
  await put("b", "v".repeat(60_000));
  expect(await get("etcd_mvcc_db_total_size_in_bytes")).toBeGreaterThan(100_000);
});

test.runIf(hasPromtool)("promtool accepts and evaluates etcd's metrics", async () => {
  const { scrape, put } = await start(1);
  await put("key");
  const input = (await scrape()).match(/^(# \w+ )?(etcd|grpc)_.*\n/gm)!.join("");
  const lint = spawnSync("promtool", ["check", "metrics"], { input, encoding: "utf8" });
  expect(lint).toMatchObject({ status: 0, stderr: "" });
  const checks = [
    "histogram_quantile(0.99, etcd_disk_wal_fsync_duration_seconds_bucket) > 0",
    "etcd_mvcc_db_total_size_in_bytes < etcd_server_quota_backend_bytes",
    "etcd_mvcc_db_total_size_in_use_in_bytes == etcd_mvcc_db_total_size_in_bytes",
    'grpc_server_handled_total{grpc_code="OK"} == 1',
  ].map((query) => ({ expr: `count(${query})`, exp_samples: [{ labels: "{}", value: 1 }] }));
  expect(await runPromtool([], toSeries(input, input, 1), checks)).toContain("SUCCESS");
});
