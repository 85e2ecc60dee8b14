import { execFile } from "node:child_process";
import { promisify } from "node:util";
import { mprpcScript } from "../../support/processCluster.js";

/** Runs a command of the page in a shell without any `KV_` variable. */
export async function paste(command: string, shell = "/bin/sh"): Promise<string> {
  const script = `npx() { shift; "$NODE" "$CLI" "$@"; }; ${command}`;
  const env = { NODE: process.execPath, CLI: mprpcScript };
  return (await promisify(execFile)(shell, ["-c", script], { env })).stdout;
}
