import { X509Certificate } from "node:crypto";
import { once } from "node:events";
import { existsSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { connect, createServer } from "node:tls";
import { beforeEach, describe, expect, it, vi } from "vitest";
import { command } from "../../cli/cert.js";
import { command as kv } from "../../cli/kv.js";
import { command as user } from "../../cli/user.js";
import { readRevocationList, anyNodeName, getNodeDnsName } from "../../rpc/tls/tlsDirectory.js";
import { startNodes } from "../support/fixtures.js";
import { listenOnLoopback } from "../support/listen.js";
import { readCertificateId } from "../support/nodeIdentity.js";
import { tempDir } from "../support/tempDir.js";
import { outputOf, runInTerminal } from "../support/terminal.js";

const cert = (...args: string[]) => outputOf(runInTerminal(command, args));

async function errorOf(...args: string[]): Promise<string> {
  const { code, err } = await runInTerminal(command, args);
  expect(code).not.toBe(0);
  return err;
}

describe("mprpc-raft cert", () => {
  let directory = "";
  let configFile = "";
  const read = (...path: string[]): string => readFileSync(join(directory, ...path), "latin1");
  const idOf = (node: number): string => readCertificateId(join(directory, `node${node}`));
  const listRevoked = (name = ""): string[] => [...readRevocationList(join(directory, name))];

  beforeEach(() => {
    directory = tempDir();
    configFile = join(directory, "nodes.conf");
    const nodes = "node0ip=127.0.0.1\nnode0port=1\nnode1ip=127.0.0.1\nnode1port=2";
    writeFileSync(configFile, nodes);
  });

  it("backdates client certificates, for nodes whose clocks are behind", async () => {
    await cert("init", directory);
    await cert("client", directory, "ada");
    const { validFrom } = new X509Certificate(read("ada", "tls.crt"));
    expect(Date.parse(validFrom)).toBeLessThan(Date.now() - 3_600_000);
  });

  const filesOf = (owner: string) => ({
    ca: read(owner, "ca.crt"),
    cert: read(owner, "tls.crt"),
    key: read(owner, "tls.key"),
    minVersion: "TLSv1.3" as const,
  });

  /** Attempts a TLS 1.3 connection using two certificate directories. Returns the error, or "" on success. */
  async function connectionProblem(client: string, server: string, name: string): Promise<string> {
    const listener = createServer({
      ...filesOf(server),
      requestCert: true,
      rejectUnauthorized: false,
    });
    const secured = new Promise<string>((resolve) => {
      listener.once("secureConnection", (socket) => {
        socket.on("error", () => {});
        resolve(String(socket.authorizationError ?? ""));
        socket.end();
      });
    });
    const port = await listenOnLoopback(listener);
    const socket = connect({ ...filesOf(client), port, host: "127.0.0.1", servername: name });
    try {
      await once(socket, "secureConnect");
      return await secured;
    } catch (error) {
      return (error as NodeJS.ErrnoException).code ?? "";
    } finally {
      socket.destroy();
      listener.close();
    }
  }

  const namesOf = (name: string) => new X509Certificate(read(name, "tls.crt")).subjectAltName;

  const bothWays = async (): Promise<string[]> => [
    await connectionProblem("node0", "node1", anyNodeName),
    await connectionProblem("node1", "node0", anyNodeName),
  ];

  it("lets nodes and users connect only to the intended node", async () => {
    await cert("init", directory);
    await cert("node", directory, "-f", configFile);
    await cert("client", directory, "alice");
    const first = getNodeDnsName(idOf(0));
    expect(await connectionProblem("alice", "node0", anyNodeName)).toBe("");
    expect(await connectionProblem("node1", "node0", first)).toBe("");
    expect(await connectionProblem("node0", "node1", first)).toBe("ERR_TLS_CERT_ALTNAME_INVALID");
    expect(await connectionProblem("node0", "alice", first)).toMatch(/INVALID_PURPOSE/);
    expect(new X509Certificate(read("alice", "tls.crt")).subject).toBe("CN=alice");
  });

  it.each([
    ["kv-1", "DNS:kv-1"],
    ["10.0.0.1", "IP Address:10.0.0.1"],
    ["fe80::1%eth0", "IP Address:FE80:0:0:0:0:0:0:1"],
  ])("includes the host %s in the node certificate, for etcd clients", async (host, name) => {
    writeFileSync(configFile, `node0ip=${host}\nnode0port=1\n`);
    await cert("init", directory);
    await cert("node", directory, "-f", configFile);
    expect(namesOf("node0")!.split(", ")).toContain(name);
  });

  it.each([
    ["kv-4.example.com", "DNS:kv-4.example.com"],
    ["[fd00::4]", "IP Address:FD00:0:0:0:0:0:0:4"],
  ])(
    "includes the host %s of a node that joins later, and keeps it on renewal",
    async (host, name) => {
      await cert("init", directory);
      await cert("node", directory, "--new", "spare", "--host", host);
      const names = namesOf("spare");
      expect(names!.split(", ")).toContain(name);
      await cert("node", directory, "--new", "spare");
      expect(namesOf("spare")).toBe(names);
    },
  );

  it("rejects a host that is invalid or already in the config file", async () => {
    await cert("init", directory);
    expect(await errorOf("node", directory, "--new", "a", "--host", "b c")).toContain(
      "expected a hostname or IP address",
    );
    expect(await errorOf("node", directory, "-f", configFile, "--host", "b")).toContain(
      "--host requires --new",
    );
  });

  it("creates files that other users cannot read", async () => {
    await cert("init", directory);
    await cert("node", directory, "-f", configFile, "-i", "1");
    for (const file of ["ca.key", "node1/tls.key"])
      expect(statSync(join(directory, file)).mode & 0o777).toBe(0o600);
  });

  it("renews a node certificate with the same id and a new key", async () => {
    await cert("init", directory);
    await cert("node", directory, "-f", configFile, "-i", "1");
    const [id, key] = [idOf(1), read("node1", "tls.key")];
    expect(existsSync(join(directory, "node0"))).toBe(false);
    await cert("node", directory, "-f", configFile);
    expect(idOf(1)).toBe(id);
    expect(read("node1", "tls.key")).not.toBe(key);
    expect(namesOf("node1")).toBe(
      `DNS:${getNodeDnsName(id)}, DNS:${anyNodeName}, IP Address:127.0.0.1`,
    );
  });

  it("issues a certificate for a node that joins later, and renews it with the same id", async () => {
    await cert("init", directory);
    await cert("node", directory, "--new", "spare");
    const [names, key] = [namesOf("spare"), read("spare", "tls.key")];
    expect(names).toMatch(new RegExp(`^DNS:[0-9a-f]{32}.${anyNodeName}, DNS:${anyNodeName}$`));
    await cert("node", directory, "--new", "spare");
    expect(namesOf("spare")).toBe(names);
    expect(read("spare", "tls.key")).not.toBe(key);
  });

  it("rotates the CA without nodes ever rejecting each other", async () => {
    await cert("init", directory);
    await cert("node", directory, "-f", configFile);
    const before = read("ca.crt");
    await cert("init", directory, "--add");
    expect(await bothWays()).toEqual(["", ""]);
    await cert("node", directory, "-f", configFile, "-i", "0");
    expect(await bothWays()).toEqual(["", ""]);
    await cert("node", directory, "-f", configFile, "-i", "1");
    await cert("init", directory, "--only-newest");
    expect(await bothWays()).toEqual(["", ""]);
    expect(read("node0", "ca.crt")).not.toContain(before);
  });

  it("uses and rotates a CA whose files start with a byte order mark", async () => {
    await cert("init", directory, "-f", configFile);
    for (const name of ["ca.crt", "ca.key"])
      writeFileSync(join(directory, name), `\uFEFF${read(name)}`);
    await cert("node", directory, "-f", configFile, "-i", "0");
    expect(await bothWays()).toEqual(["", ""]);
    await cert("init", directory, "--add");
    expect(await bothWays()).toEqual(["", ""]);
  });

  it("issues everything that a new cluster needs in one command", async () => {
    expect(await errorOf("init", directory, "-f", "missing.conf")).toContain("no such file");
    await cert("init", directory, "-f", configFile);
    expect(await bothWays()).toEqual(["", ""]);
    expect(await connectionProblem("root", "node1", anyNodeName)).toBe("");
    expect(read("node1", "nodes.conf")).toBe(read("nodes.conf"));
    expect(existsSync(join(directory, "node1/ca.key"))).toBe(false);
  });

  it("revokes a certificate in existing and future directories, and keeps their comments", async () => {
    await cert("init", directory, "-f", configFile);
    const other = "a".repeat(32);
    writeFileSync(join(directory, "node0/revoked.txt"), "# no newline");
    await cert("revoke", directory, "node1");
    await cert("revoke", directory, other);
    await cert("revoke", directory, other);
    await cert("client", directory, "alice");
    await cert("node", directory, "--new", "spare");
    for (const name of ["", "root", "alice", "spare"])
      expect(listRevoked(name)).toEqual([idOf(1), other]);
    expect(read("node0/revoked.txt")).toBe(`# no newline\n${idOf(1)}\n${other}\n`);
  });

  it("does not renew a certificate ID that is revoked, even if only in a subdirectory", async () => {
    await cert("init", directory, "-f", configFile);
    const [kept, revoked] = [idOf(0), idOf(1)];
    await cert("revoke", join(directory, "root"), revoked);
    expect(await cert("node", directory, "-f", configFile)).toContain("previous ID is revoked");
    expect(idOf(0)).toBe(kept);
    expect(idOf(1)).not.toBe(revoked);
    expect(listRevoked("node1")).toEqual([revoked]);
  });

  it("reports actionable errors", async () => {
    expect(await errorOf("client", directory, "alice")).toContain(
      `run "npx mprpc-raft cert init ${directory}"`,
    );
    await cert("init", directory);
    expect(await errorOf("init", directory)).toContain("ca.crt already exists");
    expect(await errorOf("revoke", directory, "node7")).toContain("has no certificate");
    expect(await errorOf("revoke", tempDir(), "a".repeat(32))).toContain("it has no ca.crt");
    expect(await errorOf("node", directory)).toContain("missing required option -f FILE");
    expect(await errorOf("node", directory, "-f", configFile, "-i", "2")).toContain(
      "node 2 is not defined",
    );
    for (const name of ["node1", "../alice", ".", "", "a b", "x".repeat(65)])
      expect(await errorOf("client", directory, name)).toContain("invalid name");
  });
});

it("tells a client that its certificate has expired, with and without users", async () => {
  const cluster = await startNodes(1, {}, { tls: true });
  const clock = vi.spyOn(Date, "now").mockReturnValue(Date.now() - 366 * 86_400_000);
  await cluster.addCertificate("app").finally(() => clock.mockRestore());
  const flagsFor = (name: string) => ["-f", cluster.nodesFile, "--certs", cluster.certs(name)];
  const expectRejection = async (): Promise<void> => {
    const { code, err } = await runInTerminal(kv, ["get", "x", ...flagsFor("app")]);
    expect(code).toBe(1);
    expect(err).toContain("the client certificate has expired");
    expect(err).not.toContain("clientAccess");
  };
  await expectRejection();
  await outputOf(runInTerminal(user, ["set", "root", "--admin", ...flagsFor("root")]));
  await expectRejection();
});
