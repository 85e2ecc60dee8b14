/** Every command accepts the `dataDir` that an application passes to `startNode`. */

import { mkdirSync, readdirSync, renameSync } from "node:fs";
import path from "node:path";
import { expect, test } from "vitest";
import { commands } from "../../cli/commands.js";
import { planInstances, start, whenReady } from "../embed/instances.js";
import { freePorts } from "../support/freePorts.js";
import { mprpcScript } from "../support/processCluster.js";
import { Subprocess } from "../support/subprocess.js";
import { tempDir } from "../support/tempDir.js";
import { runInTerminal } from "../support/terminal.js";
import { hasTool } from "../support/tools.js";

const whileRunning = [
  "kv put a 1 -f DIR",
  "cron -f DIR",
  "queue list -f DIR",
  "status -f DIR",
  "doctor -f DIR",
  "admin link -f DIR",
  "admin prometheus -f DIR",
  "member list -f DIR",
  "user list -f DIR",
  "role list -f DIR",
  "history -f DIR",
  "backup TMP/backup -f DIR",
  "call DIR describe",
];
const whileStopped = [
  "data list DIR",
  "data dump DIR",
  "data verify DIR",
  "data export DIR TMP/export --through-log",
  "data recover DIR --to TMP/new --yes",
];
const creating = [
  "restore TMP/backup --peers none --data-dir DIR",
  "data recover TMP/old --to DIR --yes",
];
const migrate = "migrate check DIR -f DIR";
/** These operate on no existing node. `server` runs its own, and passes `--data-dir` to it as its `dataDir`. */
const exempt = ["server", "cert", "gen", "docs", "completion"];

function createRunner(dataDir: string, temporary: string) {
  return async (line: string) => {
    const [name, ...args] = line
      .split(" ")
      .map((word) => (word === "DIR" ? dataDir : word.replace(/^TMP/, temporary)));
    const { command } = await commands[name!]![0]();
    return { line, ...(await runInTerminal(command, args)) };
  };
}

test("the lists name every command", () => {
  const lines = [...whileRunning, ...whileStopped, ...creating, migrate, ...exempt];
  expect(new Set(lines.map((line) => line.split(" ")[0]))).toEqual(new Set(Object.keys(commands)));
});

test("the commands find a running or stopped node by its dataDir", async () => {
  const options = (await planInstances(1))[0]!;
  const run = createRunner(options.dataDir, tempDir());
  const node = await start({ ...options, settings: { adminPort: -1 } });
  await node.ready();
  for (const line of whileRunning) expect.soft(await run(line)).toMatchObject({ line, err: "" });
  // The command reads the log before it asks for the leader.
  expect.soft((await run(migrate)).err).toContain("is not a C++ node");
  expect.soft((await run("data list DIR")).err).toContain("stop the node first");
  await node.close();
  for (const line of whileRunning)
    expect
      .soft((await run(line.replace("TMP/backup", "TMP/other"))).err, line)
      .toContain("no embedded node is running");
  for (const line of whileStopped) expect.soft(await run(line)).toMatchObject({ line, code: 0 });
});

test("kv and backup open a stopped store that has no address, but create none", async () => {
  const dataDir = tempDir();
  const run = createRunner(dataDir, tempDir());
  expect((await run("kv put a 1 -f DIR")).err).toContain("no embedded node is running");
  expect(readdirSync(dataDir)).toEqual([]);
  const node = await start({ dataDir });
  await node.clerk.put("a", "1");
  await node.close();
  expect(await run("kv add a 1 -f DIR")).toMatchObject({ code: 0, out: "2\n" });
  expect(await run("backup TMP/backup -f DIR")).toMatchObject({ code: 0 });
  expect((await run("status -f DIR")).err).toContain("no embedded node is running");
  await run("restore TMP/backup --peers none --data-dir TMP/new");
  expect(await run("kv get a -f TMP/new")).toMatchObject({ err: "", out: "2" });
});

test("queue and cron open a stopped store, where a killed worker's job can be canceled", async () => {
  const dataDir = tempDir();
  const run = createRunner(dataDir, tempDir());
  for (const line of ["queue list -f DIR", "cron -f DIR"])
    expect((await run(line)).err).toContain("no embedded node is running");
  expect(readdirSync(dataDir)).toEqual([]);
  const program = `
    import { cron, Queue, startNode } from "mprpc-raft";
    const { clerk } = await startNode({ dataDir: process.argv[1] });
    cron(clerk, "report", "0 3 1 1 *", () => {});
    const queue = new Queue(clerk, "hooks");
    for (const id of ["hung", "next"]) await queue.enqueue(id, { id });
    queue.work(() => new Promise(() => console.log("running")), { concurrency: 1 });`;
  const application = new Subprocess(["--input-type=module", "-e", program, dataDir]);
  await application.prints("running");
  application.child.kill("SIGKILL");
  await application.exitCode;

  expect(await run("cron -f DIR")).toMatchObject({
    err: "",
    out: expect.stringContaining("report"),
  });
  // The worker is provably dead, so its lease has been revoked. No job has been started since.
  const counts = { waiting: 2, active: 0, dead: 0, workers: 0 };
  expect(JSON.parse((await run("queue list --json -f DIR")).out)).toMatchObject(counts);
  expect(await run("queue cancel hooks hung -f DIR")).toMatchObject({ out: "canceled: 1\n" });
  const { out } = await run("queue jobs hooks --json -f DIR");
  expect(JSON.parse(out)).toMatchObject({ id: "next", state: "waiting", attempts: 0 });
});

test.each(creating)("%s writes to a used dataDir, once it holds no node", async (line) => {
  const [dataDir, temporary] = [tempDir(), tempDir()];
  const run = createRunner(dataDir, temporary);
  const node = await start({ dataDir });
  await node.clerk.put("a", "1");
  await run("backup TMP/backup -f DIR");
  await node.close();
  // The only log is that of an unfinished rebuild.
  mkdirSync(path.join(temporary, "old"));
  renameSync(path.join(dataDir, "node0"), path.join(temporary, "old/node0.broken"));

  // A member that joined later has an ID that the new cluster does not use.
  mkdirSync(path.join(dataDir, "node7/data"), { recursive: true });
  expect((await run(line)).err).toContain("node7 is not empty");
  renameSync(path.join(dataDir, "node7"), path.join(dataDir, "lost+found"));
  expect(await run(line)).toMatchObject({ code: 0 });
  expect(await (await start({ dataDir })).clerk.get("a")).toBe("1");
});

test("no cluster is created in the dataDir of an empty instance that is running", async () => {
  const options = (await planInstances(3))[0]!;
  await start(options);
  const run = createRunner(options.dataDir, tempDir());
  for (const line of creating) expect((await run(line)).err).toContain("is locked by");
});

test.runIf(hasTool("script")).each([
  ["add NEW", "Node 3 was added", 4],
  ["replace OTHER NEW", "Node 3 was added", 4],
  ["remove OTHER", "Continue? [y/N]", 2],
])("member %s works on a real terminal", async (line, text, count) => {
  const instances = await planInstances(3);
  const nodes = await Promise.all(instances.map((options) => start(options)));
  await whenReady(nodes);
  for (const node of nodes) node.on("error", () => {});
  const [port] = await freePorts(1);
  const args = line.replace("OTHER", `${nodes[2]!.id}`).replace("NEW", `127.0.0.1:${port}`);
  const command = `${process.execPath} ${mprpcScript} member ${args} -f ${instances[0]!.dataDir}`;
  // `script` runs the command in a pseudo-terminal.
  const run = new Subprocess(["-qec", command, "/dev/null"], {}, "script");
  run.child.stdout!.on("data", (chunk: string) => {
    if (chunk.includes("[y/N]")) run.child.stdin!.write("y\r");
  });
  const { code, out } = await run.result();
  expect({ code, out }).toEqual({ code: 0, out: expect.stringContaining(text) });
  expect((await nodes[0]!.clerk.members.list()).members).toHaveLength(count);
});
