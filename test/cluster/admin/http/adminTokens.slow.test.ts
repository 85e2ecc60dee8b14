/** The admin port of a cluster with a shared secret. */

import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { get as getPlain, type IncomingMessage } from "node:http";
import { get } from "node:https";
import { BlockList } from "node:net";
import { afterAll, beforeAll, expect, it, onTestFinished, vi } from "vitest";
import { command } from "../../../../cli/admin.js";
import { createAdminToken } from "../../../../cluster/admin/http/adminTokens.js";
import { freePorts } from "../../../support/freePorts.js";
import { InProcessCluster } from "../../../support/inProcessCluster.js";
import { runInTerminal } from "../../../support/terminal.js";

const [secret, previous, other] = [1, 2, 3].map(() => randomBytes(32).toString("hex")) as [
  string,
  string,
  string,
];
let cluster: InProcessCluster;
let adminPort: number;

beforeAll(async () => {
  [adminPort = 0] = await freePorts(1);
  cluster = await InProcessCluster.start(
    1,
    { adminPort, adminHost: "0.0.0.0" },
    { secret: [secret, previous] },
  );
  await cluster.clerk({ secret }).put("k", "v");
});
afterAll(() => cluster.close());

async function print(action: string, KV_SECRET = secret): Promise<string> {
  const url = `${action === "link" ? "http" : "https"}://127.0.0.1:${adminPort}`;
  return (await runInTerminal(command, [action, url], { env: { KV_SECRET } })).out;
}

/** Verifies the node as Prometheus would, unless `send` is plain HTTP. */
async function getStatus(path: string, printed: string, send = get): Promise<number | undefined> {
  const config = await print("prometheus");
  const ca = config.slice(config.indexOf("-----BEGIN")).replaceAll(/^ +/gm, "");
  const token = /\w+\.[0-9a-f]{64}/.exec(printed)?.[0];
  const headers = token === undefined ? {} : { authorization: `Bearer ${token}` };
  const servername = /server_name: (.*)/.exec(config)![1]!;
  const request = send({
    host: "127.0.0.1",
    port: adminPort,
    path,
    ca,
    servername,
    headers,
    agent: false,
  });
  const [response] = (await once(request, "response")) as [IncomingMessage];
  return response.destroy().statusCode;
}

it.each([
  ["a link", () => print("link"), 200, 200],
  ["a link from the previous secret", () => print("link", previous), 200, 200],
  ["a link from another secret", () => print("link", other), 401, 401],
  ["an expired link", () => createAdminToken(secret, Date.now() - 1), 401, 401],
  ["an extended link", () => `9${createAdminToken(secret, Date.now())}`, 401, 401],
  ["Prometheus", () => print("prometheus"), 401, 200],
  ["a local process", () => "", 403, 200],
])("what %s may read", async (_name, getCredential, ofKeys, ofMetrics) => {
  const credential = await getCredential();
  for (const path of [
    "/api/keys",
    "/api/key?key=aw",
    "/api/size",
    "/api/leases",
    "/api/lock",
    "/api/jobs",
  ])
    expect([path, await getStatus(path, credential)]).toEqual([path, ofKeys]);
  expect(await getStatus("/metrics", credential)).toBe(ofMetrics);
});

it("a link works through a tunnel without TLS", async () => {
  expect(await getStatus("/api/keys", await print("link"), getPlain)).toBe(200);
});

it("only Prometheus and probes get in from another machine", async () => {
  const [link, scrape] = [await print("link"), await print("prometheus")];
  // No address counts as loopback from here on.
  const check = vi.spyOn(BlockList.prototype, "check").mockReturnValue(false);
  onTestFinished(() => check.mockRestore());
  for (const send of [get, getPlain]) {
    for (const path of ["/api/keys", "/api/overview", "/api/events"])
      expect([path, await getStatus(path, link, send)]).toEqual([path, 403]);
    expect(await getStatus("/livez", "", send)).toBe(200);
  }
  expect(await getStatus("/metrics", scrape)).toBe(200);
  expect(await getStatus("/metrics", scrape, getPlain)).toBe(403);
  expect(await getStatus("/metrics", "")).toBe(401);
});

it.each(["https://10.0.0.1:30016", "http://kv-1:30016", "https://127.0.0.1:30016"])(
  "no link is printed for %s",
  async (url) => {
    const { out, err } = await runInTerminal(command, ["link", url], {
      env: { KV_SECRET: secret },
    });
    expect(out).toBe("");
    expect(err).toContain("tunnel");
  },
);

it("a port that was asked for and can't be opened is an error", async () => {
  await expect(InProcessCluster.start(1, { adminPort })).rejects.toThrow(/adminPort.*in use/);
  await expect(InProcessCluster.start(1, { adminPort: -1, adminHost: "0.0.0.0" })).rejects.toThrow(
    /adminHost.*expose/,
  );
});
