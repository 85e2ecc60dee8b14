import { spawnSync } from "node:child_process";
import { existsSync } from "node:fs";

/** False on macOS and Windows. */
export const hasProc = existsSync("/proc/self");

/**
 * Call this before skipping tests because a prerequisite is missing. Returns `reason`.
 * @throws Error with CI=true, where every test must run.
 */
export function reportMissing(reason: string): string {
  if (process.env["CI"] === "true")
    throw new Error(
      `${reason}. Tests are not skipped with CI=true: see .ci/run for the prerequisites.`,
    );
  console.log(`skipping tests: ${reason}`);
  return reason;
}

/** Whether the program `name` succeeds with `args`, by default `--version`. If not, calls `reportMissing`. */
export function hasTool(name: string, ...args: string[]): boolean {
  const isInstalled = spawnSync(name, args.length > 0 ? args : ["--version"]).status === 0;
  if (!isInstalled) reportMissing(`${name} is not on the PATH`);
  return isInstalled;
}
