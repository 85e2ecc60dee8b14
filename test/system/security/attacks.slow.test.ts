import { spawn } from "node:child_process";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { createServer as createPlainServer, type Server, type Socket } from "node:net";
import { connect as connectTls, createServer as createTlsServer } from "node:tls";
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from "vitest";
import { Clerk } from "../../../clerk/index.js";
import { CertificateAuthority } from "../../../cli/cert/certificateAuthority.js";
import { realEnvironment } from "../../../lib/environment.js";
import { platform } from "../../../lib/platform.js";
import { Access_Stub, raftRpc_Stub } from "../../../proto/index.js";
import { RpcError } from "../../../rpc/status.js";
import { tlsDirectory } from "../../../rpc/tls/tlsDirectory.js";
import { getFailure } from "../../clerk/harness.js";
import { addUser, changeAccess, nodeCredentials, startSecured } from "../../support/access.js";
import { eventually, waitTimeoutMs } from "../../support/eventually.js";
import { closeAfterTest } from "../../support/fixtures.js";
import type { InProcessCluster } from "../../support/inProcessCluster.js";
import { listenOnLoopback } from "../../support/listen.js";
import { readCertificateId } from "../../support/nodeIdentity.js";
import { getSampleSize } from "../../support/thorough.js";

/** End-to-end attacks on nodes. Each test states which secrets the attacker holds. */

/** On a busy machine the process may stall for a second. A successful attack would last far longer. */
const electionTimeouts = { minElectionTimeoutMs: 2_000, maxElectionTimeoutMs: 4_000 };

let cluster: InProcessCluster;

beforeAll(async () => {
  cluster = await startSecured(3, electionTimeouts);
  await addUser(cluster, "ada", [{ prefix: Buffer.from("a/"), read: true, write: true }]);
  await cluster.addCertificate("mallory", await CertificateAuthority.create());
});
afterAll(() => cluster?.close());

/** Changes the certificate ID that node `member` is required to present. */
async function replaceCertificate(member: number, certificateId: string): Promise<void> {
  await eventually("the leader to accept the change", async () => {
    const { raft } = cluster.node(await cluster.leader());
    const members = raft.members.members.map((each) =>
      each.id === member ? { ...each, certificateId } : each,
    );
    return typeof raft.changeMembers({ ...raft.members, members }) === "number" || undefined;
  });
}

function getErrorCode(error: unknown): string {
  return error instanceof RpcError ? error.code : String(error);
}

/** Sends a vote request as node `me`, using its member key and the certificate in `certs`. */
async function voteAs(me: number, certs: string): Promise<string> {
  const to = (me + 1) % 3;
  const credentials = await nodeCredentials(cluster, me, to);
  const stub = new raftRpc_Stub(cluster.connect(to, { certs, credentials }));
  return stub.RequestVote({ CandidateId: me }).then(() => "answered", getErrorCode);
}

/** Captures what the Clerk sends to a server that impersonates the nodes. */
async function received(server: Server, sockets: "connection" | "secureConnection") {
  const bytes: Buffer[] = [];
  server.on(sockets, (socket: Socket) => {
    socket.on("error", () => {});
    socket.on("data", (chunk: Buffer) => {
      bytes.push(chunk);
      // Respond in plaintext.
      if (sockets === "connection") socket.write("HTTP/1.1 200 OK\r\n\r\n");
    });
  });
  const port = await listenOnLoopback(closeAfterTest(server));
  const clerk = new Clerk([{ host: "127.0.0.1", port }], {
    tls: cluster.certs("anonymous"),
    login: { user: "ada", password: "sesame" },
    timeoutMs: 1_000,
  });
  onTestFinished(() => clerk.close());
  // The deadline may expire during a backoff or during an attempt.
  expect((await getFailure(clerk.get("a/x"))).code).toMatch(/UNREACHABLE|TIMEOUT/);
  return Buffer.concat(bytes);
}

describe("Raft messages are rejected", () => {
  it("from anyone but the claimed sender, even with a stolen member key", async () => {
    expect(await voteAs(0, "node0")).toBe("answered");
    for (const certs of ["node2", "root", "anonymous"])
      expect(`${certs}: ${await voteAs(0, certs)}`).toBe(`${certs}: UNAUTHENTICATED`);
    expect(await voteAs(0, "mallory")).toBe("UNAVAILABLE");
  });

  it("from a replaced node, even on an existing connection", async () => {
    const leader = await cluster.leader();
    const follower = (leader + 1) % 3;
    const credentials = await nodeCredentials(cluster, follower, leader);
    const certs = `node${follower}`;
    const stub = new raftRpc_Stub(cluster.connect(leader, { certs, credentials }));
    await stub.RequestVote({ CandidateId: follower });
    await replaceCertificate(follower, "f".repeat(32));
    onTestFinished(() => replaceCertificate(follower, readCertificateId(cluster.certs(certs))));
    const rejected = await eventually("a rejection", async () => {
      const response = await stub.RequestVote({ CandidateId: follower }).catch(getErrorCode);
      return typeof response === "string" ? response : undefined;
    });
    expect(rejected).toBe("UNAUTHENTICATED");
  });
});

describe("a client", () => {
  it("is unauthenticated with a node certificate", async () => {
    expect(await getFailure(cluster.clerkAs("node0").get("a/x"))).toMatchObject({
      code: "UNAUTHENTICATED",
    });
  });

  it("is disconnected with a certificate from another CA", async () => {
    await expect(cluster.clerkAs("mallory").get("a/x", { timeoutMs: 1_000 })).rejects.toMatchObject(
      { code: expect.stringMatching(/UNREACHABLE|TIMEOUT/) as string },
    );
  });

  it("can't connect with a 1 MB certificate chain", async () => {
    const { cert, key } = await cluster.certificateAuthority!.issueClient("ada");
    const { host, port } = cluster.nodes[0]!;
    const socket = connectTls({
      host,
      port,
      ca: cluster.certificateAuthority!.ca,
      cert: cert.repeat(3_000),
      key,
      checkServerIdentity: () => undefined,
    });
    const [error] = (await once(socket, "error")) as [NodeJS.ErrnoException];
    expect(error.code).toMatch(/ECONNRESET|EPIPE|ERR_SSL/);
    await cluster.clerkAs("ada").put("a/x", "1");
  });

  it("can't connect without TLS or with an outdated TLS version", async () => {
    const plain = cluster.clerk({ timeoutMs: 500 });
    expect((await getFailure(plain.get("a/x"))).code).toMatch(/UNREACHABLE|TIMEOUT/);
    const { host, port } = cluster.nodes[0]!;
    const { ca } = cluster.certificateAuthority!;
    const old = connectTls({
      host,
      port,
      ca,
      maxVersion: "TLSv1.2",
      checkServerIdentity: () => undefined,
    });
    const [error] = (await once(old, "error")) as [NodeJS.ErrnoException];
    expect(error.code).toMatch(/PROTOCOL_VERSION/);
  });
});

describe("a Clerk with a password sends nothing", () => {
  it("to a server that presents a user certificate", async () => {
    const credentials = tlsDirectory(cluster.certs("ada")).load();
    expect(await received(createTlsServer(credentials), "secureConnection")).toHaveLength(0);
  });

  it("to a man in the middle that responds without TLS", async () => {
    const bytes = await received(createPlainServer(), "connection");
    expect(bytes.length).toBeGreaterThan(0);
    expect(bytes.includes("sesame")).toBe(false);
  });
});

function revokePermissions(): Promise<void> {
  return changeAccess(cluster, { set_user: { name: "ada", roles: [] } });
}

function grantPermissions(): Promise<void> {
  return changeAccess(cluster, { set_user: { name: "ada", roles: ["ada"] } });
}

describe("revoked permissions", () => {
  it("cancel a watch on any node before its next event", async () => {
    const root = cluster.clerkAs("root");
    const { revision: fromRevision } = await root.put("a/x", "1");
    const signal = AbortSignal.timeout(waitTimeoutMs);
    const watches = cluster.nodes.map((_, id) => {
      // A watch starts on a random node.
      const environment = { ...realEnvironment, random: () => (id + 0.5) / 3 };
      return cluster
        .clerkAs("ada", { environment })
        .watchRange({ prefix: "a/" }, { fromRevision, signal });
    });
    for (const watch of watches) expect((await watch.next()).value).toMatchObject({ key: "a/x" });
    await revokePermissions();
    await root.put("a/secret", "1");
    for (const watch of watches)
      expect(await getFailure(watch.next())).toMatchObject({ code: "PERMISSION_DENIED" });
    await grantPermissions();
  });

  it("release a lock", async () => {
    const lock = await cluster.clerkAs("ada").namespace("a/").lock("x", { ttlMs: 1_500 });
    await revokePermissions();
    if (!lock.signal.aborted) await once(lock.signal, "abort");
    expect(lock.signal.reason).toMatchObject({ code: "LEASE_EXPIRED" });
    await grantPermissions();
  });

  it("stay revoked after a leader change", async () => {
    const ada = cluster.clerkAs("ada");
    for (let round = 0; round < 5; round++) {
      await ada.put("a/x", "allowed");
      await revokePermissions();
      await cluster.changeLeader();
      expect(await getFailure(ada.put("a/x", "rejected"))).toMatchObject({
        code: "PERMISSION_DENIED",
      });
      await grantPermissions();
    }
    expect(await ada.get("a/x")).toBe("allowed");
  });
});

describe("hundreds of concurrent logins with wrong passwords", () => {
  it("neither lock out users at the same address nor cause a leader change", async () => {
    const login = { user: "ada", password: "sesame" };
    const token = { user: "ada", password: randomBytes(32).toString("hex") };
    await changeAccess(cluster, { add_secret: { ...login, id: randomBytes(16) } });
    await changeAccess(cluster, { add_secret: { ...token, id: randomBytes(16), is_token: true } });
    const leader = await cluster.leader();
    const { term } = cluster.node(leader).raft.status();
    const connect = () => new Access_Stub(cluster.connect(leader, { certs: "anonymous" }));
    await connect().Login(login);
    const guesses = Array.from({ length: 30 }, connect).flatMap((stub, client) =>
      Array.from({ length: 10 }, (_, guess) =>
        stub
          .Login({ user: "ada", password: `${client} ${guess}` })
          .then(() => "logged in", getErrorCode),
      ),
    );
    expect(await Promise.race(guesses)).toMatch(/UNAVAILABLE|UNAUTHENTICATED/);
    await connect().Login(token);
    // A password from the attacker's address is throttled like the guesses, so the Clerk has to retry.
    await cluster.clerkAs("anonymous", { login, timeoutMs: waitTimeoutMs }).put("a/x", "1");
    expect(cluster.node(leader).raft.status()).toMatchObject({ role: "leader", term });
  });
});

describe("thousands of clients that don't finish their handshake", () => {
  /** Opens connections, half of which stay silent while the rest send a partial ClientHello. */
  const script = `
    const [port, count] = process.argv.slice(1).map(Number);
    let open = 0;
    for (let i = 0; i < count; i++) {
      const socket = require("node:net").connect(port, "127.0.0.1", () => {
        if (i % 2 === 0) socket.write(Buffer.from("160301020001", "hex"));
        if (++open === count) console.log("open");
      });
      socket.on("error", () => {});
    }`;

  it("neither lock out other clients nor cause a leader change", async () => {
    const leader = await cluster.leader();
    const { term } = cluster.node(leader).raft.status();
    const count = Math.min(getSampleSize(10_000), platform.maxOpenFiles() - 1_000);
    const { port } = cluster.nodes[leader]!;
    const child = spawn(process.execPath, ["-e", script, `${port}`, `${count}`]);
    onTestFinished(() => void child.kill("SIGKILL"));
    await once(child.stdout, "data");
    await cluster.clerkAs("ada").put("a/x", "1");
    expect(cluster.node(leader).raft.status()).toMatchObject({ role: "leader", term });
  });
});
