/** Root, as under sudo or cron, visits the store of another user. */

import { chownSync, mkdirSync, readdirSync, symlinkSync, writeFileSync } from "node:fs";
import path from "node:path";
import { describe, expect, test } from "vitest";
import { command as dataCommand } from "../../cli/data.js";
import { command as kv } from "../../cli/kv.js";
import { command as restore } from "../../cli/restore.js";
import { startNode, startReplica } from "../../embed/index.js";
import { WalPersister } from "../../raft/persister/index.js";
import { freePorts } from "../support/freePorts.js";
import { root } from "../support/processCluster.js";
import { execute, Subprocess } from "../support/subprocess.js";
import { tempDir } from "../support/tempDir.js";
import { runInTerminal } from "../support/terminal.js";
import { reportMissing } from "../support/tools.js";
import { start, startProcess } from "./instances.js";

const isRoot = process.getuid?.() === 0 || !reportMissing("only root can change its user");
const advice = "sudo -u '#5000'";
const becomeUser = (uid: number): string => `process.setgid(5000); process.setuid(${uid});`;

async function createStore(): Promise<string> {
  const dataDir = tempDir();
  const node = await start({ dataDir });
  await node.clerk.put("x", "1");
  await node.close();
  await execute("chown", ["-R", "5000:5000", dataDir]);
  return dataDir;
}

async function findRootFiles(dataDir: string): Promise<string> {
  return (await execute("find", [dataDir, "-user", "0"])).stdout;
}

describe.runIf(isRoot)("root", () => {
  test("can't open the store of another user", async () => {
    const dataDir = await createStore();
    const denial = { code: "WRONG_USER", message: expect.stringContaining(advice) as string };
    const directory = path.join(dataDir, "node0");
    await expect(WalPersister.open(directory, { nodeId: 0 })).rejects.toMatchObject(denial);
    await expect(startNode({ dataDir })).rejects.toMatchObject(denial);
    // Unlike a node, this command locks the directory without first trying to create it.
    expect((await runInTerminal(dataCommand, ["verify", directory])).err).toContain(advice);
    expect(await findRootFiles(dataDir)).toBe("");
  });

  test("is rejected by the server, and by each command that locks a store", async () => {
    const [dataDir, scratch] = [await createStore(), tempDir()];
    const directory = path.join(dataDir, "node0");
    const [port] = await freePorts(1);
    writeFileSync(path.join(scratch, "nodes.conf"), `node0ip=127.0.0.1\nnode0port=${port}\n`);
    const server = [path.join(root, "dist/kvserver/main.js"), "--data-dir", dataDir];
    const data = [path.join(root, "dist/cli/main.js"), "data"];
    const before = readdirSync(dataDir, { recursive: true });
    for (const args of [
      [...server, "-f", "nodes.conf", "-i", "0"],
      [...server, "-f", "nodes.conf", "-i", "0", "--rebuild"],
      [...server, "-f", "nodes.conf"],
      [...data, "list", directory],
      [...data, "dump", directory],
      [...data, "verify", directory],
      [...data, "export", directory, "backup"],
      [...data, "recover", directory, "--to", "recovered", "--yes"],
    ]) {
      const { code, out, err } = await new Subprocess(args, { cwd: scratch }).result();
      expect(out + err).toContain(advice);
      expect(code).toBe(77);
    }
    expect(readdirSync(dataDir, { recursive: true })).toEqual(before);
    expect(await findRootFiles(dataDir)).toBe("");
  });

  test("is rejected by a node that another user has started, and that has not joined yet", async () => {
    const dataDir = tempDir();
    writeFileSync(path.join(dataDir, "joined"), "");
    chownSync(path.join(dataDir, "joined"), 5000, 5000);
    await expect(startNode({ dataDir })).rejects.toThrow(advice);
    expect(readdirSync(dataDir)).toEqual(["joined"]);
  });

  test.each([".", "data"])("creates stores at %s in a mounted directory", async (name) => {
    const mount = (): string => {
      const directory = tempDir();
      chownSync(directory, 5000, 5000);
      return path.join(directory, name);
    };
    const [source, restored, recovered] = [mount(), mount(), mount()];
    const node = await start({ dataDir: source });
    await node.clerk.put("x", "1");
    await node.close();
    const backup = path.join(tempDir(), "backup");
    await runInTerminal(dataCommand, ["export", source, backup, "--through-log"]);
    await runInTerminal(restore, [backup, "--peers", "none", "--data-dir", restored]);
    await runInTerminal(dataCommand, ["recover", source, "--to", recovered, "--yes"]);
    for (const dataDir of [source, restored, recovered])
      expect((await runInTerminal(kv, ["get", "x", "-f", dataDir])).out).toContain("1");
    await (await WalPersister.open(mount(), { nodeId: 0 })).close();
    const stateMachine = { name: "empty", apply() {}, snapshot: () => "", restore() {} };
    await (await startReplica({ dataDir: mount(), stateMachine })).close();
    const launcher = [path.join(root, "dist/kvserver/main.js"), "-n", "1", "-f", "nodes.conf"];
    await new Subprocess([...launcher, "--data-dir", mount()], { cwd: tempDir() }).prints("Ready");
  });

  test("does not trust the owner file", async () => {
    const valid = { pid: 1, host: "a", socketName: "lock.1.a~", token: "0".repeat(64) };
    const target = path.join(tempDir(), "target");
    writeFileSync(target, JSON.stringify(valid));
    const changes = [
      { pid: "private" },
      { host: "private\n" },
      { socketName: "../private" },
      { token: "private" },
      { proof: "x".repeat(70_000) },
    ];
    const texts = ["private", "null", ...changes.map((it) => JSON.stringify({ ...valid, ...it }))];
    for (const plant of [
      (file: string) => execute("mkfifo", [file]),
      async (file: string) => mkdirSync(file),
      async (file: string) => symlinkSync(target, file),
      async (file: string) => {
        writeFileSync(file, JSON.stringify(valid));
        symlinkSync(target, path.join(file, "..", valid.socketName));
      },
      ...texts.map((text) => async (file: string) => writeFileSync(file, text)),
    ]) {
      const dataDir = tempDir();
      await plant(path.join(dataDir, "owner"));
      const { err } = await runInTerminal(kv, ["get", "x", "-f", dataDir]);
      expect(err).toMatch(/can't read .*owner \((E[A-Z]+|invalid content):/);
    }
  });

  test("attaches, and waits for the next owner instead of taking over", async () => {
    const dataDir = await createStore();
    const owner = await startProcess({ dataDir }, "owner", becomeUser(5000));
    // Options that differ from the owner's are validated by an attempt to start the node.
    const visitor = await start({ dataDir, settings: { heartbeatMs: 50 } });
    expect(await visitor.clerk.get("x")).toBe("1");
    expect((await runInTerminal(kv, ["get", "x", "-f", dataDir])).out).toContain("1");
    owner.child.kill("SIGKILL");
    await owner.exitCode;
    await expect(visitor.clerk.get("x", { timeoutMs: 3_000 })).rejects.toThrow("not running");
    await startProcess({ dataDir }, "owner", becomeUser(5000));
    expect(await visitor.clerk.get("x")).toBe("1");
    expect(await findRootFiles(dataDir)).toBe("");
  });

  test("is the only user who is rejected, so a group can share a volume", async () => {
    const dataDir = await createStore();
    await execute("chmod", ["-R", "g+rwX", dataDir]);
    await startProcess({ dataDir }, "owner", becomeUser(5001));
    expect(await (await start({ dataDir })).clerk.get("x")).toBe("1");
  });
});
