import { writeFileSync } from "node:fs";
import path from "node:path";
import { expect, onTestFinished, test, type TestContext } from "vitest";
import { start } from "../embed/instances.js";
import { mprpcScript } from "../support/processCluster.js";
import { execute, Subprocess } from "../support/subprocess.js";
import { tempDir } from "../support/tempDir.js";
import { Tmpfs } from "../support/tmpfs.js";

test("a store on a read-only disk names two ways out, and both work", async (context: TestContext) => {
  const writable = tempDir();
  const disk = await Tmpfs.mount(path.join(writable, "disk"), 256 * 1024);
  if (typeof disk === "string") context.skip(disk);
  onTestFinished(() => disk.unmount());
  const dataDir = path.join(disk.path, "data");
  const node = await start({ dataDir });
  await node.clerk.put("a", "1");
  await node.close();
  await execute("mount", ["-o", "remount,ro", disk.path]);

  const advice = /read-only\. Mount it writable, or use a directory on a writable disk, and copy/;
  await expect(start({ dataDir })).rejects.toThrow(advice);
  const config = path.join(writable, "nodes.conf");
  writeFileSync(config, "node0ip=127.0.0.1\nnode0port=1\n");
  for (const args of [
    ["data", "verify", dataDir],
    ["server", "-f", config, "--data-dir", disk.path],
    ["server", "-f", config, "--data-dir", path.join(disk.path, "new")],
  ])
    expect(await new Subprocess([mprpcScript, ...args]).result()).toMatchObject({
      code: 77,
      err: expect.stringMatching(advice),
    });

  const copy = path.join(writable, "copy");
  await execute("cp", ["-a", dataDir, copy]);
  expect(await (await start({ dataDir: copy })).clerk.get("a")).toBe("1");
  await execute("mount", ["-o", "remount,rw", disk.path]);
  expect(await (await start({ dataDir })).clerk.get("a")).toBe("1");
});
