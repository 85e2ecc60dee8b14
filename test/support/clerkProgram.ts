import { execFile } from "node:child_process";
import path from "node:path";
import { waitTimeoutMs } from "./eventually.js";
import { root } from "./processCluster.js";
import type { CommandResult } from "./terminal.js";

/** Runs `node dist/clerk/main.js`. The exit code is -1 if the process had to be killed. */
export function runClerkProgram(...args: string[]): Promise<CommandResult> {
  const command = [path.join(root, "dist/clerk/main.js"), ...args];
  const options = { timeout: waitTimeoutMs, maxBuffer: Infinity };
  return new Promise((resolve) => {
    execFile(process.execPath, command, options, (error, out, err) =>
      resolve({ code: error === null ? 0 : Number(error.code ?? -1), out, err }),
    );
  });
}
