import { execFile } from "node:child_process";
import { promisify } from "node:util";
import { describe, expect, onTestFinished, test } from "vitest";
import { httpRoutes } from "../../../../kvserver/api/etcd/httpRoutes.js";
import { hasOpenssl } from "../../../support/certificates.js";
import { eventually } from "../../../support/eventually.js";
import { sharePki } from "../../../support/fixtures.js";
import { requestHttp } from "../../../support/httpClient.js";
import { InProcessCluster, quickElections } from "../../../support/inProcessCluster.js";
import { hasTool } from "../../../support/tools.js";

async function start(size: number, settings = {}) {
  const cluster = await InProcessCluster.start(size, settings, { etcd: true });
  onTestFinished(() => cluster.close());
  await cluster.leader();
  const address = cluster.etcdAddresses[0]!;
  const send = async (path: string, body?: object): Promise<string> => {
    const options = body === undefined ? {} : { body: JSON.stringify(body) };
    const { status, text } = await requestHttp(`http://${address}${path}`, options);
    return `${status} ${text.trim()}`;
  };
  return { cluster, address, send };
}

test("every route names a method", async () => {
  const { send } = await start(1);
  for (const path of Object.keys(httpRoutes)) expect(await send(path)).toContain("use POST");
  expect(await send("/version")).toMatch(/^200 {"etcdserver":"3\.\d+\.\d+","etcdcluster":"3\./);
});

test("an alarm fails the health checks, unless it is excluded", async () => {
  const { send } = await start(1);
  await send("/v3/maintenance/alarm", { action: "ACTIVATE", memberID: 1, alarm: "CORRUPT" });
  expect(await send("/health")).toBe('503 {"health":"false","reason":"ALARM CORRUPT"}');
  expect(await send("/health?exclude=CORRUPT")).toMatch(/^200/);
  expect(await send("/readyz")).toMatch(/^503 \[-]data_corruption failed/);
  expect(await send("/livez")).toBe("200 ok");
});

test("a snapshot is streamed as lines of JSON", async () => {
  const { send } = await start(1);
  expect(await send("/v3/maintenance/snapshot", {})).toMatch(/^200 ({"result":.*"blob":.*\n?)+$/);
});

test("without a quorum, a node is live but not ready", async () => {
  const { cluster, send } = await start(2, { ...quickElections, requestTimeoutMs: 200 });
  await eventually("the node to be ready", async () => (await send("/readyz")) === "200 ok");
  await cluster.stop(1);
  await eventually("the node to have no leader", async () =>
    (await send("/health")).startsWith('503 {"health":"false","reason":"RAFT NO LEADER"}'),
  );
  expect(await send("/health?serializable=true")).toBe('200 {"health":"true","reason":""}');
  expect(await send("/livez")).toBe("200 ok");
  expect(await send("/readyz")).toMatch(
    /^503 .*\[\+]serializable_read ok\n\[-]linearizable_read f/s,
  );
  expect(await send("/readyz?exclude=linearizable_read")).toBe("200 ok");
});

describe.runIf(hasOpenssl && hasTool("curl"))("curl over TLS", () => {
  const pki = sharePki();

  test("authenticates with a certificate, or with a password for the metrics", async () => {
    const ca = pki.testCa.root.certPath;
    const { address } = await start(1, {
      etcdCertFile: pki.server.certPath,
      etcdKeyFile: pki.server.keyPath,
      etcdTrustedCaFile: ca,
    });
    const curl = async (path: string, ...flags: string[]): Promise<string> => {
      const common = ["-q", "-sS", "--noproxy", "*", "--cacert", ca, "-w", " %{http_code}"];
      const args = [...common, ...flags, `https://${address}${path}`];
      return (await promisify(execFile)("curl", args)).stdout;
    };
    const [root, alice] = [pki.testCa.issue("root", "DNS:root.example"), pki.alice].map(
      ({ certPath, keyPath }) => ["--cert", certPath, "--key", keyPath],
    ) as [string[], string[]];
    expect(await curl("/metrics")).toMatch(/ 401$/);
    for (const [path, body] of [
      ["user/add", '{"name":"root","password":"secret of root"}'],
      ["user/grant", '{"user":"root","role":"root"}'],
      ["user/add", '{"name":"alice","options":{"no_password":true}}'],
      ["enable", "{}"],
    ] as const)
      expect(await curl(`/v3/auth/${path}`, ...root, "-d", body)).toMatch(/ 200$/);

    for (const version of ["--http1.1", "--http2"]) {
      const put = [version, "-d", '{"key":"YQ=="}'];
      expect(await curl("/v3/kv/put", ...root, ...put)).toMatch(/"revision".* 200$/);
      expect(await curl("/v3/kv/put", ...alice, ...put)).toMatch(/permission denied.* 403$/);
      expect(await curl("/v3/kv/unknown", ...put)).toMatch(/ 404$/);
      expect(await curl("/readyz", version)).toBe("ok\n 200");
    }
    expect(await curl("/metrics")).toMatch(/ 401$/);
    expect(await curl("/metrics", "-u", "root:wrong")).toMatch(/ 401$/);
    expect(await curl("/metrics", ...alice)).toMatch(/ 403$/);
    expect(await curl("/metrics", ...root)).toContain("mprpc_is_leader 1");
    expect(await curl("/metrics", "-u", "root:secret of root")).toContain('method="KV.Put"');
  });
});
