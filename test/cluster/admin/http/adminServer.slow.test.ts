import { once } from "node:events";
import { request as httpRequest, type IncomingMessage } from "node:http";
import { hostname } from "node:os";
import { text as readText } from "node:stream/consumers";
import { afterAll, beforeAll, expect, it } from "vitest";
import { Queue } from "../../../../clerk/recipes/index.js";
import type { Overview } from "../../../../cluster/admin/apiTypes.js";
import { startTestCluster, type TestCluster } from "../../../../embed/testing/index.js";
import type { KeyPage, KeyView, LeaseList } from "../../../../kvserver/api/admin/storeApiTypes.js";
import { AccessMethods } from "../../../../proto/index.js";
import { MprpcChannel } from "../../../../rpc/mprpcChannel.js";
import { callUnary } from "../../../../rpc/stub.js";
import { rawClient } from "../../../rpc/support.js";
import { getAdminLink, toAuthorization } from "../../../support/adminLink.js";
import {
  eventually,
  patiently,
  waitForDiagnosis,
  waitTimeoutMs,
} from "../../../support/eventually.js";
import { freePorts } from "../../../support/freePorts.js";

let cluster: TestCluster;
let port: number;
let login: Record<string, string>;

beforeAll(async () => {
  [port] = (await freePorts(1)) as [number];
  const settings = { adminPort: port, clusterName: "Zürich staging" };
  cluster = await startTestCluster({ nodes: 1, settings });
  const { host, port: nodePort } = cluster.nodes[0]!;
  login = toAuthorization(await getAdminLink(`${host}:${nodePort}`, `http://127.0.0.1:${port}`));
});

afterAll(() => cluster.close());

/** Uses `node:http`, because `fetch` would not send some of these headers. */
async function get(path: string, headers: Record<string, string> = {}, method = "GET") {
  const sent = httpRequest({ host: "127.0.0.1", port, path, headers, method }).end();
  const [response] = (await once(sent, "response")) as [IncomingMessage];
  return { status: response.statusCode, text: await readText(response) };
}

async function json<T>(path: string): Promise<T> {
  const { status, text } = await get(path, login);
  expect(status).toBe(200);
  return JSON.parse(text) as T;
}

const base64 = (text: string): string => Buffer.from(text).toString("base64url");

it("reports liveness and readiness", async () => {
  expect(await get("/livez")).toEqual({ status: 200, text: "ok\n" });
  await expect.poll(() => get("/readyz"), patiently).toEqual({ status: 200, text: "ok\n" });
  // A double slash arises when a path is appended to a base URL with a trailing slash.
  expect(await get("//readyz")).toEqual({ status: 200, text: "ok\n" });
  expect((await get("//")).status).not.toBe(500);
});

it("serves new and active clients however many silent connections there are", async () => {
  const events = await fetch(`http://127.0.0.1:${port}/api/events`);
  const reader = events.body!.getReader();
  const silent = [];
  for (let i = 0; i < 300; i++) silent.push(await rawClient(port));
  await silent[0]!.ended();
  expect((await fetch(`http://127.0.0.1:${port}/livez`)).status).toBe(200);
  for (let i = 0; i < 2; i++) expect((await reader.read()).done).toBe(false);
  await reader.cancel();
});

it("serves a cluster overview and streams updates", async () => {
  const overview = await waitForDiagnosis(async () => {
    const found = await json<Overview>("/api/overview");
    expect(found).toMatchObject({ leader: 0, findings: [] });
    return found;
  });
  expect(overview).toMatchObject({ node: 0, verdict: "ok", faultTolerance: 0 });
  expect(overview.clusterName).toBe("Zürich staging");
  expect(overview.nodes).toMatchObject([{ id: 0, role: "leader", isSelf: true, reachable: true }]);

  const events = await fetch(`http://127.0.0.1:${port}/api/events`);
  const reader = events.body!.getReader();
  let text = "";
  while (text.split("\n\n").length < 3)
    text += Buffer.from((await reader.read()).value ?? []).toString();
  expect(text).toMatch(/^data: \{"nowMs":.*\}\n\ndata: \{"nowMs":/);
  await reader.cancel();
});

it("shows the key tree, a value and its history", async () => {
  const clerk = cluster.clerk();
  for (const key of ["jobs/1", "jobs/2", "jobs/done/3", "x"]) await clerk.put(key, "old");
  await clerk.delete("x");
  await clerk.put("x", "new");
  const root = await json<KeyPage>("/api/keys");
  expect(root.entries).toMatchObject([
    { kind: "prefix", name: "jobs/", keys: 3, bytes: 32, afterBase64: null },
    { kind: "key", name: "x", bytes: 4 },
  ]);
  expect(root.afterBase64).toBeNull();
  const jobs = await json<KeyPage>(`/api/keys?prefix=${base64("jobs/")}`);
  expect(jobs.entries.map(({ name }) => name)).toEqual(["jobs/1", "jobs/2", "jobs/done/"]);
  expect((await json<KeyPage>(`/api/keys?prefix=${base64("jobs/do")}`)).breadcrumbs).toEqual([
    { name: "jobs/", prefixBase64: base64("jobs/") },
    { name: "do", prefixBase64: base64("jobs/do") },
  ]);
  const view = await json<KeyView>(`/api/key?key=${base64("x")}`);
  expect(view).toMatchObject({ key: "x", value: "new", valueBytes: 3, version: 1 });
  expect(view.history!.map(({ value }) => value)).toEqual(["new", null, "old"]);
  expect((await get(`/api/key?key=${base64("y")}`, login)).status).toBe(404);
});

it("paginates keys", async () => {
  const clerk = cluster.clerk();
  const names = Array.from({ length: 450 }, (_, i) => `many/${1000 + i}`);
  await Promise.all(names.map((name) => clerk.put(name, "")));
  const seen: string[] = [];
  let after = "";
  for (;;) {
    const path = `/api/keys?prefix=${base64("many/")}&after=${after}`;
    const { entries, afterBase64 } = await json<KeyPage>(path);
    seen.push(...entries.map(({ name }) => name));
    if (afterBase64 === null) break;
    after = afterBase64;
  }
  expect(seen).toEqual(names);
});

it("shows locks, their holders and waiters, and watchers", async () => {
  const [first, second] = [cluster.clerk(), cluster.clerk()];
  const lock = await first.lock("door");
  const stopped = new AbortController();
  const waiting = second.lock("door", { signal: stopped.signal }).catch(() => {});
  const { leases, watchers } = await eventually("the second client to wait", async () => {
    const found = await json<LeaseList>("/api/leases");
    return (
      found.leases.some(({ locks }) => locks[0]?.waiting === 1) &&
      found.watchers.length > 0 &&
      found
    );
  });
  const holder = { value: `${hostname()} ${process.pid}`, token: lock.token };
  expect(leases.flatMap(({ locks }) => locks)).toMatchObject([
    { name: ".mprpc/locks/door", holder, waiting: 1 },
    { name: ".mprpc/locks/door", holder: null, waiting: 1 },
  ]);
  await eventually("the lock to age", async () => {
    return (await json<LeaseList>("/api/leases")).leases[0]!.locks[0]!.holder!.ageMs > 0;
  });
  expect(leases[0]!.leftMs).toBeGreaterThan(0);
  expect(watchers[0]!.ranges[0]).toContain("door");
  stopped.abort();
  await waiting;
  await lock.release();
});

it("does not mistake the workers of a queue for the holders of a lock", async () => {
  const clerk = cluster.clerk();
  const queue = new Queue(clerk.namespace("shop/"), "emails");
  for (let count = 0; count < 3; count++) queue.work(() => {});
  await eventually("the workers to start", async () => (await queue.counts()).workers === 3);
  await clerk.lock("queues/emails/workers");
  const { leases } = await json<LeaseList>("/api/leases");
  await clerk.close();
  expect(leases.flatMap(({ locks }) => locks)).toMatchObject([
    { name: expect.stringContaining(".mprpc/locks/") },
  ]);
});

it("reports how many leases it omits, since one of them may hold a lock", async () => {
  const clerk = cluster.clerk();
  await Promise.all(Array.from({ length: 1_000 }, () => clerk.lease({ ttlMs: waitTimeoutMs })));
  const lock = await clerk.lock("late");
  const { leases, omittedCount } = await json<LeaseList>("/api/leases");
  expect(leases.some(({ locks }) => locks.length > 0)).toBe(false);
  expect(omittedCount).toBeGreaterThan(0);
  await lock.release();
  await clerk.close();
});

it("exposes Prometheus metrics", async () => {
  await cluster.clerk().put("measured", "1");
  const { text } = await get("/metrics");
  for (const line of [
    /^mprpc_write_seconds_count [1-9]/m,
    /^mprpc_write_stage_seconds_bucket\{stage="disk",le="0.001"\} \d/m,
    /^mprpc_log_sync_seconds_sum \d+\.\d/m,
    /^mprpc_requests_total\{method="KeyValue\.Write",status="OK"\} [1-9]/m,
    /^mprpc_is_leader 1$/m,
    /^process_cpu_seconds_total /m,
  ])
    expect(text).toMatch(line);
});

it("rejects cross-origin requests and DNS rebinding", async () => {
  for (const headers of [
    { host: "evil.example:80" },
    { "sec-fetch-site": "cross-site", "sec-fetch-mode": "cors" },
    { origin: "http://evil.example" },
    { origin: "null" },
  ]) {
    expect((await get("/api/keys", { ...login, ...headers })).status).toBeGreaterThan(400);
    expect((await get("/metrics", headers)).status).toBeGreaterThan(400);
  }
  expect(
    (await get("/", { "sec-fetch-site": "cross-site", "sec-fetch-mode": "navigate" })).status,
  ).toBe(200);
  expect((await get("/api/overview", { host: `localhost:${port}` })).status).toBe(200);
  expect((await get("/api/overview", {}, "POST")).status).toBe(405);
});

it("exempts only the UI's files from the check of Origin", async () => {
  // A reverse proxy replaces Host, and forwards the browser's Origin.
  const origin = "https://ops.example";
  for (const path of ["/", "/main.js", "/style.css"]) {
    expect((await get(path, { origin })).status).toBe(200);
    expect((await get(path, { origin }, "POST")).status).toBe(405);
    expect((await get(path, { origin, "sec-fetch-site": "cross-site" })).status).toBe(403);
  }
  for (const path of ["/api/keys", "/api/events", "/metrics", "/livez", "/main.js/../api/keys"])
    expect((await get(path, { ...login, origin })).status).toBe(403);
});

it("tells a reverse proxy not to buffer the event stream", async () => {
  const events = await fetch(`http://127.0.0.1:${port}/api/events`);
  await events.body!.cancel();
  expect(events.headers.get("x-accel-buffering")).toBe("no");
});

// Must be the last test, because it enables access control.
it("stops streaming to a user whose permission was revoked", async () => {
  const events = await fetch(`http://127.0.0.1:${port}/api/events`);
  const channel = new MprpcChannel({ addresses: () => cluster.nodes });
  const add_secret = { user: "root", id: Uint8Array.of(1), password: "secret", is_token: false };
  const change = { set_user: { name: "root", admin: true }, add_secret };
  await callUnary(channel, AccessMethods.Change, change);
  channel.close();
  // Resolves only when the node closes the stream.
  expect(await events.text()).toContain("data: ");
  expect((await get("/api/overview")).status).toBe(401);
});
