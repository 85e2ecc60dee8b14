import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import path from "node:path";
import { afterAll, onTestFinished } from "vitest";

/** A new directory for one test. It is deleted after the `afterEach` hooks have run. */
export function tempDir(whenDone: (cleanup: () => void) => void = onTestFinished): string {
  const dir = mkdtempSync(path.join(tmpdir(), "mprpc-test-"));
  whenDone(() => rmSync(dir, { recursive: true, force: true, maxRetries: 10 }));
  return dir;
}

/** A new directory for all tests of a file or a `describe` block. Call it outside of hooks. */
export const shareTempDir = (): string => tempDir(afterAll);
