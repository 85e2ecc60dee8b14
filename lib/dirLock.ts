/**
 * Prevents two processes from opening the same data directory. Node.js has no flock, so this uses lock files. A lock
 * file outlives a killed process, so the next process must check whether the holder is still running.
 *
 * A process first creates a lock file whose name identifies it, then checks for other lock files. If two processes
 * race, at least one sees the other's file, so they never both succeed (both may fail). Names are never reused, so
 * removing a stale lock file cannot remove the lock of a live process.
 *
 * Because PIDs are recycled, a process is identified by its PID, start time and boot ID. The lock does not work across
 * machines that share a network file system, or across containers with separate PID namespaces.
 */
import { randomBytes } from "node:crypto";
import { readdir, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { threadId } from "node:worker_threads";
import { platform } from "./platform.js";
import { StorageError } from "./storageError.js";

/** `lock.<pid>.<start time>.<boot>.<random>[.<worker thread>]`. The file is empty, so it cannot be partially written. */
const lockName = /^lock\.(\d+)\.([0-9a-z]+)\.([0-9a-z]+)\.[0-9a-f]+(?:\.(\d+))?$/;

/**
 * @returns a function that releases the lock.
 * @throws StorageError LOCKED.
 */
export async function lockDirectory(
  directory: string,
  system = platform,
): Promise<() => Promise<void>> {
  const boot = await system.bootId();
  const started = await system.getProcessStartTime(process.pid);
  const thread = threadId === 0 ? "" : `.${threadId}`;
  const own = `lock.${process.pid}.${started}.${boot}.${randomBytes(4).toString("hex")}${thread}`;
  const path = join(directory, own);
  await writeFile(path, "", { flag: "wx", mode: 0o600 });
  const release = (): Promise<void> => rm(path, { force: true });
  try {
    for (const name of await readdir(directory)) {
      const [, pid, start, holderBoot] = lockName.exec(name) ?? [];
      if (pid === undefined || name === own) continue;
      const file = join(directory, name);
      if (holderBoot === boot && (await system.getProcessStartTime(Number(pid))) === start) {
        throw new StorageError("LOCKED", `${directory} is locked by process ${pid}`, { file });
      }
      await rm(file, { force: true });
    }
  } catch (error) {
    await release();
    throw error;
  }
  return release;
}

/**
 * Removes the locks that an exited worker thread of this process has left in `parent` and its subdirectories. They would
 * otherwise count as held until the process exits. Never rejects: a lock that remains is reported by the next attempt.
 */
export async function releaseLocksOfThread(parent: string, thread: number): Promise<void> {
  for (const directory of [parent, ...(await list(parent)).map((name) => join(parent, name))])
    for (const name of await list(directory)) {
      const [, pid, , , holder] = lockName.exec(name) ?? [];
      if (Number(pid) === process.pid && Number(holder) === thread)
        await rm(join(directory, name)).catch(() => {});
    }
}

function list(directory: string): Promise<string[]> {
  return readdir(directory).catch(() => []);
}
