/** Embedded nodes as a library, and under the tools and the faults of a real deployment. */

import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { readFile, rm, writeFile } from "node:fs/promises";
import { createServer } from "node:net";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { Worker } from "node:worker_threads";
import { expect, it } from "vitest";
import { Clerk, startNode, type Logger, type StartNodeOptions } from "../../../embed/index.js";
import { planInstances, secret, start, whenReady } from "../../embed/instances.js";
import { closeLater } from "../../support/cleanup.js";
import { eventually, waitTimeoutMs } from "../../support/eventually.js";
import { freePorts } from "../../support/freePorts.js";
import { root } from "../../support/processCluster.js";
import { execute, Subprocess } from "../../support/subprocess.js";
import { tempDir } from "../../support/tempDir.js";
import { hasTool, reportMissing } from "../../support/tools.js";

function toProgram(body: string): string[] {
  return ["--input-type=module", "--eval", `import { startNode } from "mprpc-raft"; ${body}`];
}

/** Starts an application that increments a counter until SIGTERM, and then prints how often it did. */
async function startApplication(options: StartNodeOptions): Promise<Subprocess> {
  const application = new Subprocess(
    toProgram(`
      const node = await startNode(${JSON.stringify(options)});
      let [count, isRunning] = [0, true];
      process.once("SIGTERM", () => (isRunning = false));
      await node.ready();
      console.log("ready");
      for (; isRunning; count++) {
        await node.clerk.add("count", 1, { timeoutMs: ${waitTimeoutMs} });
        await new Promise((resolve) => setTimeout(resolve, 20));
      }
      await node.close();
      console.log(count);`),
    { cwd: root },
  );
  await application.prints("ready");
  return application;
}

async function mprpc(env: NodeJS.ProcessEnv, ...args: string[]): Promise<string> {
  const script = path.join(root, "dist/cli/main.js");
  return (await execute(process.execPath, [script, ...args], { env })).stdout;
}

it("applications lose no write in a rolling deployment, and the tools work against them", async () => {
  const plan = await planInstances(3);
  const adminPorts = await freePorts(3);
  const all = plan.map((options, at) => ({ ...options, settings: { adminPort: adminPorts[at] } }));
  const applications = await Promise.all(all.map(startApplication));
  let count = 0;
  const stop = async (application: Subprocess): Promise<void> => {
    application.child.kill("SIGTERM");
    const { code, out, err } = await application.result();
    expect({ code, err }).toEqual({ code: 0, err: "" });
    count += Number(out.replace("ready", ""));
  };
  for (const [at, options] of all.entries()) {
    await stop(applications[at]!);
    if (at === 1) await rm(options.dataDir, { recursive: true });
    applications[at] = await startApplication(options);
  }

  const env = { KV_NODES: plan[0]!.address, KV_SECRET: secret };
  const listings = [await mprpc(env, "status"), await mprpc(env, "member", "list")];
  for (const { address } of plan) for (const text of listings) expect(text).toContain(address);
  await eventually("doctor to find no problem", () => mprpc(env, "doctor").catch(() => false));
  const backup = path.join(tempDir(), "backup.db");
  await mprpc(env, "backup", backup, "--timeout", "60000");
  expect((await readFile(backup)).includes("count")).toBe(true);
  for (const route of ["/", "/api/overview", "/metrics", "/readyz"])
    await eventually(
      route,
      async () => (await fetch(`http://127.0.0.1:${adminPorts[0]}${route}`)).ok,
    );

  // Two nodes must keep running until the last application has finished its write.
  for (const [at, options] of all.entries()) {
    await stop(applications[at]!);
    await (await start(options)).ready();
  }
  const clerk = new Clerk(plan[0]!.peers, { secret });
  closeLater(() => clerk.close());
  expect(await clerk.get("count")).toBe(String(count));
});

it("peers are found behind names that resolve late and then move", async ({ skip }) => {
  const canUnshare = await execute("unshare", ["-rm", "true"]).then(Boolean, () => false);
  skip(!canUnshare, canUnshare ? "" : reportMissing("unshare can't create a mount namespace"));
  const [dir, [port]] = [tempDir(), await freePorts(1)];
  const hosts = path.join(dir, "hosts");
  await writeFile(hosts, "");
  // The resolver must not ask a DNS server for the missing names.
  await writeFile(path.join(dir, "nsswitch.conf"), "hosts: files\n");
  const program = toProgram(`
    import { writeFileSync } from "node:fs";
    const ips = [];
    const peers = [0, 1, 2].map((at) => "app-" + at + ":${port}");
    async function run(at, ip) {
      const options = { address: peers[at], peers, listen: ip + ":${port}", secret: "${secret}" };
      const node = await startNode({ ...options, dataDir: ${JSON.stringify(dir)} + "/" + at });
      ips[at] = ip;
      writeFileSync(${JSON.stringify(hosts)}, ips.map((each, n) => each + " app-" + n).join("\\n"));
      return node;
    }
    const nodes = [];
    for (const at of [0, 1, 2]) nodes[at] = await run(at, "127.0.0.1" + at);
    await Promise.all(nodes.map((node) => node.ready()));
    for (const at of [0, 1, 2]) {
      await nodes[at].close();
      nodes[at] = await run(at, "127.0.0.2" + at);
      await nodes[at].ready();
      console.log(await nodes[at].clerk.add("count", 1));
    }
    await Promise.all(nodes.map((node) => node.close()));`);
  const mount = `for f in hosts nsswitch.conf; do mount --bind "$0/$f" /etc/$f; done; exec "$@"`;
  const args = ["-rm", "sh", "-ec", mount, dir, process.execPath, ...program];
  expect((await execute("unshare", args, { cwd: root })).stdout).toBe("1\n2\n3\n");
});

it("a single node opens no port, and installs no handlers", async ({ skip }) => {
  skip(!hasTool("ss"));
  const application = new Subprocess(
    toProgram(`
      setInterval(() => {}, 60_000);
      const before = process.eventNames().length;
      await (await startNode({ dataDir: ${JSON.stringify(tempDir())} })).ready();
      console.log("handlers:", process.eventNames().length - before);`),
    { cwd: root },
  );
  await application.prints("handlers: 0");
  const { stdout } = await execute("ss", ["--all", "--tcp", "--udp", "--processes"]);
  expect(stdout).not.toContain(`pid=${application.child.pid},`);
});

it("a crashed thread fails its calls, and leaves a directory that the process can reopen", async () => {
  const dataDir = tempDir();
  const created = once(process, "worker") as Promise<[Worker]>;
  const node = await start({ dataDir });
  const lock = await node.clerk.lock("job", { ttlMs: 3_600_000 });
  await node.clerk.put("x", "kept");
  const waiting = node.clerk.lock("job").catch((error: unknown) => error);
  const failed = once(node, "error");
  await (await created)[0].terminate();
  expect(String(await failed)).toContain("exited unexpectedly");
  expect(await waiting).toMatchObject({ code: "CLOSED" });
  expect(lock.signal.aborted).toBe(true);
  await node.close();
  expect(await (await start({ dataDir })).clerk.get("x")).toBe("kept");
});

it("a start that is aborted or finds its port in use releases the directory", async () => {
  const [options] = await planInstances(1);
  const controller = new AbortController();
  const starting = startNode({ ...options!, signal: controller.signal });
  controller.abort(new Error("no longer needed"));
  await expect(starting).rejects.toThrow("no longer needed");
  const other = await start({ ...options!, dataDir: tempDir() });
  await expect(startNode(options!)).rejects.toMatchObject({ name: "RpcError" });
  await other.close();
  await (await start(options!)).ready();
});

/** Starts a node, and tries to take its port until the node is ready. Resolves to whether that ever succeeded. */
async function canTakePort(options: StartNodeOptions): Promise<boolean> {
  const node = await start(options);
  const port = Number(options.address!.split(":")[1]);
  const ready = node.ready().then(() => true);
  while (!(await Promise.race([ready, sleep(1, false)]))) {
    const rival = createServer().listen(port, "127.0.0.1");
    if (await once(rival, "listening").catch(() => false)) return Boolean(rival.close());
  }
  return false;
}

it("a new node keeps its port from the start until it is a member", async () => {
  const [first, second] = await planInstances(2);
  expect(await canTakePort({ ...first!, peers: [first!.address] }), "founder").toBe(false);
  expect(await canTakePort(second!), "joining node").toBe(false);
});

it("a node with users survives clients that connect while it checks its peers", async () => {
  const [options, peer] = await planInstances(2);
  const single = await start({ ...options!, peers: [options!.address] });
  await single.clerk.put("x", "kept");
  await mprpc({ KV_NODES: options!.address, KV_SECRET: secret }, "user", "set", "root", "--admin");
  await single.close();
  const reads: Promise<unknown>[] = [];
  // The node waits for this peer before it opens its port, and again before it starts Raft.
  const silent = createServer((socket) => {
    socket.on("error", () => {}).resume();
    const clerk = new Clerk([options!.address], { secret, timeoutMs: waitTimeoutMs });
    closeLater(() => clerk.close());
    reads.push(clerk.get("x").catch((error: unknown) => error));
  }).listen(Number(peer!.address.split(":")[1]), "127.0.0.1");
  closeLater(() => silent.close());
  await start(options!);
  expect(new Set(await Promise.all(reads))).toEqual(new Set(["kept"]));
});

it("a blocked application neither fails its calls nor stalls the cluster", async () => {
  const plan = await planInstances(2);
  const nodes = await Promise.all(plan.map(start));
  await whenReady(nodes);
  await Promise.all(nodes.map(({ clerk }) => clerk.put("x", "warm")));
  const calls = nodes.map(({ clerk }) => clerk.add("count", 1));
  const env = { KV_NODES: plan[0]!.address, KV_SECRET: secret };
  execFileSync(process.execPath, [path.join(root, "dist/cli/main.js"), "kv", "put", "x", "1"], {
    env,
  });
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2_500);
  expect((await Promise.all(calls)).sort((a, b) => a - b)).toEqual([1, 2]);
  expect(await nodes[0]!.clerk.get("x")).toBe("1");
});

it("with certificates and users, the Clerk is root unless it logs in", async () => {
  const [a, b] = await planInstances(2);
  const certs = path.join(tempDir(), "certs");
  await mprpc({}, "cert", "init", certs);
  await mprpc({}, "cert", "client", certs, "root");
  for (const name of ["a", "b"]) await mprpc({}, "cert", "node", certs, "--new", name);
  const lines: string[] = [];
  const write = (_: object, message: string): void => void lines.push(message);
  const log: Logger = { debug: write, info: write, warn: write, error: write };
  const first = await start({
    ...a!,
    peers: [a!.address],
    secret: undefined,
    certs: `${certs}/a`,
    log,
  });
  await first.ready();
  const env = { KV_NODES: a!.address, KV_CERTS: `${certs}/root` };
  const token = path.join(certs, "token");
  await mprpc(env, "user", "set", "root", "--admin");
  await mprpc(env, "user", "set", "guest", "--token", token);
  const password = /^password=(.*)$/m.exec(await readFile(token, "utf8"))![1]!;
  const clerk = { login: { user: "guest", password } };
  const second = await start({ ...b!, secret: undefined, certs: `${certs}/b`, clerk });
  await second.ready();
  await first.clerk.put("x", "1");
  await expect(second.clerk.put("x", "2")).rejects.toMatchObject({ code: "PERMISSION_DENIED" });
  await expect(second.clerk.members.remove(0)).rejects.toMatchObject({ code: "PERMISSION_DENIED" });
  expect(lines).toContain("cluster membership changed");
});
