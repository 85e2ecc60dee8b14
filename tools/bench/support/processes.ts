/** Child processes and their resource usage. Requires Linux: see proc(5). */

import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { readdirSync, readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

/** The unit of CPU times in /proc (USER_HZ). */
const tickMs = 10;

/** Returns the total user and system time of the processes. */
export function readCpuMs(pids: readonly number[]): number {
  return pids.reduce((sum, pid) => sum + readTimesMs(pid, 11), 0);
}

/** Like `readCpuMs`, but precise enough for short work. It omits the threads that have exited. */
export function readThreadsCpuMs(pids: readonly number[]): number {
  const files = pids.flatMap((pid) =>
    readdirSync(`/proc/${pid}/task`).map((thread) => `/proc/${pid}/task/${thread}/schedstat`),
  );
  return files.reduce((sum, file) => sum + parseInt(readFileSync(file, "latin1"), 10) / 1e6, 0);
}

/** Returns the total user and system time of this process's children that have exited. */
export function readChildrenCpuMs(): number {
  return readTimesMs(process.pid, 13);
}

/** @param at the index of a user time after the process name. Its system time follows it. */
function readTimesMs(pid: number, at: number): number {
  const text = readFileSync(`/proc/${pid}/stat`, "latin1");
  // The process name, in parentheses, may contain any character.
  const fields = text.slice(text.lastIndexOf(")") + 2).split(" ");
  return (Number(fields[at]) + Number(fields[at + 1])) * tickMs;
}

/** @param field `VmRSS` for all resident memory, or `RssAnon` for the part that no file backs. */
export function readMemoryBytes(pid: number, field: "VmRSS" | "RssAnon"): number {
  return readField(`/proc/${pid}/status`, field) * 1024;
}

/** Returns the bytes that a process has caused to be written to storage. */
export function readWrittenBytes(pid: number): number {
  return readField(`/proc/${pid}/io`, "write_bytes");
}

function readField(file: string, field: string): number {
  return Number(new RegExp(`^${field}:\\s+(\\d+)`, "m").exec(readFileSync(file, "latin1"))![1]);
}

const idleCheckMs = 100;
const maxIdleCpuMs = 30;
const maxIdleChecks = 15;

/** Lets a snapshot or a garbage collection of one store finish, so that it does not slow down the next store. */
export async function waitUntilIdle(servers: readonly { pids: number[] }[]): Promise<void> {
  const pids = servers.flatMap((server) => server.pids);
  for (let check = 0; check < maxIdleChecks; check++) {
    const before = readCpuMs(pids);
    await sleep(idleCheckMs);
    if (readCpuMs(pids) - before <= maxIdleCpuMs) return;
  }
}

/** Throws an uncaught error, which fails the section, if the child exits without having been sent a signal. */
export function supervise(child: ChildProcess): ChildProcess {
  let output = "";
  for (const stream of [child.stdout, child.stderr])
    stream?.on("data", (chunk: Buffer) => (output = (output + chunk.toString()).slice(-4_000)));
  child.once("close", (code, signal) => {
    if (!child.killed)
      throw new Error(`${child.spawnargs.join(" ")} exited with ${code ?? signal}:\n${output}`);
  });
  return child;
}

export function startProcess([program, ...args]: readonly string[]): ChildProcess {
  return supervise(spawn(program!, args));
}

/** Sends the signal and waits for the exit. */
export async function stopProcess(
  child: ChildProcess,
  signal: NodeJS.Signals = "SIGKILL",
): Promise<void> {
  if (child.kill(signal)) await once(child, "exit");
}

export async function receiveMessage<Message>(child: ChildProcess): Promise<Message> {
  return (await once(child, "message"))[0] as Message;
}

/** Limits the resolution of start and restart times. */
const retryPauseMs = 50;

/** Retries `attempt` until it succeeds, and throws its last error after the timeout. */
export async function retry<T>(attempt: () => Promise<T>, timeoutMs = 60_000): Promise<T> {
  const until = performance.now() + timeoutMs;
  for (;;) {
    try {
      return await attempt();
    } catch (error) {
      if (performance.now() > until) throw error;
      await sleep(retryPauseMs);
    }
  }
}
