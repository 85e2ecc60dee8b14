/** What does and does not keep a process alive, and what a small store costs. */

import { readdirSync, statSync } from "node:fs";
import path from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { MiB } from "../../lib/bytes.js";
import { freePorts } from "../support/freePorts.js";
import { Subprocess } from "../support/subprocess.js";
import { tempDir } from "../support/tempDir.js";
import { planInstances, runProgram, start, startProcess } from "./instances.js";

/** The timer of `soon` is unreferenced, so it fires only if something else keeps the process alive. */
function runScript(options: object, body: string) {
  return runProgram(`import * as api from "mprpc-raft";
    const soon = (task) => new Promise((resolve) => setTimeout(resolve, 200).unref()).then(task);
    const options = ${JSON.stringify(options)};
    const node = await startNode(options);
    const { clerk } = node;
    ${body};
    console.log(node.role);`);
}

test.each(["owner", "attached", "client"])(
  "a script in the role %s runs for as long as it has work",
  async (role) => {
    const member = role === "client" ? (await planInstances(1))[0]! : { dataDir: tempDir() };
    if (role !== "owner") await start(member);
    const script = runScript(
      role === "client" ? { ...member, address: "other:1", dataDir: tempDir() } : member,
      `await node.ready();
    await clerk.put("x", "1", { timeoutMs: Infinity });
    await node.status();
    await node.metrics();
    const lock = await clerk.lock("job");
    soon(() => lock.release());
    await clerk.lock("job", { timeoutMs: Infinity });
    const fromRevision = (await clerk.getEntry("x")).revision + 1;
    soon(() => clerk.put("x", "2"));
    for await (const event of clerk.watch("x", { fromRevision })) break;
    for (const startTask of [
      () => api.cron(clerk, "report", "0 3 1 1 *", () => {}),
      () => new api.Queue(clerk, "jobs").work(() => {}),
      () => api.register(clerk, "instance", "1"),
      () => api.liveMap(clerk),
      () => api.whileLeader(clerk, "leader", () => {}),
    ]) {
      const task = await startTask();
      await soon(() => task.stop());
    }
    await clerk.lease();
    for (const key of "abcd") await clerk.put(\`page/\${key}\`, "x".repeat(400_000));
    globalThis.unfinished = clerk.list({ prefix: "page/" });
    await unfinished.next();
    node.on("leader", () => {})`,
    );
    expect(await script.result()).toMatchObject({ code: 0, out: `${role}\n`, err: "" });
  },
);

test.each(["address", "adminPort", "etcdPort"])(
  "%s keeps the process alive until the node is closed",
  async (name) => {
    const settings = { [name]: (await freePorts(1))[0] };
    const options =
      name === "address" ? (await planInstances(1))[0]! : { dataDir: tempDir(), settings };
    const script = runScript(options, "await soon(() => node.close())");
    expect(await script.result()).toMatchObject({ code: 0, out: "owner\n" });
  },
);

test("a replica keeps the process alive only during its calls", async () => {
  const script = runScript(
    { dataDir: tempDir() },
    `await node.close();
    const stateMachine = { apply: () => 1, snapshot: () => "", restore() {} };
    const replica = await api.startReplica({ dataDir: ${JSON.stringify(tempDir())}, stateMachine });
    await replica.propose(1, { timeoutMs: Infinity });
    await replica.readBarrier({ timeoutMs: Infinity })`,
  );
  expect(await script.result()).toMatchObject({ code: 0, err: "" });
});

test("an owner exits although a process is attached, whose call outlasts the takeover", async () => {
  const dataDir = tempDir();
  const owner = runScript(
    { dataDir },
    `await clerk.lock("job", { ttlMs: 2000 });
    console.log("locked");
    while (!(await clerk.has("attached")));`,
  );
  await owner.prints("locked");
  const next = runScript(
    { dataDir },
    `await clerk.put("attached", "");
    await clerk.lock("job", { timeoutMs: Infinity })`,
  );
  for (const it of [owner, next]) expect(await it.result()).toMatchObject({ code: 0, err: "" });
  const files = readdirSync(dataDir, { recursive: true, encoding: "utf8" });
  const bytes = files.reduce((sum, file) => sum + statSync(path.join(dataDir, file)).size, 0);
  expect(bytes).toBeLessThan(1.1 * MiB);
});

test("an owner that hangs does not keep an attached script alive", async () => {
  const dataDir = tempDir();
  const { child } = await startProcess({ dataDir });
  onTestFinished(() => void child.kill("SIGCONT"));
  const script = runScript(
    { dataDir },
    `process.kill(${child.pid}, "SIGSTOP");
    while (await clerk.get("x", { timeoutMs: 200 }).then(() => true, () => false));`,
  );
  expect(await script.result()).toMatchObject({ code: 0, out: "attached\n" });
});

// Node.js 26 itself reserves more: see the limits in docs/guides/capacity.md.
test.runIf(process.platform === "linux" && Number.parseInt(process.versions.node) <= 24)(
  "a node that writes snapshots fits into 4 GiB of address space",
  async () => {
    const program = `import { startNode } from "mprpc-raft";
      const node = await startNode({ dataDir: ${JSON.stringify(tempDir())} });
      for (let i = 0; i < 160; i++) await node.clerk.put("k" + (i % 8), "x".repeat(500_000));
      await node.close();`;
    const command = 'ulimit -c 0 && ulimit -v 4194304 && exec "$0" --input-type=module --eval "$1"';
    // glibc reserves 64 MiB for each arena. This is its default on two cores.
    const env = { ...process.env, MALLOC_ARENA_MAX: "16" };
    const limited = new Subprocess(["-c", command, process.execPath, program], { env }, "sh");
    expect(await limited.result()).toMatchObject({ code: 0, err: "" });
  },
);
