import { spawn, type ChildProcess } from "node:child_process";
import { accessSync, constants, readdirSync, readFileSync } from "node:fs";
import path from "node:path";

/** Clock ticks per second (USER_HZ), the unit of CPU times in /proc. */
const ticksPerSecond = 100;
const pageBytes = 4096;

function statFields(pid: number): string[] {
  const text = readFileSync(`/proc/${pid}/stat`, "latin1");
  // The process name, in parentheses, may contain any character.
  return text.slice(text.lastIndexOf(")") + 2).split(" ");
}

/** Returns a process's CPU time in seconds (proc(5), fields 14 and 15). */
export function cpuSeconds(pid: number): number {
  const fields = statFields(pid);
  return (Number(fields[11]) + Number(fields[12])) / ticksPerSecond;
}

/** Resident memory of a process: proc(5), field 24. */
export function residentBytes(pid: number): number {
  return Number(statFields(pid)[21]) * pageBytes;
}

/** Resident memory that no file backs: proc(5), RssAnon. */
export function anonymousBytes(pid: number): number {
  return Number(/RssAnon:\s+(\d+)/.exec(readFileSync(`/proc/${pid}/status`, "latin1"))![1]) * 1024;
}

/** Bytes that a process has caused to be written to storage: proc(5), write_bytes. */
export function writtenBytes(pid: number): number {
  return Number(/^write_bytes: (\d+)/m.exec(readFileSync(`/proc/${pid}/io`, "latin1"))![1]);
}

/** Counts the open file descriptors of a process. */
export function openFiles(pid: number): number {
  return readdirSync(`/proc/${pid}/fd`).length;
}

/** Resolves an executable on PATH; returns null if it is not found. */
export function findExecutable(program: string): string | null {
  for (const directory of (process.env["PATH"] ?? "").split(path.delimiter)) {
    const file = path.join(directory, program);
    try {
      accessSync(file, constants.X_OK);
      return file;
    } catch {
      continue;
    }
  }
  return null;
}

/** A child process that is killed when this process exits. */
export class ManagedProcess {
  readonly #file: string;
  readonly #args: readonly string[];
  #child!: ChildProcess;
  #exited!: Promise<void>;

  constructor(file: string, flags: Readonly<Record<string, string>>) {
    this.#file = file;
    this.#args = Object.entries(flags).flatMap(([name, value]) => [`--${name}`, value]);
    this.start();
  }

  /** Restarts the process after `stop`. */
  start(): void {
    const child = spawn(this.#file, this.#args, { stdio: "ignore" });
    this.#child = child;
    this.#exited = new Promise((resolve) => {
      child.once("exit", () => resolve());
    });
    const end = (): void => void child.kill("SIGKILL");
    process.once("exit", end);
    child.once("exit", () => process.off("exit", end));
  }

  get pid(): number {
    if (this.#child.pid === undefined) throw new Error(`${this.#child.spawnfile} did not start`);
    return this.#child.pid;
  }

  async stop(): Promise<void> {
    this.#child.kill("SIGKILL");
    await this.#exited;
  }
}

/** Readiness polling interval, which limits the resolution of restart times. */
export const restartPollMs = 50;
/** Timeout for a restarted node to become ready. */
export const maxRestartMs = 600_000;

/** Retries `attempt` until it succeeds. */
export async function eventually<T>(
  attempt: () => Promise<T>,
  timeoutMs = 30_000,
  pauseMs = 100,
): Promise<T> {
  const until = performance.now() + timeoutMs;
  for (;;) {
    try {
      return await attempt();
    } catch (error) {
      if (performance.now() > until) throw error;
      await new Promise((resolve) => setTimeout(resolve, pauseMs));
    }
  }
}
