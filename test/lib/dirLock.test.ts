import { spawn } from "node:child_process";
import { once } from "node:events";
import { chmod, mkdir, readdir, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { beforeEach, expect, onTestFinished, test } from "vitest";
import { lockDirectory } from "../../lib/files/dirLock.js";
import { WalPersister } from "../../raft/persister/walPersister.js";
import { tempDir } from "../support/tempDir.js";
import { hasProc, hasTool } from "../support/tools.js";

const options = { nodeId: 1, segmentBytes: 4096 };
let path: string;

beforeEach(() => void (path = tempDir()));

const locks = async () => (await readdir(path)).filter((name) => name.startsWith("lock."));

/** Starts a process that holds the lock. @param prefix a command that runs it. */
async function startHolder(system = "linux", prefix: string[] = []) {
  const script = `
    const { lockDirectory } = await import("./dist/lib/files/dirLock.js");
    await lockDirectory(...process.argv.slice(1));
    console.log("locked");
    process.stdin.resume();`;
  const [command, ...args] = [
    ...prefix,
    process.execPath,
    "--input-type=module",
    "-e",
    script,
    path,
    system,
  ];
  const child = spawn(command, args);
  onTestFinished(() => void child.kill("SIGKILL"));
  await once(child.stdout, "data");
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

test.for([
  ["linux", 1],
  ["linux", 200],
  ["darwin", 200],
] as const)(
  "%s, name of %i bytes: a process holds its lock until it exits, even while it is paused",
  async ([system, length], { skip }) => {
    skip(system === "linux" && !hasProc, "Linux shortens a path through /proc");
    await mkdir((path = join(path, "x".repeat(length))));
    const child = await startHolder(system);
    child.kill("SIGSTOP");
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

const container = ["--pid", "--net", "--fork", "--kill-child", "--mount-proc"];

test.runIf(hasTool("unshare", ...container, "true"))(
  "a process in another container holds its lock",
  async () => {
    const child = await startHolder("linux", ["unshare", ...container]);
    await expect(lockDirectory(path)).rejects.toThrow("is locked by process 1");
    child.stdin.end();
    await once(child, "exit");
    await (
      await lockDirectory(path)
    )();
  },
);

test("a lock that was copied with its volume is stale, although a process has its pid", async () => {
  await writeFile(join(path, `lock.${process.pid}.00~`), "");
  await (
    await lockDirectory(path)
  )();
  expect(await locks()).toEqual([]);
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

test("a path that is not a directory gives a clear error", async () => {
  const file = join(path, "file");
  await writeFile(file, "");
  await expect(WalPersister.open(file, options)).rejects.toMatchObject({
    name: "StorageError",
    file,
  });
});

// Root bypasses permission checks.
test.skipIf(process.getuid?.() === 0)(
  "a directory that is not writable gives a clear error",
  async () => {
    await chmod(path, 0o500);
    await expect(WalPersister.open(path, options)).rejects.toMatchObject({ code: "UNUSABLE" });
    await chmod(path, 0o700);
  },
);
