import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { build } from "esbuild";
import { expect, onTestFinished, test, vi } from "vitest";
import { DiskThread } from "../../lib/files/diskThread.js";
import { eventually } from "../support/eventually.js";
import { useFakeTimers, useRealTimers } from "../support/fakeTimers.js";
import { execute } from "../support/subprocess.js";
import { tempDir } from "../support/tempDir.js";

/** Bundles and minifies diskThreadScenario.mjs, and returns its output once it has exited by itself. */
async function runScenario(name: string): Promise<unknown> {
  const directory = tempDir();
  const outfile = join(directory, "bundle.mjs");
  await build({
    entryPoints: [fileURLToPath(new URL("diskThreadScenario.mjs", import.meta.url))],
    outfile,
    bundle: true,
    minify: true,
    keepNames: true,
    platform: "node",
    format: "esm",
  });
  const { stdout } = await execute(process.execPath, [outfile, name, directory]);
  return JSON.parse(stdout);
}

test("a worker reads and writes more files than there are threads, and exits with them open", async () => {
  expect(await runScenario("files")).toEqual({
    isIntact: true,
    missing: ["IO", "ENOENT"],
    closed: ["IO", "EBADF"],
  });
});

test.runIf(process.platform === "linux")(
  "a terminated worker holds its lock until its last call has ended, and leaks nothing",
  async () => {
    expect(await runScenario("terminate")).toEqual({
      duringCall: "LOCKED",
      afterCall: "acquired",
      leakedThreads: 0,
      leakedDescriptors: 0,
    });
  },
);

test.runIf(process.platform === "linux")(
  "a file that is opened during the start gets its thread afterwards, and is closed after its last write",
  async () => {
    expect(await runScenario("start")).toEqual({
      threadsDuringStart: 0,
      threadsAfterStart: 1,
      text: "ab",
    });
  },
);

test("a thread is reused, and exits when it stays unused", async () => {
  useFakeTimers({ toFake: ["setTimeout", "clearTimeout"] });
  onTestFinished(() => useRealTimers());
  const thread = DiskThread.reserve();
  thread.release();
  expect(DiskThread.reserve()).toBe(thread);
  vi.runAllTimers();
  expect(await thread.call("readdir", [tempDir()])).toEqual([]);
  thread.release();
  vi.runAllTimers();
  useRealTimers();
  await eventually("the thread to exit", async () => thread.failure !== undefined);
  await expect(thread.call("readdir", ["."])).rejects.toThrow("has exited");
});
