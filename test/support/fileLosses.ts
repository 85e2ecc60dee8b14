import { execFileSync } from "node:child_process";
import { renameSync, rmSync } from "node:fs";

/** Unlike `cpSync`, this copies sockets, and overwrites files in place. */
export function copy(from: string, to: string): void {
  execFileSync("cp", ["-a", from, to]);
}

/** The ways in which a path can stop leading to its file or directory. */
export const losses = {
  deleted: (path: string): void => rmSync(path, { recursive: true }),
  renamed: (path: string): void => renameSync(path, `${path}.old`),
  replaced(path: string): void {
    renameSync(path, `${path}.old`);
    copy(`${path}.old`, path);
  },
};
