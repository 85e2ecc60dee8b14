import { execFile } from "node:child_process";
import { mkdir } from "node:fs/promises";
import { promisify } from "node:util";
import { reportMissing } from "./tools.js";

/** A small real file system that a test can fill. Only root can mount one. */

const execute = promisify(execFile);

export class Tmpfs {
  readonly path: string;

  private constructor(path: string) {
    this.path = path;
  }

  /**
   * Mounts a file system of `kibibytes` at `path`. Returns the reason if that is not possible, so
   * that the test can skip.
   */
  static async mount(path: string, kibibytes: number): Promise<Tmpfs | string> {
    if (process.getuid?.() !== 0) return reportMissing("only root can mount a file system");
    await mkdir(path, { recursive: true });
    try {
      await execute("mount", ["-t", "tmpfs", "-o", `size=${kibibytes}k`, "tmpfs", path]);
      return new Tmpfs(path);
    } catch (error) {
      return reportMissing(`mount was refused: ${(error as Error).message.trim()}`);
    }
  }

  async resize(kibibytes: number): Promise<void> {
    await execute("mount", ["-o", `remount,size=${kibibytes}k`, this.path]);
  }

  /** Works also while files are open. */
  async unmount(): Promise<void> {
    await execute("umount", ["-l", this.path]);
  }
}
