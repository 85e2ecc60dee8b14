/** Checks that `verify` and node startup agree on every kind of corruption. */

import { expect, test } from "vitest";
import { StorageError } from "../../../lib/files/storageError.js";
import { WalPersister } from "../../../raft/persister/walPersister.js";
import { run, Store } from "../../cluster/backup/support.js";
import { corruptions } from "../../raft/persister/proof/corruptions.js";
import { directory } from "../../raft/persister/support.js";
import { type Files, MemoryDisk } from "../../support/memoryDisk.js";

/** Only every nth corruption is tested. A prime stride covers all bit positions. */
const stride = 907;

/** Builds a directory with three segments and a snapshot that covers the first. */
async function scene(closed: boolean): Promise<Files> {
  const store = await Store.create();
  for (let i = 0; i < 4; i++) await store.put(`key${i}`, "v".repeat(900));
  await store.snapshot();
  await store.compact(5);
  for (let i = 0; i < 5; i++) await store.put(`key${i}`, "w".repeat(900));
  if (closed) await store.close();
  else store.disk.kill();
  return store.disk.files();
}

/** Tries to start a node and returns the outcome: success or the error code. */
async function start(files: Files): Promise<string> {
  try {
    const options = { nodeId: 1, segmentBytes: 4096, fs: new MemoryDisk(files).mount() };
    await (await WalPersister.open(directory, options)).close();
    return "starts";
  } catch (error) {
    if (error instanceof StorageError) return error.code;
    throw error;
  }
}

interface Report {
  readonly good: boolean;
  readonly startable: boolean;
  readonly corruptions: readonly { readonly code: string; readonly file: string | null }[];
}

test.each([{ closed: true }, { closed: false }])(
  "verify predicts whether a node starts (clean shutdown: $closed)",
  async ({ closed }) => {
    const files = await scene(closed);
    const seen = new Set<string>();
    let met = 0;
    for (const { kind, what, files: changed } of corruptions(files)) {
      const isRare = kind === "file removed" || kind === "files swapped";
      if (met++ % stride !== 0 && !isRare) continue;
      const outcome = await start(changed);
      const { code, out } = await run(new MemoryDisk(changed), ["verify", directory, "--json"]);
      const report = JSON.parse(out) as Report;
      const agrees = report.startable === (outcome === "starts") && report.good === (code === 0);
      expect({ what, outcome, report, agrees }).toMatchObject({ agrees: true });
      const codes = new Set(["starts", ...report.corruptions.map((corruption) => corruption.code)]);
      expect({ what, named: codes.has(outcome) }).toEqual({ what, named: true });
      expect(report.corruptions.every(({ file }) => file !== null)).toBe(true);
      seen.add(outcome);
    }
    expect([...seen].sort()).toEqual(["CORRUPT", "FOREIGN", "MISSING", "starts"]);
  },
);
