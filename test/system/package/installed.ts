import { writeFile } from "node:fs/promises";
import path from "node:path";
import { inject } from "vitest";
import { freePorts } from "../../support/freePorts.js";
import { Subprocess } from "../../support/subprocess.js";
import { tempDir } from "../../support/tempDir.js";

export const installed = inject("installed");
/** The directory of the globally installed package. */
export const packageDir = path.join(installed.prefix, "lib/node_modules/mprpc-raft");
export const mprpc = path.join(installed.prefix, "bin/mprpc-raft");

/** Starts a single-node cluster for the current test, and returns its address. */
export async function startServer(): Promise<string> {
  const [port] = await freePorts(1);
  const cwd = tempDir();
  await writeFile(path.join(cwd, "nodes.conf"), `node0ip=127.0.0.1\nnode0port=${port}\n`);
  const args = "server -f nodes.conf -i 0 --set adminPort=0".split(" ");
  await new Subprocess([mprpc, ...args], { cwd }).prints("leader");
  return `127.0.0.1:${port}`;
}

/** The esbuild banner that an ES module needs if it includes a CommonJS package. */
export const requireBanner = {
  js: 'import { createRequire } from "node:module"; const require = createRequire(import.meta.url);',
};
