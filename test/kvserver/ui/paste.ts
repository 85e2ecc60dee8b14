import { execFile } from "node:child_process";
import { promisify } from "node:util";
import { mprpcScript } from "../../support/processCluster.js";

/** Runs a command of the page in a shell without any `KV_` variable. */
export async function paste(command: string): Promise<string> {
  const script = `npx() { shift; "$NODE" "$CLI" "$@"; }; ${command}`;
  const env = { PATH: process.env.PATH, NODE: process.execPath, CLI: mprpcScript };
  return (await promisify(execFile)("bash", ["--norc", "-c", script], { env })).stdout;
}
