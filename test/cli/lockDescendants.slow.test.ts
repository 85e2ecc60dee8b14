/** The processes that the command of `kv lock`, `elect` or `lease` has started. */

import { existsSync, readFileSync } from "node:fs";
import path from "node:path";
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from "vitest";
import type { Clerk } from "../../clerk/index.js";
import { kvCommand } from "../../cli/kv.js";
import { eventually } from "../support/eventually.js";
import { InProcessCluster } from "../support/inProcessCluster.js";
import { mprpcScript } from "../support/processCluster.js";
import { Subprocess } from "../support/subprocess.js";
import { tempDir } from "../support/tempDir.js";
import { runInTerminal } from "../support/terminal.js";

let cluster: InProcessCluster;
let clerk: Clerk;

beforeAll(async () => {
  cluster = await InProcessCluster.start(1);
  clerk = cluster.clerk();
});
afterAll(() => cluster.close());

function isRunning(pid: number): boolean {
  try {
    return !/^State:\s+Z/m.test(readFileSync(`/proc/${pid}/status`, "utf8"));
  } catch {
    return false;
  }
}

/**
 * Runs a shell script, in which `work` starts a grandchild that does not keep the output open.
 * @param onSigterm the body of the grandchild's signal handler.
 */
async function startScript(line: string, script: string, onSigterm = "process.exit()") {
  const program = `process.on("SIGTERM", () => { ${onSigterm} });
    setTimeout(() => {}, 200_000);
    fs.writeSync(3, process.pid + " works");
    fs.closeSync(3);`;
  const text = `exec 3>&1 >/dev/null 2>&1
    work() { ("$NODE" --eval "$PROGRAM" & exec 3>&-; wait) & }
    ${script}`;
  const running = new Subprocess([mprpcScript, "kv", ...line.split(" "), "--", "sh", "-c", text], {
    env: { ...process.env, KV_NODES: cluster.nodesFile, NODE: process.execPath, PROGRAM: program },
    stdio: ["pipe", "pipe", "pipe"],
  });
  await running.prints("works");
  const worker = parseInt(running.out);
  onTestFinished(() => void (isRunning(worker) && process.kill(worker, "SIGKILL")));
  return { running, worker };
}

describe.runIf(process.platform === "linux")("a descendant of the command", () => {
  it.each([
    ["lock a", "SIGTERM", 143],
    ["lock b", "SIGINT", 130],
    ["elect c me", "SIGTERM", 143],
    ["lease", "SIGTERM", 143],
  ] as const)("of %s ends after %s", async (line, signal, code) => {
    const { running, worker } = await startScript(line, "work; wait");
    running.child.kill(signal);
    expect(await running.exitCode).toBe(code);
    expect(isRunning(worker)).toBe(false);
  });

  it("has finished its cleanup when the next holder gets the lock", async () => {
    const cleanUp = "setTimeout(process.exit, 1_000)";
    const { running, worker } = await startScript("lock d --ttl 3600000", "work; wait", cleanUp);
    running.child.kill("SIGTERM");
    expect(await clerk.withLock("d", async () => isRunning(worker))).toBe(false);
    expect(await running.exitCode).toBe(143);
  });

  it.each([
    ["exits", "work; wait"],
    ["ignores it too", "trap '' TERM; work; wait"],
  ])("is killed after a lost lock if it ignores SIGTERM, and the command %s", async (_, script) => {
    const { running, worker } = await startScript("lock e --ttl 6000", script, "");
    await clerk.deleteRange({ prefix: ".mprpc/locks/e/" });
    expect(await running.exitCode).toBe(75);
    expect(isRunning(worker)).toBe(false);
  });

  it("outlives a SIGHUP", async () => {
    const { running, worker } = await startScript("lock f", "work; wait");
    running.child.kill("SIGHUP");
    expect(await running.exitCode).toBe(129);
    expect(isRunning(worker)).toBe(true);
  });

  // Mutants don't reach the built program that the other tests run.
  it.each([
    ["SIGTERM", 143, false],
    ["SIGHUP", 129, true],
  ] as const)("is handled alike within this process, after %s", async (signal, code, survives) => {
    const file = path.join(tempDir(), "pid");
    const script = 'exec >/dev/null 2>&1; sleep 200 & echo $! >"$0.new"; mv "$0.new" "$0"; wait';
    const args = ["lock", signal, "-f", cluster.nodesFile, "--", "sh", "-c", script, file];
    // Other test files share this process, and may have left a handler that exits.
    const others = new Set(process.listeners(signal));
    const result = runInTerminal(kvCommand({}), args);
    await eventually("the descendant", async () => existsSync(file));
    const worker = Number(readFileSync(file, "utf8"));
    onTestFinished(() => void (isRunning(worker) && process.kill(worker, "SIGKILL")));
    for (const handler of process.listeners(signal)) if (!others.has(handler)) handler(signal);
    expect(await result).toMatchObject({ code });
    expect(isRunning(worker)).toBe(survives);
  });

  it("outlives a normal exit", async () => {
    const { running, worker } = await startScript("lock g", "work; read -r line");
    running.child.stdin!.end("\n");
    expect(await running.exitCode).toBe(0);
    expect(isRunning(worker)).toBe(true);
  });
});
