/**
 * Operating system abstraction. The project is tested and benchmarked on Linux; other systems get simpler fallbacks,
 * which are enough to run a client, the code generator and a development cluster.
 */

import type { ChildProcess } from "node:child_process";
import { readFileSync } from "node:fs";
import { freemem, totalmem } from "node:os";
import { dirname, join } from "node:path";
import { getErrorCode } from "./errors.js";
import { callOnPath, Descriptor } from "./files/fileCalls.js";
import { findShortage } from "./shortage.js";
import { sleep } from "./timers.js";

/** Bytes that `unlink` frees per step, which takes 1 to 2 ms. */
const unlinkStepBytes = 4 * 1024 * 1024;
/** Delay between truncation steps, so that fsyncs of other files can proceed. */
const unlinkPauseMs = 5;

const maxRenameAttempts = 20;
const renamePauseMs = 50;

export interface MemoryUsage {
  readonly totalBytes: number;
  /** What can still be allocated, given all processes that share the limit. It includes the page cache. */
  readonly availableBytes: number;
}

/** `usedPattern` matches the lines of memory.stat that the kernel can't reclaim without swap. */
const cgroupV1 = {
  mount: "sys/fs/cgroup/memory",
  limitFile: "memory.limit_in_bytes",
  usedPattern: /^total_(?:rss|shmem) (\d+)$/gm,
};
const cgroupV2 = {
  mount: "sys/fs/cgroup",
  limitFile: "memory.max",
  usedPattern: /^(?:anon|shmem|sock) (\d+)$/gm,
};

export class Platform {
  readonly #isLinux: boolean;
  readonly #isWindows: boolean;
  #memory: MemoryUsage | undefined;
  #residentBytes = 0;

  /** @param name Overridden by tests to exercise another platform's fallbacks. */
  constructor(name: NodeJS.Platform = process.platform) {
    this.#isLinux = name === "linux";
    this.#isWindows = name === "win32";
  }

  /** Returns the file descriptor limit (`ulimit -n`), or Infinity if unknown. */
  maxOpenFiles(): number {
    if (!this.#isLinux) return Infinity;
    try {
      const limits = readFileSync("/proc/self/limits", "latin1");
      return Number(/^Max open files +(\d+)/m.exec(limits)?.[1] ?? Infinity);
    } catch {
      return Infinity;
    }
  }

  /** Returns the machine's total memory, or the container's memory limit if lower. */
  memoryBytes(): number {
    return this.measureMemory().totalBytes;
  }

  /** Returns the resident set size of this process, or the previous sample if it can't be measured. */
  residentBytes(): number {
    try {
      this.#residentBytes = process.memoryUsage.rss();
    } catch {
      // Keep the previous sample. On Linux, the measurement fails if the process has no file descriptor left.
    }
    return this.#residentBytes;
  }

  /**
   * Measures the machine and all enclosing cgroups (v1 or v2), and returns the lowest figures. During a shortage, it
   * returns the previous sample.
   * @throws Error if the first call meets a shortage, because a node derives its limits from that sample when it starts.
   */
  measureMemory(root = "/"): MemoryUsage {
    try {
      this.#memory = this.#readMemory(root);
    } catch (error) {
      if (this.#memory === undefined) throw error;
    }
    return this.#memory;
  }

  #readMemory(root: string): MemoryUsage {
    let totalBytes = totalmem();
    // Other systems report the page cache as used.
    if (!this.#isLinux) return { totalBytes, availableBytes: totalBytes - this.residentBytes() };
    let availableBytes = freemem();
    const read = (...parts: string[]): string => readIfPresent(join(root, ...parts));
    const groups = read("proc/self/cgroup");
    const v1 = /^\d+:(?:\w+,)*memory(?:,\w+)*:(.*)$/m.exec(groups)?.[1];
    const { mount, limitFile, usedPattern } = v1 === undefined ? cgroupV2 : cgroupV1;
    for (let group = v1 ?? /^0::(.*)$/m.exec(groups)?.[1] ?? "/"; ; group = dirname(group)) {
      // "max" and a missing file are NaN.
      const limitBytes = Number.parseInt(read(mount, group, limitFile), 10);
      if (limitBytes < totalmem()) {
        let leftBytes = limitBytes;
        for (const [, bytes] of read(mount, group, "memory.stat").matchAll(usedPattern))
          leftBytes -= Number(bytes);
        totalBytes = Math.min(totalBytes, limitBytes);
        availableBytes = Math.min(availableBytes, leftBytes);
      }
      if (group === dirname(group)) return { totalBytes, availableBytes };
    }
  }

  /** @param parentPid `process.ppid` at startup. */
  hasLostParent(parentPid: number): boolean {
    // Windows does not reparent orphaned processes.
    return this.#isWindows ? !isRunning(parentPid) : process.ppid !== parentPid;
  }

  /**
   * Requests a graceful shutdown of a child process. Windows has no catchable SIGTERM, so the IPC channel is closed
   * instead, which `stopWhenParentDies` treats as the parent exiting.
   */
  stopChild(child: ChildProcess): void {
    if (!this.#isWindows) child.kill("SIGTERM");
    else if (child.connected) child.disconnect();
  }

  /**
   * Returns true if `mode` grants any access to group or others, except for 0440: Kubernetes has no stricter mode in
   * which a user other than root can read a Secret. Always false on Windows.
   */
  isOpenToOthers(mode: number): boolean {
    return !this.#isWindows && (mode & 0o077) !== 0 && (mode & 0o777) !== 0o440;
  }

  /** Fsyncs a directory to make its entries durable. Windows does not support this. */
  async syncDirectory(path: string): Promise<void> {
    if (this.#isWindows) return;
    const handle = await Descriptor.open(path, "r");
    try {
      await handle.call("fsync");
    } finally {
      await handle.close();
    }
  }

  /** Retries on Windows, where a rename fails while another process has either file open. */
  async rename(from: string, to: string): Promise<void> {
    for (let attempt = 1; ; attempt++) {
      try {
        return await callOnPath("rename", from, to);
      } catch (error) {
        const isBusy = ["EACCES", "EBUSY", "EPERM"].includes(getErrorCode(error));
        if (!this.#isWindows || !isBusy || attempt === maxRenameAttempts) throw error;
      }
      await sleep(renamePauseMs);
    }
  }

  /**
   * Deletes a file that is no longer in use. Linux frees a large file in one operation, which stalls every fsync on
   * that disk (70 ms for 256 MiB). The file is therefore unlinked first and then truncated in steps, at 500 MB/s.
   */
  async unlink(path: string): Promise<void> {
    const file = this.#isLinux ? await Descriptor.open(path, "r+").catch(() => null) : null;
    if (file === null) return callOnPath("unlink", path);
    try {
      await callOnPath("unlink", path);
    } catch (error) {
      await file.close();
      throw error;
    }
    void truncateInSteps(file);
  }
}

export const platform = new Platform();

/** Returns true if a process with this PID exists. */
export function isRunning(pid: number): boolean {
  try {
    process.kill(pid, 0);
    return true;
  } catch (error) {
    return getErrorCode(error) !== "ESRCH";
  }
}

function readIfPresent(path: string): string {
  try {
    return readFileSync(path, "latin1");
  } catch (error) {
    if (findShortage(error) !== undefined) throw error;
    return "";
  }
}

async function truncateInSteps(file: Descriptor): Promise<void> {
  try {
    const { size, nlink } = await file.call("fstat");
    // Do not truncate a file that has other hard links: they may belong to a backup.
    if (nlink > 0) return;
    for (let left = size - unlinkStepBytes; left > 0; left -= unlinkStepBytes) {
      await file.call("ftruncate", left);
      await sleep(unlinkPauseMs, undefined, { ref: false });
    }
  } catch {
    // Closing the file frees the remaining space.
  } finally {
    await file.close().catch(() => undefined);
  }
}
