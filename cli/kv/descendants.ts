/**
 * Tracks the descendants of a command on Linux. A process group would be simpler, but a command in its own group can't
 * read the terminal, for example to prompt for a password.
 */

import { readdirSync, readFileSync, readlinkSync } from "node:fs";

interface ProcessInfo {
  readonly parent: number;
  /** Distinguishes the process from a later one with the same ID. */
  readonly startTime: string;
}

export class Descendants {
  /** Start times, by process ID. */
  readonly #known = new Map<number, string>();

  /** As of the last `update`. */
  get isEmpty(): boolean {
    return this.#known.size === 0;
  }

  /**
   * Drops the processes that have exited, and adds the descendants of the others and of `root`.
   * An orphan gets a new parent, so it is known only if it was found while its parent ran.
   */
  update(root?: number): void {
    if (root === undefined && this.isEmpty) return;
    const running = listProcesses();
    for (const [pid, startTime] of this.#known)
      if (running.get(pid)?.startTime !== startTime) this.#known.delete(pid);
    // The iteration also visits the IDs that it adds.
    const ancestors = new Set([root, ...this.#known.keys()]);
    for (const ancestor of ancestors)
      for (const [pid, { parent, startTime }] of running) {
        if (parent !== ancestor) continue;
        this.#known.set(pid, startTime);
        ancestors.add(pid);
      }
  }

  /** Signals those that still run. Returns the IDs for which it lacks permission. */
  kill(signal: NodeJS.Signals): number[] {
    this.update();
    const denied: number[] = [];
    for (const pid of this.#known.keys())
      try {
        process.kill(pid, signal);
      } catch (error) {
        if ((error as NodeJS.ErrnoException).code !== "ESRCH") denied.push(pid);
      }
    return denied;
  }

  drop(pid: number): void {
    this.#known.delete(pid);
  }
}

/** Omits zombies, which may never be reaped in a container. */
function listProcesses(): Map<number, ProcessInfo> {
  const processes = new Map<number, ProcessInfo>();
  if (!hasOwnProcfs()) return processes;
  for (const name of readdirSync("/proc").filter((it) => /^\d+$/.test(it))) {
    const stat = readStat(name);
    if (stat === null) continue;
    // The fields that follow the program's name, which may contain spaces and parentheses: see proc_pid_stat(5).
    const fields = stat.slice(stat.lastIndexOf(")") + 2).split(" ");
    if (fields[0] === "Z") continue;
    processes.set(Number(name), { parent: Number(fields[1]), startTime: fields[19]! });
  }
  return processes;
}

/** The /proc of another PID namespace uses the same IDs for other processes. */
function hasOwnProcfs(): boolean {
  try {
    return process.platform === "linux" && readlinkSync("/proc/self") === String(process.pid);
  } catch {
    return false;
  }
}

/** Returns null if the process has exited or is hidden. */
function readStat(pid: string): string | null {
  try {
    return readFileSync(`/proc/${pid}/stat`, "latin1");
  } catch {
    return null;
  }
}
