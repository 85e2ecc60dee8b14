import { execFileSync } from "node:child_process";
import { readdirSync, renameSync, rmSync } from "node:fs";
import { join } from "node:path";
import { readMemberState } from "../../cluster/identity/quarantine.js";
import { getErrorCode } from "../../lib/errors.js";
import { eventually } from "./eventually.js";

/** Returns the first path under `directory` whose relative form begins with `prefix`. "." finds the directory itself. */
export function findFile(directory: string, prefix: string): string {
  const names = [".", ...readdirSync(directory, { recursive: true, encoding: "utf8" }).sort()];
  const found = names.find((name) => name.startsWith(prefix) && !name.endsWith(".tmp"));
  return join(directory, found!);
}

/**
 * A new node writes its member file again after its first commit. That write would restore a file that a test has just
 * deleted, and the node would have no loss to report.
 */
export async function waitForMemberFile(dataDir: string): Promise<void> {
  await eventually("the committed member list", async () => {
    const state = await readMemberState(join(dataDir, "node0"));
    return (state?.members?.index ?? 0) > 0;
  });
}

/** Unlike `cpSync`, this copies sockets, and overwrites files in place. */
export function copy(from: string, to: string): void {
  execFileSync("cp", ["-a", from, to]);
}

/** The ways in which a path can stop leading to its file or directory. */
export const losses = {
  deleted(path: string): void {
    try {
      rmSync(path, { recursive: true });
    } catch (error) {
      // A running node has created a file in the meantime. The option `maxRetries` would not list the directory again.
      if (getErrorCode(error) !== "ENOTEMPTY") throw error;
      losses.deleted(path);
    }
  },
  renamed: (path: string): void => renameSync(path, `${path}.old`),
  replaced(path: string): void {
    renameSync(path, `${path}.old`);
    // Copy elsewhere first. A node that notices the loss deletes its lock file, which would make a running `cp` fail.
    copy(`${path}.old`, `${path}.new`);
    renameSync(`${path}.new`, path);
  },
};
