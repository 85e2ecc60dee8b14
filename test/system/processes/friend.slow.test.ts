import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import path from "node:path";
import { createInterface } from "node:readline";
import { afterEach, beforeEach, expect, it } from "vitest";
import { waitTimeoutMs } from "../../support/eventually.js";
import { root } from "../../support/processCluster.js";
import { execute, Subprocess } from "../../support/subprocess.js";
import { hasTool } from "../../support/tools.js";

/** Runs examples/friend as described in its README. */

let callee: ChildProcess;
let port: string;

function call(user: string, ...host: string[]) {
  const args = ["dist/examples/friend/caller.js", user, port, ...host];
  return new Subprocess(args, { cwd: root }).result();
}

async function startCallee(...host: string[]): Promise<void> {
  callee = spawn(process.execPath, ["dist/examples/friend/callee.js", "0", ...host], {
    cwd: root,
    stdio: ["ignore", "pipe", "inherit"],
  });
  const [line] = (await once(createInterface(callee.stdout!), "line")) as [string];
  port = /^FriendService on .+:(\d+)$/.exec(line)![1]!;
}

beforeEach(() => startCallee());

afterEach(() => callee.kill("SIGKILL"));

it("the caller prints the friend list returned by the callee", async () => {
  expect(await call("1000")).toMatchObject({
    code: 0,
    out: "1. Ada\n2. Barbara\n3. Grace\n",
    err: "",
  });
  expect(await call("7")).toMatchObject({ code: 1, err: "error: there is no user 7\n" });
});

it("mprpc-raft call gets the schema from the callee", async () => {
  const args = ["call", `127.0.1.1:${port}`, "FiendServiceRpc.GetFriendsList", '{"userid":1001}'];
  const { stdout } = await execute(process.execPath, ["dist/cli/main.js", ...args], { cwd: root });
  expect(JSON.parse(stdout)).toMatchObject({ friends: [btoa("Ada")] });
});

it("the callee listens on the address that the C++ client uses", async () => {
  expect(await call("1001", "127.0.1.1")).toMatchObject({ code: 0, out: "1. Ada\n" });
});

it("caller and callee accept a host argument", async () => {
  callee.kill("SIGKILL");
  await startCallee("127.0.0.1");
  expect(await call("1001", "127.0.0.1")).toMatchObject({ code: 0, out: "1. Ada\n" });
});

it("the callee stops on a signal, after which the caller reports an error", async () => {
  callee.kill("SIGTERM");
  expect(await once(callee, "exit")).toEqual([0, null]);
  const { code, err } = await call("1000");
  expect(code).toBe(2);
  expect(err).toMatch(/^UNAVAILABLE: .*ECONNREFUSED/);
});

const hasPython = hasTool("python3");

it.runIf(hasPython)("the Python caller gets the same result", async () => {
  const { stdout } = await execute("python3", ["-B", "friends.py", "1000", port], {
    cwd: path.join(root, "examples/python"),
    timeout: waitTimeoutMs,
  });
  expect(stdout).toBe("1. Ada\n2. Barbara\n3. Grace\n");
});
