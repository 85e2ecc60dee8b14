import { fork } from "node:child_process";
import { once } from "node:events";
import { mkdir, readdir, readFile, writeFile } from "node:fs/promises";
import { dirname, join } from "node:path";
import { describe, expect, test } from "vitest";
import { isRunning, Platform } from "../../lib/platform.js";
import { tempDir } from "../support/tempDir.js";
import { hasProc } from "../support/tools.js";

test.runIf(hasProc)("the file descriptor limit is only available on Linux", () => {
  expect(new Platform("linux").maxOpenFiles()).toBeGreaterThan(64);
  expect(new Platform("linux").maxOpenFiles()).toBeLessThan(Infinity);
  expect(new Platform("darwin").maxOpenFiles()).toBe(Infinity);
});

test.each([
  [
    "v1",
    "4:memory:/pod/node\n0::/",
    "memory/",
    "memory.limit_in_bytes",
    "9223372036854771712",
    "cache 500\nrss 1\ntotal_rss 300\ntotal_shmem 100",
  ],
  ["v2", "0::/pod/node", "", "memory.max", "max", "anon 300\nfile 500\nshmem 100\nanon_thp 7"],
])(
  "the memory limit of an enclosing cgroup %s applies, and its page cache is available",
  async (_, groups, mount, limitFile, unlimited, stat) => {
    const root = tempDir();
    const files = {
      "proc/self/cgroup": groups,
      [`sys/fs/cgroup/${mount}pod/node/${limitFile}`]: unlimited,
      [`sys/fs/cgroup/${mount}pod/${limitFile}`]: "1000",
      [`sys/fs/cgroup/${mount}pod/memory.stat`]: stat,
    };
    for (const [name, text] of Object.entries(files)) {
      await mkdir(dirname(join(root, name)), { recursive: true });
      await writeFile(join(root, name), `${text}\n`);
    }
    expect(new Platform("linux").measureMemory(root)).toEqual({
      totalBytes: 1000,
      availableBytes: 600,
    });
  },
);

test("a key file's mode is ignored on Windows", () => {
  expect(new Platform("linux").isOpenToOthers(0o100644)).toBe(true);
  expect(new Platform("linux").isOpenToOthers(0o100600)).toBe(false);
  expect(new Platform("linux").isOpenToOthers(0o100440)).toBe(false);
  expect(new Platform("linux").isOpenToOthers(0o100444)).toBe(true);
  expect(new Platform("win32").isOpenToOthers(0o100666)).toBe(false);
});

describe.each(["linux", "darwin", "win32"] as const)("%s", (name) => {
  const platform = new Platform(name);

  test("files are renamed, replaced and removed, and their directory synced", async () => {
    const dir = tempDir();
    const [from, to] = [join(dir, "from"), join(dir, "to")];
    await writeFile(from, "new");
    await writeFile(to, "old");
    await platform.rename(from, to);
    expect(await readFile(to, "latin1")).toBe("new");
    await platform.syncDirectory(dir);
    await platform.unlink(to);
    expect(await readdir(dir)).toEqual([]);
    await expect(platform.unlink(to)).rejects.toMatchObject({ code: "ENOENT" });
  });

  test("stops a child process gracefully and detects its exit", async () => {
    const script = `
      const stop = () => process.exit(7);
      process.once("SIGTERM", stop).once("disconnect", stop);
      process.send("ready");
    `;
    const child = fork("-e", [script], { execArgv: [] });
    await once(child, "message");
    expect(isRunning(child.pid!)).toBe(true);
    platform.stopChild(child);
    expect(await once(child, "exit")).toEqual([7, null]);
    expect(isRunning(child.pid!)).toBe(false);
    expect(platform.hasLostParent(process.ppid)).toBe(false);
    expect(platform.hasLostParent(child.pid!)).toBe(true);
  });
});
