/** `admin link`, and the admin port of a node with neither a secret nor certificates. */

import { randomBytes } from "node:crypto";
import { Readable } from "node:stream";
import { expect, onTestFinished, test, vi } from "vitest";
import { command as admin } from "../../cli/admin.js";
import { command as user } from "../../cli/user.js";
import { formatAddress } from "../../lib/address.js";
import * as timers from "../../lib/timers.js";
import { AccessMethods } from "../../proto/index.js";
import { start } from "../embed/instances.js";
import { getAdminLink, toAuthorization } from "../support/adminLink.js";
import { startNodes } from "../support/fixtures.js";
import { freePorts } from "../support/freePorts.js";
import { tempDir } from "../support/tempDir.js";
import { outputOf, runInTerminal } from "../support/terminal.js";

const dataPaths = ["api/keys", "api/key?key=aw", "api/size", "api/leases", "api/lock", "api/jobs"];

async function startCluster(size = 1, settings = {}) {
  const cluster = await startNodes(size, { adminPort: -1, ...settings });
  await cluster.clerk().put("k", "v");
  const urls = cluster.nodes.map((_, id) => `http://127.0.0.1:${cluster.node(id).adminPort}/`);
  const link = (...args: string[]) =>
    runInTerminal(admin, ["link", ...args], { env: { KV_NODES: cluster.nodesFile } });
  return { cluster, urls, url: urls[0]!, link };
}

async function getStatus(url: string, link?: string): Promise<number> {
  const response = await fetch(url, { headers: link ? toAuthorization(link) : {} });
  await response.body?.cancel();
  return response.status;
}

test.each(["authenticated", "anonymous"])(
  "keys, jobs and locks need a link, and health does not (clientAccess=%s)",
  async (clientAccess) => {
    const { cluster, url } = await startCluster(1, { clientAccess });
    const link = await getAdminLink(cluster.nodesFile, url);
    for (const path of dataPaths) {
      expect(await (await fetch(url + path)).text()).toContain("admin link");
      expect([await getStatus(url + path), await getStatus(url + path, link)]).toEqual([403, 200]);
    }
    for (const path of ["", "livez", "metrics", "api/overview", "api/events"])
      for (const stale of [undefined, `${url}#token=1.00`])
        expect(await getStatus(url + path, stale)).toBe(200);
  },
);

test("clientAccess=anyone needs no token", async () => {
  const { url, link } = await startCluster(1, { clientAccess: "anyone" });
  for (const path of dataPaths) expect(await getStatus(url + path)).toBe(200);
  expect(await outputOf(link())).toBe(`${url}\n`);
});

test("the link to a port on all interfaces names loopback", async () => {
  const { url, link } = await startCluster(1, { clientAccess: "anyone", adminHost: "0.0.0.0" });
  expect(await outputOf(link())).toBe(`${url}\n`);
});

test("a link expires", async () => {
  const { url, link } = await startCluster();
  const [short, long] = [await outputOf(link("--minutes", "5")), await outputOf(link())];
  const clock = vi.spyOn(timers, "dateNow").mockImplementation(() => Date.now() + 6 * 60_000);
  onTestFinished(() => clock.mockRestore());
  expect(await getStatus(`${url}api/keys`, short)).toBe(403);
  expect(await getStatus(`${url}api/keys`, long)).toBe(200);
});

test("a link counts only until an administrator exists", async () => {
  const { cluster, url, link } = await startCluster();
  const earlier = await outputOf(link());
  await cluster.call(AccessMethods.Change, {
    set_user: { name: "root", admin: true },
    add_secret: { user: "root", id: Uint8Array.of(1), password: "secret" },
  });
  for (const path of [...dataPaths, "metrics"])
    for (const token of [earlier, undefined]) expect(await getStatus(url + path, token)).toBe(401);
  const headers = { authorization: `Basic ${btoa("root:secret")}` };
  expect((await fetch(`${url}api/keys`, { headers })).status).toBe(200);
  expect(await link()).toMatchObject({ code: 1, err: expect.stringContaining("log in as a user") });
});

test("each node has its own link, and a node that is down does not hold up the others", async () => {
  const { cluster, urls, link } = await startCluster(3);
  const links = (await outputOf(link())).trim().split("\n");
  expect(links.map((it) => it.split("#")[0])).toEqual(urls);
  expect(await getStatus(`${urls[1]}api/keys`, links[0])).toBe(403);
  expect(await getStatus(`${urls[1]}api/keys`, await outputOf(link(urls[1]!)))).toBe(200);

  const tunnel = "http://localhost:8000/";
  expect(await link(tunnel)).toMatchObject({
    code: 1,
    err: expect.stringContaining("-f HOST:PORT"),
  });
  const tunneled = await getAdminLink(formatAddress(cluster.nodes[1]!), tunnel);
  expect(tunneled).toContain(`${tunnel}#token=`);
  expect(await getStatus(`${urls[1]}api/keys`, tunneled)).toBe(200);

  await cluster.node(2).stop();
  const { code, out, err } = await link();
  expect([code, out.match(/#token=/g)?.length]).toEqual([0, 2]);
  expect(err).toContain(`no link from ${formatAddress(cluster.nodes[2]!)}`);
  expect(await link(urls[2]!)).toMatchObject({ code: 1, out: "" });
});

test("a node with a secret gives no link, and the command asks for the secret", async () => {
  const secret = randomBytes(32).toString("hex");
  const cluster = await startNodes(1, { adminPort: -1 }, { secret });
  const result = await runInTerminal(admin, ["link", "-f", cluster.nodesFile]);
  expect(result).toMatchObject({ code: 1, out: "", err: expect.stringContaining("KV_SECRET") });
});

test.each(["127.0.0.1", "0.0.0.0"])(
  "with a secret, the links have each node's admin port on %s",
  async (adminHost) => {
    const secret = randomBytes(32).toString("hex");
    const cluster = await startNodes(3, { adminPort: -1, adminHost }, { secret });
    const env = { KV_SECRET: secret, KV_NODES: cluster.nodesFile };
    const stdin = Readable.from([Buffer.from("root's password\n")]);
    await outputOf(runInTerminal(user, ["set", "root", "--admin", "--password"], { env, stdin }));
    const urls = [0, 1].map((id) => `http://127.0.0.1:${cluster.node(id).adminPort}/`);
    await cluster.node(2).stop();
    const { code, out, err } = await runInTerminal(admin, ["link"], { env });
    const links = out.trim().split("\n");
    expect([code, ...links.map((it) => it.split("#")[0])]).toEqual([0, ...urls]);
    expect(err).toMatch(/^mprpc-raft: no link for node 2: .*\n$/);
    for (const link of links)
      expect(await getStatus(new URL("api/keys", link).href, link)).toBe(200);

    const wrong = { ...env, KV_SECRET: randomBytes(32).toString("hex") };
    expect(await runInTerminal(admin, ["link"], { env: wrong })).toMatchObject({
      code: 1,
      out: "",
      err: expect.stringContaining("pass its URL"),
    });
  },
);

test("the dataDir of a node with a secret gives a link with its admin port", async () => {
  const [port = 0, adminPort = 0] = await freePorts(2);
  const [dataDir, secret] = [tempDir(), randomBytes(32).toString("hex")];
  const address = `127.0.0.1:${port}`;
  const node = await start({ dataDir, address, peers: [address], secret, settings: { adminPort } });
  await node.clerk.put("k", "v");
  const link = await outputOf(runInTerminal(admin, ["link", "-f", dataDir]));
  expect(link).toContain(`http://127.0.0.1:${adminPort}/#token=`);
  expect(await getStatus(new URL("api/keys", link).href, link)).toBe(200);
  const scrape = await outputOf(runInTerminal(admin, ["prometheus", "-f", dataDir]));
  expect(scrape).toContain(`targets: ["127.0.0.1:${adminPort}"]`);
});

test.each(["127.0.0.1", "0.0.0.0"])(
  "the scrape configuration has each node's admin port on %s",
  async (adminHost) => {
    const secret = randomBytes(32).toString("hex");
    const cluster = await startNodes(3, { adminPort: -1, adminHost }, { secret });
    const env = { KV_SECRET: secret, KV_NODES: cluster.nodesFile };
    const targets = [0, 1].map((id) => `127.0.0.1:${cluster.node(id).adminPort}`);
    await cluster.node(2).stop();
    const { code, out, err } = await runInTerminal(admin, ["prometheus"], { env });
    expect([code, JSON.parse(/targets: (.*)/.exec(out)![1]!)]).toEqual([0, targets]);
    expect(err).toMatch(/^mprpc-raft: no target for node 2: .*\n$/);
    const headers = { authorization: `Bearer ${/credentials: (.*)/.exec(out)![1]}` };
    const url = `${/scheme: (.*)/.exec(out)![1]}://${targets[0]}/metrics`;
    expect(await (await fetch(url, { headers })).text()).toContain("mprpc_term");
  },
);

test("the scrape configuration has one job, in which a loopback target keeps HTTP", async () => {
  const secret = randomBytes(32).toString("hex");
  const cluster = await startNodes(2, { adminPort: -1 }, { secret });
  const { maintenance } = cluster.node(1).server;
  const load = maintenance.load();
  maintenance.load = () => ({ ...load, adminUrl: "http://192.0.2.2:30016" });
  const env = { KV_SECRET: secret, KV_NODES: cluster.nodesFile };
  const out = await outputOf(runInTerminal(admin, ["prometheus"], { env }));
  expect(out.slice(0, out.indexOf("    authorization:"))).toBe(`scrape_configs:
  - job_name: mprpc-raft
    scheme: https
    static_configs:
      - targets: ["192.0.2.2:30016"]
      - targets: ["127.0.0.1:${cluster.node(0).adminPort}"]
        labels: { __scheme__: http }
`);
});

test("no scrape configuration is printed for a closed admin port", async () => {
  const secret = randomBytes(32).toString("hex");
  const cluster = await startNodes(1, { adminPort: 0 }, { secret });
  const env = { KV_SECRET: secret, KV_NODES: cluster.nodesFile };
  const result = await runInTerminal(admin, ["prometheus"], { env });
  expect(result).toMatchObject({ code: 1, out: "", err: expect.stringContaining("set adminPort") });
});

test("an embedded node needs a link, whatever secret the environment has", async () => {
  const [adminPort = 0] = await freePorts(1);
  const dataDir = tempDir();
  const node = await start({ dataDir, settings: { adminPort } });
  await node.clerk.put("k", "v");
  const env = { KV_SECRET: randomBytes(32).toString("hex") };
  const link = await outputOf(runInTerminal(admin, ["link", "-f", dataDir], { env }));
  const url = new URL("api/key?key=aw", link).href;
  expect([await getStatus(url), await getStatus(url, link)]).toEqual([403, 200]);
});

test("the command names adminPort if the port is closed", async () => {
  const dataDir = tempDir();
  await (await start({ dataDir })).ready();
  const result = await runInTerminal(admin, ["link", "-f", dataDir]);
  expect(result).toMatchObject({ code: 1, err: expect.stringContaining("set adminPort") });
});
