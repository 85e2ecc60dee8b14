/**
 * Runs the workload on real file systems of every size too small for it. Data acknowledged before the disk filled up
 * must be recovered once space is available.
 */

import assert from "node:assert/strict";
import { join } from "node:path";
import { beforeEach, expect, test, type TestContext } from "vitest";
import { nodeFs } from "../../../../lib/files/nodeFs.js";
import { StorageError } from "../../../../lib/files/storageError.js";
import { tempDir } from "../../../support/tempDir.js";
import { Tmpfs } from "../../../support/tmpfs.js";
import { openAndCheck } from "./checkState.js";
import { StorageWorkload, runWorkload } from "./workload.js";

const pageKibibytes = 4;
const enoughKibibytes = 4096;
/** More pages than the workload needs. */
const maxPages = 200;

let mountPoint: string;

beforeEach(() => void (mountPoint = tempDir()));

/** @returns whether the disk had enough space. */
async function tryOn(disk: Tmpfs, waits: boolean): Promise<boolean> {
  const directory = join(disk.path, "data");
  const workload = new StorageWorkload(waits, { directory, mount: () => nodeFs });
  const error = await runWorkload(workload).catch((thrown: unknown) => thrown);
  await workload.close();
  if (error !== undefined) {
    assert.ok(error instanceof StorageError, `not a StorageError: ${error as Error}`);
    assert.equal(error.code, "DISK_FULL");
    assert.ok(workload.failures.length <= 1, "onFailure calls");
    assert.equal(workload.lateAcknowledgements, 0);
  }
  await disk.resize(enoughKibibytes);
  const again = await openAndCheck(nodeFs, workload.promised, directory);
  await again.close();
  return error === undefined;
}

test.for([true, false])(
  "a full disk never loses acknowledged data; blocking fsync: %s",
  async (waits, context: TestContext) => {
    let full = 0;
    for (let pages = 1; pages < maxPages; pages++) {
      const disk = await Tmpfs.mount(mountPoint, pages * pageKibibytes);
      if (typeof disk === "string") context.skip(disk);
      try {
        if (await tryOn(disk, waits)) break;
        full++;
      } finally {
        await disk.unmount();
      }
    }
    console.log(`tested ${full} undersized file systems`);
    expect(full).toBeGreaterThan(5);
    expect(full).toBeLessThan(maxPages - 1);
  },
);
