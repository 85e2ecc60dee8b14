import { mkdtempSync } from "node:fs";
import { rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import path from "node:path";
import { afterAll, onTestFinished } from "vitest";

/** Creates a temporary directory for one test. It is deleted after the `afterEach` hooks have run. */
export function tempDir(whenDone: (cleanup: () => Promise<void>) => void = onTestFinished): string {
  const dir = mkdtempSync(path.join(tmpdir(), "mprpc-test-"));
  // A process can outlive its test briefly, such as the node of a killed launcher. Unlike `rmSync`, `rm` lists the
  // directory again on each retry, and so finds the files that were created in the meantime.
  whenDone(() => rm(dir, { recursive: true, force: true, maxRetries: 10 }));
  return dir;
}

/** Creates a temporary directory shared by a test file or `describe` block. Must be called outside of hooks. */
export const shareTempDir = (): string => tempDir(afterAll);
