/** The file behind stdout can't be written. Only a real process shows this. */

import { readFileSync } from "node:fs";
import path from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import { start } from "../embed/instances.js";
import { freePorts } from "../support/freePorts.js";
import { InProcessCluster } from "../support/inProcessCluster.js";
import { mprpcScript } from "../support/processCluster.js";
import { Subprocess } from "../support/subprocess.js";
import { tempDir } from "../support/tempDir.js";

let cluster: InProcessCluster;
const large = "v".repeat(100_000);

beforeAll(async () => {
  cluster = await InProcessCluster.start(1);
  await cluster.clerk().put("large", large);
});
afterAll(() => cluster.close());

/** Runs `line` in a shell, in which `mprpc` becomes our command. */
function shell(line: string, cwd = tempDir()): Subprocess {
  const env = { ...process.env, KV_NODES: cluster.nodesFile };
  const define = `mprpc() { exec "${process.execPath}" "${mprpcScript}" "$@"; }`;
  return new Subprocess(["-c", `${define}; ${line}`], { cwd, env }, "sh");
}

const failure = (reason: string) => ({
  code: 3,
  err: expect.stringMatching(new RegExp(`^mprpc-raft: failed to write the output: ${reason}.*\n$`)),
});

test("a file with enough space receives all of the output, after what it had", async () => {
  const cwd = tempDir();
  const result = await shell("printf a >out; mprpc kv get large >>out", cwd).result();
  expect(result).toMatchObject({ code: 0, err: "" });
  expect(readFileSync(path.join(cwd, "out"), "utf8")).toBe(`a${large}`);
});

// As on a disk that fills up, the write that reaches the limit succeeds in part.
test.each(["kv get large", "kv list --json", "kv watch large --initial"])(
  "%s reports a file that is cut short",
  async (line) => {
    expect(await shell(`ulimit -f 8; mprpc ${line} >out`).result()).toMatchObject(failure("EFBIG"));
  },
);

test.each(["status", "member list", "backup file", "kv --help", "call ADDRESS list"])(
  "%s reports a full disk",
  async (line) => {
    const { host, port } = cluster.nodes[0]!;
    const run = shell(`mprpc ${line.replace("ADDRESS", `${host}:${port}`)} >/dev/full`);
    expect(await run.result()).toMatchObject(failure("ENOSPC"));
  },
);

test("an applied write does not exit with 1, even if stderr is full too", async () => {
  expect(await shell("mprpc kv add n 1 >/dev/full").result()).toMatchObject(failure("ENOSPC"));
  expect(await shell("mprpc kv add n 1 >/dev/full 2>&1").result()).toMatchObject({ code: 3 });
  expect(await cluster.clerk().get("n")).toBe("2");
});

test("a command without output is not affected", async () => {
  expect(await shell("mprpc kv put a 1 >/dev/full").result()).toMatchObject({ code: 0, err: "" });
  const locked = shell("mprpc kv lock quiet -- sh -c 'exit 7' >/dev/full");
  expect(await locked.result()).toMatchObject({ code: 7, err: "" });
});

test("a lock is released", async () => {
  const locked = shell("mprpc kv lock x --ttl 600000 >/dev/full");
  expect(await locked.result()).toMatchObject(failure("ENOSPC"));
  expect(await cluster.clerk().tryLock("x")).toBeDefined();
});

test.each(["data list .", "data dump .", "data verify .", "kv get a -f ."])(
  "%s reports a full disk, and unlocks the directory",
  async (line) => {
    const dataDir = tempDir();
    const node = await start({ dataDir });
    await node.clerk.put("a", "1");
    await node.close();
    const run = shell(`mprpc ${line} >/dev/full`, dataDir);
    expect(await run.result()).toMatchObject(failure("ENOSPC"));
    expect(await (await start({ dataDir })).clerk.get("a")).toBe("1");
  },
);

test("a server keeps running", async () => {
  const cwd = tempDir();
  const [port] = await freePorts(1);
  const config = `printf 'node0ip=127.0.0.1\\nnode0port=${port}\\n' >nodes.conf`;
  const server = shell(`${config}; mprpc server -f nodes.conf -i 0 >/dev/full`, cwd);
  const put = shell(`mprpc kv put a 1 -f 127.0.0.1:${port} --timeout 100000`);
  expect(await put.result()).toMatchObject({ code: 0 });
  server.child.kill("SIGTERM");
  expect(await server.exitCode).toBe(0);
});
