import { writeFile } from "node:fs/promises";
import path from "node:path";
import { beforeAll, describe, expect, test } from "vitest";
import { command as cert } from "../../../cli/cert.js";
import { command as server } from "../../../cli/server/serverCommand.js";
import { createBootstrap } from "../../../cluster/node/nodeBootstrap.js";
import { NodeSecurity } from "../../../cluster/node/nodeSecurity.js";
import { formatConfigFile, MprpcConfig } from "../../../config/mprpcConfig.js";
import { readSettings } from "../../../kvserver/settings.js";
import { silentLogger } from "../../../lib/logger.js";
import { freePorts } from "../../support/freePorts.js";
import { shareTempDir } from "../../support/tempDir.js";
import { runInTerminal } from "../../support/terminal.js";

const directory = shareTempDir();

beforeAll(async () => {
  const list = path.join(directory, "nodes.conf");
  const addresses = [1, 2].map((port) => ({ host: "127.0.0.1", port }));
  await writeFile(list, formatConfigFile(addresses));
  await runInTerminal(cert, ["init", directory, "-f", list]);
  await writeFile(path.join(directory, "node1/revoked.txt"), "node2\n");
});

/** Creates the `NodeSecurity` for node 0 at `host`. */
function create(host: string, lines: readonly string[] = [], certs?: string) {
  const text = [`node0ip=${host}`, "node0port=1", ...lines].join("\n");
  const configFile = MprpcConfig.parse(text, "nodes.conf");
  const warnings: string[] = [];
  const log = { ...silentLogger, warn: (_: object, line: string) => void warnings.push(line) };
  const settings = readSettings(configFile);
  const nodeDirectory = certs === undefined ? undefined : path.join(directory, certs);
  return {
    security: new NodeSecurity({
      bootstrap: createBootstrap(configFile, 0),
      certs: nodeDirectory,
      settings,
      log,
    }),
    warnings,
  };
}

describe("without certificates, a node", () => {
  test.each(["127.0.0.1", "::1", "localhost"])("listens on %s", async (host) => {
    const { security, warnings } = create(host);
    expect(await security.address()).toMatch(/^(127\.0\.0\.1|::1)$/);
    expect(warnings).toEqual([]);
    expect(security.serverTls).toBeUndefined();
    expect(security.status().insecure).toBe(true);
  });

  test.each(["10.0.0.2", "0.0.0.0", "::"])("does not listen on %s", async (host) => {
    await expect(create(host).security.address()).rejects.toThrow(
      `nodes.conf:2: node 0 would listen on ${host} without encryption: anyone on that network could read and modify all data. Give all nodes the same secret (see "npx mprpc-raft docs security a-shared-secret"), create certificates with "npx mprpc-raft cert init"`,
    );
  });

  test("stays on loopback if its name resolves to it, unless the network is trusted", async () => {
    const { security, warnings } = create("db1");
    expect(await security.address(async () => "127.0.1.1")).toBe("127.0.1.1");
    expect(warnings[0]).toContain("db1 resolves to 127.0.1.1");
    const trusting = create("db1", ["plaintextPeers=true"]).security;
    expect(["0.0.0.0", "::"]).toContain(await trusting.address(async () => "127.0.1.1"));
  });

  test("fails to start on a non-loopback address", async () => {
    const list = path.join(directory, "open.conf");
    await writeFile(list, "node0ip=0.0.0.0\nnode0port=1\n");
    const ran = await runInTerminal(server, ["-f", list, "-i", "0", "--data-dir", directory]);
    expect(ran).toMatchObject({ code: 1, out: "" });
    expect(ran.err).toContain("would listen on 0.0.0.0 without encryption");
  });

  test("does not open the etcd port on a non-loopback address", async () => {
    const list = path.join(directory, "etcd.conf");
    const [port, etcdPort] = await freePorts(2);
    const ports = `node0port=${port}\netcdPort=${etcdPort}`;
    await writeFile(list, `node0ip=127.0.0.1\n${ports}\netcdHost=0.0.0.0\n`);
    const args = ["-f", list, "-i", "0", "--data-dir", directory, "--log-level", "silent"];
    const ran = await runInTerminal(server, args);
    expect(ran).toMatchObject({ code: 1, out: "" });
    expect(ran.err).toContain("anyone on that network could read and modify the data");
  });

  test("listens on any address with plaintextPeers=true, and warns", async () => {
    const { security, warnings } = create("10.0.0.2", ["plaintextPeers=true"]);
    expect(await security.address()).toBe("10.0.0.2");
    expect(warnings).toEqual([
      "plaintextPeers=true: node 0 accepts unencrypted connections on 10.0.0.2",
    ]);
  });
});

describe("with certificates, a node", () => {
  test("listens on any address and reports when they expire", async () => {
    const { security, warnings } = create("10.0.0.2", [], "node0");
    expect(await security.address()).toBe("10.0.0.2");
    expect(warnings).toEqual([]);
    expect(security.serverTls).toMatchObject({ allowPlain: false, minVersion: "TLSv1.3" });
    const { certificateExpiresAtMs, caExpiresAtMs, insecure } = security.status();
    expect(certificateExpiresAtMs).toBeGreaterThan(Date.now());
    expect(caExpiresAtMs).toBeGreaterThan(certificateExpiresAtMs);
    expect(insecure).toBe(false);
  });

  test.each([
    ["a user's certificate", "", "root", "not a node certificate"],
    ["a malformed revocation list", "", "node1", "revoked.txt:1: expected a certificate ID"],
    ["a missing directory", "", "missing", "no such file"],
  ])("does not start with %s", (_name, lines, certs, problem) => {
    expect(() => create("127.0.0.1", [lines], certs)).toThrow(problem);
  });
});
