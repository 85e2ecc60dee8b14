import fs from "node:fs";
import { syncBuiltinESMExports } from "node:module";
import { constants } from "node:os";
import { expect, onTestFinished, test, vi } from "vitest";
import { withBlockingCalls } from "../../lib/files/fileCalls.js";
import { nodeFs } from "../../lib/files/nodeFs.js";
import { systemError } from "../../lib/files/storageError.js";

test("an exceeded disk quota is reported as a full disk", () => {
  const errno = -constants.errno.EDQUOT;
  const code = `Unknown system error ${errno}`;
  const cause = Object.assign(new Error(code), { code, errno });
  expect(systemError(cause, "write", "wal.log")).toMatchObject({
    code: "DISK_FULL",
    message: "the disk is full: write failed with EDQUOT (wal.log)",
  });
});

test.each([
  [{ bsize: 1_048_576, frsize: 4_096 }, 40_960],
  [{ bsize: 512 }, 5_120],
])("10 free blocks with %j are %i bytes", async (sizes, bytes) => {
  const stats = { blocks: 100, bavail: 10, ...sizes };
  const statfs = (_path: string, done: (error: null, value: object) => void) => done(null, stats);
  // The main thread uses the first function, and a worker thread the second.
  const spies = [
    vi.spyOn(fs, "statfs").mockImplementation(statfs as never),
    vi.spyOn(fs, "statfsSync").mockReturnValue(stats as never),
  ];
  syncBuiltinESMExports();
  onTestFinished(() => {
    for (const spy of spies) spy.mockRestore();
    syncBuiltinESMExports();
  });
  expect(await withBlockingCalls(() => nodeFs.freeBytes("."))).toBe(bytes);
});
