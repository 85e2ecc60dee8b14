/** Disk faults to inject, and the events that may follow before the next start. */

import type { Fault } from "../../../support/faultyDisk.js";
import type { MemoryDisk } from "../../../support/memoryDisk.js";
import type { Prng } from "../../../support/prng.js";

const failing = (errno: string, when: "before" | "midway" | "after", lasts = false): Fault => ({
  kind: "error",
  errno,
  when,
  lasts,
});

export const failures: Record<string, Fault> = {
  "EIO, once": failing("EIO", "before"),
  "EIO after taking effect": failing("EIO", "after"),
  "EIO, persistent": failing("EIO", "before", true),
  "ENOSPC, once": failing("ENOSPC", "before"),
  "ENOSPC midway": failing("ENOSPC", "midway"),
  "ENOSPC, persistent": failing("ENOSPC", "before", true),
  "no byte written": { kind: "short", takes: () => 0, lasts: false },
};

export const shortWrites: Record<string, Fault> = {
  "all but a byte, once": { kind: "short", takes: (asked) => Math.max(1, asked - 1), lasts: false },
  "half, persistent": { kind: "short", takes: (asked) => Math.ceil(asked / 2), lasts: true },
  "a byte at a time": { kind: "short", takes: () => 1, lasts: true },
};

/** Events that may occur between the failure and the next start. */
export const aftermaths: Record<string, (disk: MemoryDisk, random: Prng) => void> = {
  "the process was killed": (disk) => disk.kill(),
  "the power failed": (disk) => disk.crash(() => false),
  "the power failed, and some unsynced data was kept": (disk, random) =>
    disk.crash(() => random.chance(0.5)),
};

const codes: Record<string, string> = { EIO: "IO", ENOSPC: "DISK_FULL" };

/** Returns the error code that the fault must cause. */
export function getErrorCode(fault: Fault): string {
  return fault.kind === "error" ? codes[fault.errno]! : "IO";
}

/** Runs a trial and adds `what` to its error message. */
export async function trying<T>(what: string, trial: () => Promise<T>): Promise<T> {
  try {
    return await trial();
  } catch (error) {
    throw new Error(`${what}: ${(error as Error).message}`, { cause: error });
  }
}
