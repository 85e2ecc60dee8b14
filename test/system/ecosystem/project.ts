import { writeFile } from "node:fs/promises";
import path from "node:path";
import { beforeAll, onTestFailed } from "vitest";
import { closeLater } from "../../support/cleanup.js";
import { execute, Subprocess } from "../../support/subprocess.js";
import { shareTempDir } from "../../support/tempDir.js";
import { copyApplications, offlineEnv } from "../applications/support.js";

/** With an empty npm cache, installing Nuxt beside the other tests can take more than the default of five minutes. */
const installTimeoutMs = 900_000;

/**
 * Returns the directory of a project with the tarball and the sample applications, for all tests of a file.
 * @param packages further arguments of `npm install`.
 */
export function shareProject(...packages: string[]): string {
  const dir = shareTempDir();
  beforeAll(async () => {
    const { stdout } = await execute("npm", [
      "pack",
      "--silent",
      "--ignore-scripts",
      "--pack-destination",
      dir,
    ]);
    await writeFile(path.join(dir, "package.json"), '{ "type": "module" }');
    const flags = ["--no-audit", "--no-fund", "--ignore-scripts", "--prefix", dir];
    await execute("npm", ["install", ...flags, path.join(dir, stdout.trim()), ...packages]);
    await copyApplications(dir);
  }, installTimeoutMs);
  return dir;
}

/** Runs a tool with Node.js, in a process group that is killed when the test finishes. */
export function runTool(
  cwd: string,
  args: readonly string[],
  variables: object,
  node?: string,
): Subprocess {
  const preload = `--require "${path.resolve("test/system/ecosystem/loopbackOnly.cjs")}"`;
  const env = { ...offlineEnv, NODE_OPTIONS: preload, ...variables };
  const running = new Subprocess(args, { cwd, env, detached: true }, node);
  onTestFailed(() => console.log(running.out, running.err));
  closeLater(() => killGroup(running));
  return running;
}

export async function killGroup({ child, exitCode }: Subprocess): Promise<void> {
  if (child.exitCode === null && child.signalCode === null) process.kill(-child.pid!, "SIGKILL");
  await exitCode;
}

/** Returns the body of a successful response. */
export async function fetchText(port: number, route: string, init?: RequestInit): Promise<string> {
  const response = await fetch(`http://127.0.0.1:${port}${route}`, init);
  const text = await response.text();
  if (!response.ok) throw new Error(`${route} responded with ${response.status}: ${text}`);
  return text;
}
