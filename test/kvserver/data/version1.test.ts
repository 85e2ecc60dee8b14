/** Files of an earlier program (commit e09c7e3), which knew no revisions. */
import { mkdir, mkdtemp, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import path from "node:path";
import { afterEach, beforeEach, expect, test } from "vitest";
import { formatConfigFile } from "../../../config/index.js";
import { nodeFs } from "../../../raft/persister/disk/nodeFs.js";
import { KvCluster } from "../../support/kvCluster.js";
import { bytes, run } from "./support.js";
import files from "./fixtures/version1.json" with { type: "json" };

/*
 * The fixture has a node's directory and a backup of it. The session "client" has put `key0` to `key29`, and
 * then appended "0," to "4," to `list`, as its requests 1 to 35. The snapshot, and so the backup, ends after
 * request 29. The files are in base64, without the zeros at their end.
 */

const client = { clientId: bytes("client"), firstUnfinished: 35 };
let dataDir: string;
let cluster: KvCluster | null = null;

beforeEach(async () => {
  dataDir = await mkdtemp(path.join(tmpdir(), "kv-version1-"));
});
afterEach(() => cluster?.stop());

/** Writes the files whose name begins with `start` to `dataDir`. */
async function unpack(start: string): Promise<void> {
  for (const [name, { size, base64 }] of Object.entries(files)) {
    if (!name.startsWith(start)) continue;
    const file = path.join(dataDir, name);
    await mkdir(path.dirname(file), { recursive: true });
    await writeFile(file, Buffer.concat([Buffer.from(base64, "base64")], size));
  }
}

test("a node opens its old directory, and knows the old sessions after the upgrade", async () => {
  await unpack("node0/");
  cluster = await KvCluster.start(1, [], [], dataDir);
  const append = { kind: 1 as const, key: bytes("list"), value: bytes("4,") };
  for (let start = 0; start < 2; start++) {
    const retry = { ...client, requestId: 35, operations: [append] };
    expect(await cluster.write(retry)).toMatchObject({ outcome: 0, revision: 1 });
    expect(await cluster.valueOf("key29")).toBe("value 29 ");
    expect(await cluster.valueOf("list")).toBe(start === 0 ? "0,1,2,3,4," : "0,1,2,3,4,4,");
    const { Keys, Revision } = await cluster.status();
    expect([Keys, Revision]).toEqual([31, 1 + start]);
    const next = { ...client, requestId: 36, operations: [append] };
    expect(await cluster.write(next)).toMatchObject({ outcome: 0, revision: 2 });
    await cluster.stopAll();
    await cluster.startAll();
  }
});

test("an old backup can be restored, and the new history begins after every old revision", async () => {
  await unpack("backup");
  const nodeList = path.join(dataDir, "nodes.conf");
  await writeFile(nodeList, formatConfigFile([{ host: "127.0.0.1", port: 1 }]));
  const argv = ["import", path.join(dataDir, "backup"), "-f", nodeList, "--data-dir", dataDir];
  expect(await run(null, argv, { fs: nodeFs })).toMatchObject({ code: 0 });
  cluster = await KvCluster.start(1, [], [], dataDir);
  expect(await cluster.valueOf("key28")).toBe("value 28 ");
  const { Keys, Revision } = await cluster.status();
  expect([Keys, Revision]).toEqual([29, 1e11]);
  expect(await cluster.valueOf("key29")).toBeUndefined();
  const written = await cluster.write({ operations: [{ key: bytes("key0") }] });
  expect(written.revision).toBe(1e11 + 1);
});
