import { execFile } from "node:child_process";
import path from "node:path";
import { patienceMs } from "./eventually.js";
import { root } from "./processCluster.js";
import type { Ran } from "./terminal.js";

/** Runs `node dist/clerk/main.js`. The exit code is -1 if the process had to be killed. */
export function runClerkProgram(...args: string[]): Promise<Ran> {
  const command = [path.join(root, "dist/clerk/main.js"), ...args];
  const options = { timeout: patienceMs, maxBuffer: Infinity };
  return new Promise((resolve) => {
    execFile(process.execPath, command, options, (error, out, err) =>
      resolve({ code: error === null ? 0 : Number(error.code ?? -1), out, err }),
    );
  });
}
