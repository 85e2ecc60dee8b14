import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import path from "node:path";
import { afterAll, onTestFinished } from "vitest";

/** Creates a temporary directory for one test. It is deleted after the `afterEach` hooks have run. */
export function tempDir(whenDone: (cleanup: () => void) => void = onTestFinished): string {
  const dir = mkdtempSync(path.join(tmpdir(), "mprpc-test-"));
  whenDone(() => rmSync(dir, { recursive: true, force: true, maxRetries: 10 }));
  return dir;
}

/** Creates a temporary directory shared by a test file or `describe` block. Must be called outside of hooks. */
export const shareTempDir = (): string => tempDir(afterAll);
