/**
 * Everything that differs between operating systems. The project is tested and measured on Linux;
 * on other systems each function here does something plainer, so that a client, the code generator
 * and a development cluster run there as well.
 */
import type { ChildProcess } from "node:child_process";
import { readFileSync } from "node:fs";
import { type FileHandle, open, readFile, rename, unlink } from "node:fs/promises";
import { totalmem } from "node:os";
import { setTimeout as sleep } from "node:timers/promises";
import { errnoOf } from "./errors.js";

/** A boot id or a start time that the system does not provide. */
const UNKNOWN = "unknown";

/** Bytes that `unlink` gives back to the file system at once, which takes a millisecond or two. */
const unlinkStepBytes = 4 * 1024 * 1024;
/** Pause between two such steps, in which the disk can sync other files. */
const unlinkPauseMs = 5;

const maxRenameAttempts = 20;
const renamePauseMs = 50;

export class Platform {
  readonly #isLinux: boolean;
  readonly #isWindows: boolean;

  /** @param name Tests pass another system's name to run that system's fallbacks. */
  constructor(name: NodeJS.Platform = process.platform) {
    this.#isLinux = name === "linux";
    this.#isWindows = name === "win32";
  }

  /** Files and sockets that this process may open (`ulimit -n`); Infinity when it is not known. */
  maxOpenFiles(): number {
    if (!this.#isLinux) return Infinity;
    try {
      const limits = readFileSync("/proc/self/limits", "latin1");
      return Number(/^Max open files +(\d+)/m.exec(limits)?.[1] ?? Infinity);
    } catch {
      return Infinity;
    }
  }

  /** Memory of the machine, or of the container that this process runs in. */
  memoryBytes(): number {
    // 0 or undefined without a limit, or when the system has none.
    const limit = process.constrainedMemory() || Infinity;
    return Math.min(totalmem(), limit);
  }

  /** An id that changes with each restart of the machine, if the system has one. */
  async bootId(): Promise<string> {
    const id = await this.#readProc("sys/kernel/random/boot_id");
    return id === null ? UNKNOWN : id.trim().replaceAll("-", "");
  }

  /**
   * When a process started, in clock ticks since the boot. A later process with the same pid has
   * another start. Null when there is no such process.
   */
  async startOfProcess(pid: number): Promise<string | null> {
    const stat = await this.#readProc(`${pid}/stat`);
    if (stat === null) return isRunning(pid) ? UNKNOWN : null;
    // The second field is the program's name in brackets, and may hold blanks and brackets itself.
    const fields = stat.slice(stat.lastIndexOf(")") + 2).split(" ");
    const [state] = fields;
    // A zombie: the process has ended, but its parent has not fetched the exit status yet.
    if (state === "Z" || state === "X") return null;
    return fields[19] ?? null;
  }

  /** @param parentPid `process.ppid` when this process started. */
  hasLostParent(parentPid: number): boolean {
    // Windows never gives an orphan a new parent.
    return this.#isWindows ? !isRunning(parentPid) : process.ppid !== parentPid;
  }

  /**
   * Asks a child process to stop. Windows has no SIGTERM that a process could handle; there the
   * channel to the child is closed, which `stopWhenParentDies` takes for the end of its parent.
   */
  stopChild(child: ChildProcess): void {
    if (!this.#isWindows) child.kill("SIGTERM");
    else if (child.connected) child.disconnect();
  }

  /** Whether other users may read or write a file with this mode. Windows has no such modes. */
  isOpenToOthers(mode: number): boolean {
    return !this.#isWindows && (mode & 0o077) !== 0;
  }

  /** Makes the names in a directory survive a crash. Windows can't sync a directory. */
  async syncDirectory(path: string): Promise<void> {
    if (this.#isWindows) return;
    const handle = await open(path, "r");
    try {
      await handle.sync();
    } finally {
      await handle.close();
    }
  }

  /** Tries again on Windows, which refuses while another program has one of the files open. */
  async rename(from: string, to: string): Promise<void> {
    for (let attempt = 1; ; attempt++) {
      try {
        return await rename(from, to);
      } catch (error) {
        const isBusy = ["EACCES", "EBUSY", "EPERM"].includes(errnoOf(error));
        if (!this.#isWindows || !isBusy || attempt === maxRenameAttempts) throw error;
      }
      await sleep(renamePauseMs);
    }
  }

  /**
   * Removes a file that nobody reads any more. Linux frees a large file in one go, which holds up
   * every sync on that disk: 70 ms for 256 MiB. So the name goes at once, and the space in steps,
   * 500 MB a second.
   */
  async unlink(path: string): Promise<void> {
    const file = this.#isLinux ? await open(path, "r+").catch(() => null) : null;
    if (file === null) return unlink(path);
    try {
      await unlink(path);
    } catch (error) {
      await file.close();
      throw error;
    }
    void truncateInSteps(file);
  }

  async #readProc(name: string): Promise<string | null> {
    return this.#isLinux ? readFile(`/proc/${name}`, "latin1").catch(() => null) : null;
  }
}

export const platform = new Platform();

/** Whether there is a process with this id. */
export function isRunning(pid: number): boolean {
  try {
    process.kill(pid, 0);
    return true;
  } catch (error) {
    return errnoOf(error) !== "ESRCH";
  }
}

async function truncateInSteps(file: FileHandle): Promise<void> {
  try {
    const { size, nlink } = await file.stat();
    // The file has another name too: a backup may be made of hard links.
    if (nlink > 0) return;
    for (let left = size - unlinkStepBytes; left > 0; left -= unlinkStepBytes) {
      await file.truncate(left);
      await sleep(unlinkPauseMs, undefined, { ref: false });
    }
  } catch {
    // The close frees what is left.
  } finally {
    await file.close().catch(() => undefined);
  }
}
