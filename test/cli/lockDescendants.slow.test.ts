/** The processes that the command of `kv lock`, `elect` or `lease` has started. */

import { existsSync, readFileSync, writeFileSync } from "node:fs";
import path from "node:path";
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from "vitest";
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

/** Writes its process ID to the file `$0`. */
const reportAndSleep = 'echo $$ >"$0.new"; mv "$0.new" "$0"; exec sleep 200';

async function waitForPid(file: string): Promise<number> {
  await eventually("the process", async () => existsSync(file));
  const pid = Number(readFileSync(file, "utf8"));
  onTestFinished(() => void (isRunning(pid) && process.kill(pid, "SIGKILL")));
  return pid;
}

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
    detached: true,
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

  it("gets SIGTERM after a lost lock in time for the trap of the script that waits for it", async () => {
    const file = path.join(tempDir(), "traps");
    const script = `trap 'printf x >>"${file}"' TERM; "$NODE" --eval "$PROGRAM"; sleep 0.2`;
    const { running } = await startScript("lock n --ttl 20000", script);
    await clerk.deleteRange({ prefix: ".mprpc/locks/n/" });
    expect(await running.exitCode).toBe(75);
    expect(readFileSync(file, "utf8")).toBe("x");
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
    const script = `exec >/dev/null 2>&1; env -i sh -c '${reportAndSleep}' "$0" & wait`;
    const args = ["lock", signal, "-f", cluster.nodesFile, "--", "sh", "-c", script, file];
    // Other test files share this process, and may have left a handler that exits.
    const others = new Set(process.listeners(signal));
    const result = runInTerminal(kvCommand({}), args);
    const worker = await waitForPid(file);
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

/** Holds a lock in this process, for a command that leaves an orphan. `start` is the program that runs the orphan. */
async function startOrphan(start: string) {
  const [orphanFile, commandFile] = [path.join(tempDir(), "pid"), path.join(tempDir(), "pid")];
  const script = `exec >/dev/null 2>&1; (${start} sh -c "$2" "$1" &); ${reportAndSleep}`;
  const command = ["sh", "-c", script, commandFile, orphanFile, reportAndSleep];
  const lock = ["lock", "l", "--permits", "2", "-f", cluster.nodesFile];
  const result = runInTerminal(kvCommand({}), [...lock, "--", ...command]);
  const [orphan, pid] = [await waitForPid(orphanFile), await waitForPid(commandFile)];
  const terminate = async (): Promise<void> => {
    process.kill(pid, "SIGTERM");
    expect(await result).toMatchObject({ code: 143 });
  };
  return { orphan, terminate };
}

describe.runIf(process.platform === "linux")("an orphan of the command", () => {
  const cleanUp = "setTimeout(process.exit, 300)";

  it.each(["lock h", "lock ü", "elect i me", "lease"])(
    "of %s has ended after SIGTERM to the process group",
    async (line) => {
      const { running, worker } = await startScript(`${line} --ttl 3600000`, "work; wait", cleanUp);
      process.kill(-running.child.pid!, "SIGTERM");
      expect(await running.exitCode).toBe(143);
      expect(isRunning(worker)).toBe(false);
    },
  );

  it("gets no second SIGTERM if the group's has ended the command", async () => {
    const file = path.join(tempDir(), "signals");
    const count = `fs.appendFileSync(${JSON.stringify(file)}, "x"); setTimeout(process.exit, 1_000)`;
    const { running } = await startScript("lock m --ttl 3600000", "work; wait", count);
    const pid = running.child.pid!;
    const command = parseInt(readFileSync(`/proc/${pid}/task/${pid}/children`, "utf8"));
    running.child.kill("SIGSTOP");
    process.kill(-pid, "SIGTERM");
    await eventually("the exit", async () => !isRunning(command) && existsSync(file));
    running.child.kill("SIGCONT");
    expect(await running.exitCode).toBe(143);
    expect(readFileSync(file, "utf8")).toBe("x");
  });

  it("gets SIGTERM before SIGKILL if only the command and its parent were signaled", async () => {
    const file = path.join(tempDir(), "cleaned");
    const onSigterm = `fs.writeFileSync(${JSON.stringify(file)}, ""); process.exit()`;
    const { running } = await startScript("lock o --ttl 20000", "work; wait", onSigterm);
    const pid = running.child.pid!;
    const command = parseInt(readFileSync(`/proc/${pid}/task/${pid}/children`, "utf8"));
    running.child.kill("SIGSTOP");
    for (const each of [pid, command]) process.kill(each, "SIGTERM");
    await eventually("the exit", async () => !isRunning(command));
    running.child.kill("SIGCONT");
    expect(await running.exitCode).toBe(143);
    expect(existsSync(file)).toBe(true);
  });

  it("of an inner lock has ended when the outer lock is released", async () => {
    const inner = `${process.execPath} ${mprpcScript} kv lock k --ttl 3600000`;
    const line = `lock j --ttl 3600000 -- ${inner}`;
    const { running, worker } = await startScript(line, "work; wait", cleanUp);
    process.kill(-running.child.pid!, "SIGTERM");
    expect(await clerk.withLock("j", async () => isRunning(worker))).toBe(false);
  });

  it.each([
    ["ends if it has the lock's variables", "", false],
    ["ends in another process group", "timeout 200", false],
    ["is spared if it is a daemon", "setsid", true],
    ["is spared without the variables, like the rest of a pipeline", "env -u KV_LOCK", true],
  ])("%s", async (_, start, survives) => {
    const { orphan, terminate } = await startOrphan(start);
    await terminate();
    expect(isRunning(orphan)).toBe(survives);
  });

  it("is spared by another holder of the same semaphore", async () => {
    const [first, second] = [await startOrphan(""), await startOrphan("")];
    await first.terminate();
    expect([isRunning(first.orphan), isRunning(second.orphan)]).toEqual([false, true]);
    await second.terminate();
  });
});

/**
 * Holds a lock in this process, for a script whose worker shows none of the lock's variables, like one that has set its
 * title. Returns once the periodic check has seen the worker. The script exits normally when `exitFile` exists.
 * @param start the program that runs the worker.
 */
async function startHiddenWorker(start: string) {
  const dir = tempDir();
  const [workerFile = "", scriptFile = "", exitFile = ""] = ["worker", "script", "exit"].map(
    (name) => path.join(dir, name),
  );
  const script = `exec >/dev/null 2>&1; ${start} env -i sh -c "$2" "$1" &
    echo $$ >"$0.new"; mv "$0.new" "$0"; until [ -e "$3" ]; do sleep 0.05; done`;
  const command = ["sh", "-c", script, scriptFile, workerFile, reportAndSleep, exitFile];
  vi.useFakeTimers({ toFake: ["setInterval", "clearInterval"] });
  onTestFinished(() => void vi.useRealTimers());
  const result = runInTerminal(kvCommand({}), [
    "lock",
    "p",
    "-f",
    cluster.nodesFile,
    "--",
    ...command,
  ]);
  const [worker, pid] = [await waitForPid(workerFile), await waitForPid(scriptFile)];
  vi.advanceTimersByTime(1_000);
  return { worker, pid, exitFile, result };
}

describe.runIf(process.platform === "linux")("a worker whose environment is unreadable", () => {
  it.each([
    ["ends with its terminated script", "", false],
    ["is spared in a session of its own", "setsid", true],
    ["is spared after setsid -f", "setsid -f", true],
  ])("%s", async (_, start, survives) => {
    const { worker, pid, result } = await startHiddenWorker(start);
    process.kill(pid, "SIGTERM");
    expect(await result).toMatchObject({ code: 143 });
    expect(isRunning(worker)).toBe(survives);
  });

  it("outlives a normal exit of its script", async () => {
    const { worker, exitFile, result } = await startHiddenWorker("");
    writeFileSync(exitFile, "");
    expect(await result).toMatchObject({ code: 0 });
    expect(isRunning(worker)).toBe(true);
  });
});
