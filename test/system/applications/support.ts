/** Runs the sample applications in this directory. `app` is a Next.js application. */

import { cp } from "node:fs/promises";
import { packageVersion } from "../../../lib/version.js";
import { freePorts } from "../../support/freePorts.js";
import { Subprocess } from "../../support/subprocess.js";
import { tempDir } from "../../support/tempDir.js";

/** Has none of the test runner's variables, and turns off the tools' telemetry and update checks. */
export const offlineEnv = {
  PATH: process.env["PATH"],
  HOME: process.env["HOME"],
  NO_COLOR: "1",
  DO_NOT_TRACK: "1",
  DENO_NO_UPDATE_CHECK: "1",
  NEXT_TELEMETRY_DISABLED: "1",
  PM2_DISABLE_VERSION_CHECK: "true",
  PM2_DISCRETE_MODE: "true",
};

/** The results of features.mjs. */
export const allFeatures = {
  value: "hello",
  isClerkError: true,
  version: packageVersion(),
  hasPage: true,
  hasScript: true,
  hasMetrics: true,
  total: 3,
};

export const lifecycleOutput = "quick start\nfailover\nattach\ntakeover\nrestart\n";

export function copyApplications(project: string): Promise<void> {
  return cp("test/system/applications", project, {
    recursive: true,
    filter: (file) => !file.endsWith(".ts"),
  });
}

/** Returns a data directory and free ports, for embedded.mjs or lifecycle.mjs. */
export async function createArguments(): Promise<string[]> {
  return [tempDir(), ...(await freePorts(9)).map(String)];
}

/** Returns the output of a command, which must succeed without a warning. */
export async function runQuietly(
  [program, ...args]: readonly string[],
  cwd = tempDir(),
): Promise<string> {
  const { code, out, err } = await new Subprocess(args, { cwd, env: offlineEnv }, program).result();
  if (code !== 0 || err !== "") throw new Error(`${program} exited with ${code}:\n${out}${err}`);
  return out;
}

/** @param command runs embedded.mjs, or a bundle of it. */
export async function runEmbedded(command: readonly string[], cwd?: string): Promise<unknown> {
  return JSON.parse(await runQuietly([...command, ...(await createArguments())], cwd));
}
