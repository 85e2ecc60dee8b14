import { readFile, rm, writeFile } from "node:fs/promises";
import { connect, createServer, type Socket } from "node:net";
import path from "node:path";
import { createServer as createTlsServer } from "node:tls";
import { describe, expect, test } from "vitest";
import { Clerk } from "../../../clerk/index.js";
import { command as backup } from "../../../cli/backup.js";
import { command as call } from "../../../cli/call.js";
import type { Command } from "../../../cli/commandLine.js";
import { command as doctor } from "../../../cli/doctor.js";
import { command as member } from "../../../cli/member.js";
import { command as status } from "../../../cli/status.js";
import { command as user } from "../../../cli/user.js";
import { silentLogger, type Logger } from "../../../lib/logger.js";
import { ClusterMethods, MaintenanceMethods } from "../../../proto/index.js";
import { callUnary } from "../../../rpc/stub.js";
import { createSecretTls } from "../../../rpc/tls/sharedSecret.js";
import type { TlsCredentials } from "../../../rpc/tls/tlsFiles.js";
import { BackgroundLoad } from "../../support/backgroundLoad.js";
import { closeLater } from "../../support/cleanup.js";
import {
  callPauseMs,
  eventually,
  waitForDiagnosis,
  waitTimeoutMs,
} from "../../support/eventually.js";
import { closeAfterTest, createProcesses, startNodes } from "../../support/fixtures.js";
import { freePorts } from "../../support/freePorts.js";
import type { InProcessCluster } from "../../support/inProcessCluster.js";
import { listenOnLoopback } from "../../support/listen.js";
import type { Address } from "../../support/processCluster.js";
import { runInTerminal } from "../../support/terminal.js";

const secret = "8c1f0a7d52e94b36a0d17b3e9f5c2a48";
const otherSecret = "5e2b9c40f7a3168de4b70c9a2f6d1385";
const host = "127.0.0.1";

function recordLog(): { readonly log: Logger; readonly lines: string[] } {
  const lines: string[] = [];
  const add = (fields: object, text?: string): void =>
    void lines.push(`${text} ${JSON.stringify(fields)} ${String(Reflect.get(fields, "err"))}`);
  return { log: { ...silentLogger, info: add, warn: add, error: add }, lines };
}

/** Forwards connections to `target`, and adds the bytes of both directions to `seen`. */
async function startSniffer(target: Address, seen: Buffer[]): Promise<Address> {
  const forward = (from: Socket, to: Socket): void => {
    from.on("data", (chunk: Buffer) => seen.push(chunk)).pipe(to);
    from.on("error", () => {}).on("close", () => to.destroy());
  };
  const server = createServer((client) => {
    const upstream = connect(target.port, target.host);
    forward(client, upstream);
    forward(upstream, client);
  });
  closeLater(() => void server.close());
  return { host, port: await listenOnLoopback(server) };
}

async function waitUntilCaughtUp(cluster: InProcessCluster, id: number): Promise<void> {
  const { commitIndex } = cluster.node(await cluster.leader()).raft.status();
  await eventually(`node ${id} has caught up`, async () => {
    const { raft } = cluster.node(id);
    return !raft.isJoining && raft.status().commitIndex >= commitIndex;
  });
}

describe("a cluster with a shared secret", () => {
  test.each([
    ["hides keys and values from the network", { secret }, false],
    ["is needed for that: in plaintext, the same proxies see them", {}, true],
  ])("%s", async (_, security, isVisible) => {
    const routes: Address[] = [];
    const cluster = await startNodes(3, {}, { ...security, routes });
    const [betweenNodes, fromClient]: [Buffer[], Buffer[]] = [[], []];
    for (const node of cluster.nodes) routes.push(await startSniffer(node, betweenNodes));
    await cluster.restartAll();
    const proxy = await startSniffer(cluster.nodes[await cluster.leader()]!, fromClient);
    const clerk = closeAfterTest(new Clerk([proxy], security));
    await clerk.put("a-private-key", "a-private-value");
    for (const chunks of [betweenNodes, fromClient]) {
      const seen = Buffer.concat(chunks);
      expect(seen.length).toBeGreaterThan(0);
      expect(seen.includes("a-private-key")).toBe(isVisible);
      expect(seen.includes("a-private-value")).toBe(isVisible);
    }
  });

  test("sends nothing to a man in the middle, even if it presents the genuine CA certificate", async () => {
    const genuine = createSecretTls(secret).server.credentials as TlsCredentials;
    const own = createSecretTls(otherSecret).server.credentials as TlsCredentials;
    const received: Buffer[] = [];
    let closed = 0;
    const cert = `${String(own.cert)}${String(genuine.ca)}`;
    const attacker = createTlsServer({ key: own.key, cert }, (socket) => {
      socket.on("data", (chunk: Buffer) => received.push(chunk));
      socket.on("error", () => {}).on("close", () => closed++);
    });
    closeLater(() => void attacker.close());
    const address = { host, port: await listenOnLoopback(attacker) };
    const routes: Address[] = [];
    const cluster = await startNodes(3, {}, { secret, routes });
    const [leader, follower] = [await cluster.leader(), await cluster.follower()];
    routes[follower] = address;
    cluster.node(leader).reconnect();
    await cluster.clerk({ secret }).put("x", "1");
    await eventually("the leader to hang up", async () => closed > 0);
    const clerk = closeAfterTest(new Clerk([address], { secret }));
    const [node] = await clerk.status({ timeoutMs: waitTimeoutMs });
    expect(JSON.stringify(node)).toContain("the secrets differ");
    expect(received).toEqual([]);
  });

  test("responds to no call without the secret, and both sides say why", async () => {
    const { log, lines } = recordLog();
    const cluster = await startNodes(1, {}, { secret, log });
    const { client: other } = createSecretTls(otherSecret);
    const unverified = { credentials: other.credentials!, rejectUnauthorized: false };
    for (const tls of [other, unverified, { rejectUnauthorized: false }, undefined]) {
      const channel = cluster.connect(0, tls && { tls });
      await expect(callUnary(channel, MaintenanceMethods.Status, {})).rejects.toThrow(/./);
      await expect(callUnary(channel, ClusterMethods.ListMembers, {})).rejects.toThrow(/./);
    }
    await eventually("a warning", async () =>
      lines.join().includes("secret differs or is missing"),
    );
    const flags = ["-f", cluster.nodesFile];
    const wrong = await runInTerminal(doctor, flags, { env: { KV_SECRET: otherSecret } });
    expect(wrong.out).toContain("the secrets differ");
    expect((await runInTerminal(doctor, flags)).out).toContain("KV_SECRET");
    expect(lines.join() + wrong.out).not.toMatch(new RegExp(`${secret}|${otherSecret}`));
  });

  test("keeps out a member that was restarted with another secret", async () => {
    const { log, lines } = recordLog();
    const options = { secret, log };
    const cluster = await startNodes(3, {}, options);
    const id = await cluster.follower();
    await cluster.stop(id);
    await cluster.clerk({ secret }).put("x", "1");
    const { commitIndex } = cluster.node(await cluster.leader()).raft.status();
    options.secret = otherSecret;
    await cluster.start(id);
    await eventually("a warning", async () =>
      lines.join().includes("secret differs or is missing"),
    );
    const env = { KV_SECRET: secret };
    const { out } = await runInTerminal(doctor, ["-f", cluster.nodesFile], { env });
    expect(out).toContain("the secrets differ");
    expect(cluster.node(id).raft.status().lastLogIndex).toBeLessThan(commitIndex);
  });

  test("rotates the secret in three rolling restarts without a failed call", async () => {
    const options = { secret: [secret] };
    const cluster = await startNodes(3, {}, options);
    // The nodes share one event loop. On a busy machine, the TLS handshakes after a restart can delay the election for
    // longer than the default timeout of a call.
    let clerk = cluster.clerk({ secret, timeoutMs: waitTimeoutMs });
    const load = new BackgroundLoad((index) => clerk.append("x", `${index};`), callPauseMs);
    for (const step of [[secret, otherSecret], [otherSecret, secret], [otherSecret]]) {
      options.secret = step;
      for (const id of cluster.nodes.keys()) {
        await cluster.stop(id);
        await cluster.start(id);
        await clerk.put("restarted", `${id}`);
        await waitUntilCaughtUp(cluster, id);
      }
      clerk = cluster.clerk({ secret: step, timeoutMs: waitTimeoutMs });
    }
    const expected = load.marks(await load.stop());
    expect(await clerk.get("x")).toBe(expected);
    const late = await cluster.clerk({ secret }).status();
    expect(late.map((node) => node.status)).toEqual([null, null, null]);
  });

  test("admits a wiped node at its address, and records no certificate", async () => {
    const cluster = await startNodes(3, {}, { secret });
    const clerk = cluster.clerk({ secret });
    await clerk.put("x", "1");
    const id = await cluster.follower();
    await cluster.stop(id);
    await rm(path.join(cluster.dataDir, `node${id}`), { recursive: true });
    await cluster.start(id);
    await waitUntilCaughtUp(cluster, id);
    await cluster.stop((id + 1) % 3);
    await clerk.put("x", "2");
    const { members } = await clerk.members.list();
    expect(members.map(({ certificateId }) => certificateId)).toEqual(Array(3).fill(undefined));
  });

  test("works with the commands, as the user root", async () => {
    const cluster = await startNodes(3, {}, { secret });
    const file = path.join(cluster.dataDir, "secret.txt");
    await writeFile(file, `${secret}\n`, { mode: 0o600 });
    const run = async (command: Command, ...args: string[]): Promise<string> => {
      const env = { KV_NODES: cluster.nodesFile };
      const result = await runInTerminal(command, [...args, "--secret-file", file], { env });
      expect(result).toMatchObject({ code: 0 });
      return result.out;
    };
    await cluster.clerk({ secret }).put("x", "1");
    await run(user, "set", "root", "--admin", "--token", path.join(cluster.dataDir, "root.login"));
    // A busy machine causes findings, such as a slow disk, which follow the last column.
    expect((await run(status)).match(/^\d .* secret\b/gm)).toHaveLength(3);
    const diagnosis = await waitForDiagnosis(async () => {
      const result = await runInTerminal(doctor, ["-f", cluster.nodesFile, "--secret-file", file]);
      expect(result.out).toContain("Healthy.");
      return result;
    });
    expect(diagnosis.out).not.toMatch(/certificate/i);
    await run(backup, path.join(cluster.dataDir, "backup.db"));
    expect(await run(call, `${host}:${cluster.nodes[0]!.port}`, "list")).toContain("Maintenance");
    const removal = await run(member, "remove", `${await cluster.follower()}`, "--yes");
    expect(removal).toContain("rotate the secret");
    expect(removal).not.toContain("firewall");
  });

  test("shows no keys on the admin port, and serves the etcd port only on loopback", async () => {
    const [adminPort] = (await freePorts(1)) as [number];
    const local = await startNodes(1, { adminPort }, { secret, etcd: true });
    const get = (route: string) => fetch(`http://${host}:${adminPort}${route}`);
    expect((await get("/api/overview")).status).toBe(200);
    expect(await (await get("/metrics")).text()).not.toMatch(/^mprpc_certificate_expiry/m);
    expect((await get("/api/keys")).ok).toBe(false);
    await local.close();

    await expect(startNodes(1, { etcdHost: "0.0.0.0" }, { secret, etcd: true })).rejects.toThrow(
      "etcd clients can't use a shared secret",
    );
  });

  test.each([
    [{}, { secret: "too short" }, "at least 32 characters of hex or base64"],
    [{}, { secret, tls: true }, "can't be combined with certificates"],
    [{ plaintextPeers: "true" }, { secret }, "can't be combined with plaintextPeers=true"],
  ])("does not start with %j and %j", async (settings, options, problem) => {
    await expect(startNodes(1, settings, options)).rejects.toThrow(problem);
  });

  test("runs as mprpc-raft server, which can also join it", async () => {
    const cluster = await createProcesses(1);
    const file = path.join(cluster.dir, "secret.txt");
    await writeFile(file, `${secret}\n`, { mode: 0o600 });
    cluster.start(0, [], `export KV_SECRET=${secret}`);
    const clerk = cluster.clerk({ secret });
    await clerk.put("x", "1");
    const joined = await cluster.join(1, ["--secret-file", file]);
    await eventually("two voters", async () => {
      const { members } = await clerk.members.list();
      return members.filter(({ role }) => role === "voter").length === 2;
    });
    await writeFile(file, otherSecret);
    await cluster.join(2, ["--secret-file", file]);
    await cluster.logs(2, "the secrets differ");
    const stored = await readFile(path.join(cluster.nodeDir(0), "member"), "latin1");
    expect(joined.output + cluster.processes.get(0)!.output + stored).not.toContain(secret);
  });
});
