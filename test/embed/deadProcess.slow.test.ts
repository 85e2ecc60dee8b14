import { execFileSync } from "node:child_process";
import { readdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { command as user } from "../../cli/user.js";
import type { StartNodeOptions } from "../../embed/index.js";
import { eventually } from "../support/eventually.js";
import { Subprocess } from "../support/subprocess.js";
import { tempDir } from "../support/tempDir.js";
import { runInTerminal } from "../support/terminal.js";
import { planInstances, runProgram, start, startProcess } from "./instances.js";

const stay = "setInterval(() => {}, 1000);";
const listSockets = (dataDir: string) =>
  readdirSync(dataDir).filter((name) => name.startsWith("holder."));
/** No test waits for this TTL. */
const takeLock = (options: StartNodeOptions) => `
  const { clerk } = await startNode(${JSON.stringify(options)});
  const long = { ttlMs: 3_600_000, timeoutMs: 100_000 };
  await clerk.lock("job", long);`;

async function hold(options: StartNodeOptions, then = stay): Promise<Subprocess> {
  const holder = runProgram(`${takeLock(options)} console.log("held"); ${then}`);
  await holder.prints("held");
  return holder;
}

async function kill({ child, exitCode }: Subprocess): Promise<void> {
  child.kill("SIGKILL");
  expect(await exitCode).toBeNull();
}

async function isFreeAtStart(options: StartNodeOptions): Promise<boolean> {
  const node = await start(options);
  const lock = await node.clerk.tryLock("job");
  await node.close();
  return lock !== undefined;
}

describe.runIf(process.platform === "linux")("the leases of a process", () => {
  test.each([
    ["is killed", "process.kill(process.pid, 'SIGKILL')", "data"],
    ["runs out of work", "", "data"],
    ["exits, with a long path", "process.exit()", "d".repeat(120)],
  ])("are gone at the next start if it %s", async (_, end, name) => {
    const dataDir = join(tempDir(), name);
    const holder = await hold({ dataDir }, end);
    await holder.exitCode;
    expect(listSockets(dataDir)).toHaveLength(1);
    expect(await isFreeAtStart({ dataDir })).toBe(true);
    expect(listSockets(dataDir)).toEqual([]);
  });

  test.each(["owner", "attached"])("pass on when it dies as %s, and no others", async (role) => {
    const dataDir = tempDir();
    if (role === "attached") await start({ dataDir });
    const many = `await Promise.all(Array.from({ length: 300 }, (_, i) => clerk.lock("n" + i, long)));`;
    const holder = await hold({ dataDir }, `${many} console.log("all"); ${stay}`);
    await holder.prints("all");
    const { clerk } = await start({ dataDir });
    await clerk.lock("own", { ttlMs: 3_600_000 });
    await kill(holder);
    await Promise.all([clerk.lock("job"), clerk.lock("n299")]);
    await eventually("the cleanup", async () => listSockets(dataDir).length === 1);
    expect(await clerk.tryLock("own")).toBeUndefined();
  });

  test.each([
    ["are revoked", "root"],
    ["are left to expire", "ada"],
  ])("%s if the administrator is %s", async (_, admin) => {
    const dataDir = tempDir();
    await start({ dataDir });
    const holder = await hold({ dataDir });
    const login = { user: admin, password: "secret" };
    const args = ["set", admin, "--admin", "--password", "-f", dataDir];
    const secrets = [login.password, login.password];
    const { code, err } = await runInTerminal(user, args, { secrets });
    expect(code).toBe(0);
    expect(err).toMatch(admin === "root" ? /^$/ : /^warning: there is no user root/);
    await kill(holder);
    await eventually("the cleanup", async () => listSockets(dataDir).length === 0);
    const { clerk } = await start({ dataDir, clerk: { login } });
    expect((await clerk.tryLock("job")) !== undefined).toBe(admin === "root");
  });

  test("end with the worker thread that renews them", async () => {
    const dataDir = tempDir();
    const { clerk } = await start({ dataDir });
    const body = `import("mprpc-raft").then(async ({ startNode }) => { ${takeLock({ dataDir })} process.exit(); })`;
    const host = runProgram(`import { Worker } from "node:worker_threads"; ${stay}
      new Worker(${JSON.stringify(body)}, { eval: true }).on("exit", (code) => console.log("exit " + code));`);
    await host.prints("exit 0");
    await clerk.lock("job");
    expect(host.child.exitCode).toBeNull();
  });

  test("include one whose grant was unread at its death", async () => {
    const dataDir = tempDir();
    const owner = await startProcess({ dataDir }, "owner", stay);
    const holder = await hold(
      { dataDir },
      `process.kill(${owner.child.pid}, "SIGSTOP");
      void clerk.lock("late", long);
      void clerk.put("sent", "yes");
      setTimeout(() => process.kill(process.pid, "SIGKILL"), 300);`,
    );
    await holder.exitCode;
    owner.child.kill("SIGCONT");
    const { clerk } = await start({ dataDir });
    await eventually("the grant's batch", () => clerk.get("sent"));
    expect(await clerk.lock("late")).toBeDefined();
  });

  test("survive while it is paused, through takeovers, in a copy, and without its socket", async () => {
    const [dataDir, copy] = [tempDir(), join(tempDir(), "copy")];
    const owner = await start({ dataDir });
    const holder = await hold({ dataDir });
    holder.child.kill("SIGSTOP");
    await owner.close();
    expect(await isFreeAtStart({ dataDir })).toBe(false);

    execFileSync("cp", ["-a", dataDir, copy]);
    expect(listSockets(copy)).toHaveLength(1);
    expect(await isFreeAtStart({ dataDir: copy })).toBe(false);
    expect(listSockets(copy)).toEqual([]);

    rmSync(join(dataDir, listSockets(dataDir)[0]!));
    expect(await isFreeAtStart({ dataDir })).toBe(false);
    await kill(holder);
  });

  test("end with a command that holds a lock", async () => {
    const dataDir = tempDir();
    const { clerk } = await start({ dataDir });
    const args = ["kv", "lock", "job", "--ttl", "3600000", "-f", dataDir];
    const command = new Subprocess(["dist/cli/main.js", ...args]);
    await command.prints("KV_TOKEN");
    await kill(command);
    expect(await clerk.lock("job")).toBeDefined();
  });

  test("outlive it if the node has an address", async () => {
    const [options] = await planInstances(1);
    await kill(await hold(options!));
    expect(await isFreeAtStart(options!)).toBe(false);
  });
});
