import { spawn } from "node:child_process";
import { once } from "node:events";
import { chmod, readdir, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { beforeEach, expect, test } from "vitest";
import { Platform } from "../../lib/platform.js";
import { lockDirectory } from "../../lib/dirLock.js";
import { WalPersister } from "../../raft/persister/walPersister.js";
import { tempDir } from "../support/tempDir.js";

const options = { nodeId: 1, segmentBytes: 4096 };
let path: string;

beforeEach(() => void (path = tempDir()));

const locks = async () => (await readdir(path)).filter((name) => name.startsWith("lock."));

/** Writes a lock file like this process's, with the given fields overridden. */
async function lockOf(other: { pid?: number; start?: string; boot?: string }, system?: Platform) {
  const release = await lockDirectory(path, system);
  const [, pid, start, boot] = (await locks())[0]!.split(".");
  await release();
  const name = ["lock", other.pid ?? pid, other.start ?? start, other.boot ?? boot, "0"].join(".");
  await writeFile(join(path, name), "");
}

async function otherProcess() {
  const child = spawn(process.execPath, ["-e", "setInterval(() => {}, 1000)"]);
  await once(child, "spawn");
  return child;
}

test("a second open is rejected, and the error names the directory and the process", async () => {
  const persister = await WalPersister.open(path, options);
  await expect(WalPersister.open(path, options)).rejects.toThrow(
    `data directory is in use: ${path} is locked by process ${process.pid}`,
  );
  await persister.close();
  expect(await locks()).toEqual([]);
  await (await WalPersister.open(path, options)).close();
});

test.each(["linux", "darwin", "win32"] as const)(
  "%s: a process holds its lock until it exits",
  async (name) => {
    const system = new Platform(name);
    const child = await otherProcess();
    const start = await system.getProcessStartTime(child.pid!);
    await lockOf({ pid: child.pid!, start: start! }, system);
    await expect(lockDirectory(path, system)).rejects.toThrow(
      `data directory is in use: ${path} is locked by process ${child.pid}`,
    );
    expect(await locks()).toHaveLength(1);
    child.kill("SIGKILL");
    await once(child, "exit");
    const release = await lockDirectory(path, system);
    expect(await locks()).toHaveLength(1);
    await release();
    expect(await locks()).toEqual([]);
  },
);

test("a lock is stale after its pid was reused, or after a reboot", async () => {
  const child = await otherProcess();
  for (const other of [{ pid: child.pid!, start: "1" }, { boot: "0".repeat(32) }]) {
    await lockOf(other);
    const release = await lockDirectory(path);
    await release();
    expect(await locks()).toEqual([]);
  }
  child.kill("SIGKILL");
});

test("two simultaneous attempts never both get the lock", async () => {
  for (let round = 0; round < 20; round++) {
    const results = await Promise.allSettled(Array.from({ length: 8 }, () => lockDirectory(path)));
    const held = results.filter((result) => result.status === "fulfilled");
    expect(held.length).toBeLessThanOrEqual(1);
    for (const { value } of held) await value();
    expect(await locks()).toEqual([]);
  }
});

test("a path that is not a writable directory gives a clear error", async () => {
  const file = join(path, "file");
  await writeFile(file, "");
  await expect(WalPersister.open(file, options)).rejects.toMatchObject({
    name: "StorageError",
    file,
  });
  // Root bypasses permission checks.
  if (process.getuid?.() === 0) return;
  await chmod(path, 0o500);
  await expect(WalPersister.open(path, options)).rejects.toMatchObject({ code: "UNUSABLE" });
  await chmod(path, 0o700);
});
