/** The member file is checked against the log, even if the entry with the cluster ID is too old to be kept in memory. */

import { readdir, readFile, rm, writeFile } from "node:fs/promises";
import path from "node:path";
import { expect, test } from "vitest";
import { MiB } from "../../../lib/bytes.js";
import { startNodes } from "../../support/fixtures.js";

/** Returns a stopped cluster of one node, which has no snapshot. */
async function writeLog(mebibytes: number) {
  const environment: Record<string, string> = {};
  const settings = { snapshotLogBytes: 64 * MiB };
  const cluster = await startNodes(1, settings, { environments: [environment] });
  const clerk = cluster.clerk();
  for (let count = 0; count < mebibytes; count++) await clerk.put("large", Buffer.alloc(MiB));
  await clerk.put("x", "1");
  await clerk.close();
  await cluster.stop(0);
  const directory = path.join(cluster.dataDir, "node0");
  expect((await readdir(directory)).join()).not.toContain("snap");
  return { cluster, environment, file: path.join(directory, "member") };
}

test.each([0, 4])("a log of %d MiB starts only with its own member file", async (mebibytes) => {
  const [{ cluster, file }, other] = await Promise.all([writeLog(mebibytes), writeLog(0)]);
  const own = await readFile(file);
  await rm(file);
  await expect(cluster.start(0)).rejects.toMatchObject({ code: "MISSING", file });
  await writeFile(file, await readFile(other.file));
  await expect(cluster.start(0)).rejects.toMatchObject({ code: "FOREIGN", file });
  await writeFile(file, own);
  await cluster.start(0);
  expect(await cluster.clerk().get("x")).toBe("1");
});

test("a large log does not return to C++-compatible mode", async () => {
  const { cluster, environment } = await writeLog(4);
  environment["KV_COMMAND_CODEC"] = "boost";
  await expect(cluster.start(0)).rejects.toThrow("remove commandCodec=boost");
});
