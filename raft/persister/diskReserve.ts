/**
 * Monitors free space on the data directory's disk, and reports low space early enough that pending writes still fit.
 *
 *              free < reserve
 *     normal -----------------> low
 *       ^                        |
 *       +------------------------+
 *         free >= reserve + reserve / 4
 */

import { getErrorCode } from "../../lib/errors.js";
import type { StorageFs } from "../../lib/files/storageFs.js";
import type { DiskSpace } from "./persister.js";

/** Fraction of the reserve that a new snapshot must leave free, because the log keeps growing. */
const snapshotShare = 1 / 2;

/** Returns true if a snapshot of `bytes` can be written without filling the disk. */
export function snapshotFits(bytes: number, { freeBytes, reserveBytes }: DiskSpace): boolean {
  return freeBytes >= bytes + reserveBytes * snapshotShare;
}

/** Hysteresis: the low state is cleared once free space exceeds the reserve by this fraction. */
const resumeShare = 1 / 4;

export interface DiskReserveEnvironment {
  readonly fs: StorageFs;
  readonly diskReserveBytes: number;
  /** Maximum interval between checks. */
  readonly spaceCheckMs: number;
  /** Calls `task` every `ms` until the returned function is called. */
  readonly every: (ms: number, task: () => void) => () => void;
  readonly log: (message: string, fields: Readonly<Record<string, unknown>>) => void;
}

export class DiskReserve {
  /** Called when `isLow` changes. */
  onChange: (space: DiskSpace) => void = () => {};
  readonly #environment: DiskReserveEnvironment;
  #space: DiskSpace;
  #checking: Promise<void> | null = null;
  #stop: () => void = () => {};
  #stopped = false;
  #hasWarned = false;

  /** @param directory must exist. */
  constructor(directory: string, environment: DiskReserveEnvironment) {
    this.#environment = environment;
    const reserveBytes = environment.diskReserveBytes;
    this.#space = {
      directory,
      freeBytes: Infinity,
      reserveBytes,
      resumeBytes: reserveBytes * (1 + resumeShare),
      isLow: false,
    };
  }

  get space(): DiskSpace {
    return this.#space;
  }

  /** Checks immediately and then every `spaceCheckMs`. */
  async start(): Promise<void> {
    const { spaceCheckMs, every } = this.#environment;
    await this.check();
    if (!this.#stopped) this.#stop = every(spaceCheckMs, () => void this.check());
  }

  /** Checks immediately, or waits for the check in progress. Never rejects. */
  check(): Promise<void> {
    if (this.#stopped) return Promise.resolve();
    this.#checking ??= this.#measure().finally(() => {
      this.#checking = null;
    });
    return this.#checking;
  }

  close(): void {
    this.#stopped = true;
    this.#stop();
  }

  async #measure(): Promise<void> {
    const { fs, log } = this.#environment;
    const { directory } = this.#space;
    try {
      this.#update(await fs.freeBytes(directory));
      this.#hasWarned = false;
    } catch (error) {
      // Not fatal: if the disk really is full, a write will fail.
      if (!this.#hasWarned)
        log("failed to determine free disk space", { directory, why: getErrorCode(error) });
      this.#hasWarned = true;
    }
  }

  #update(freeBytes: number): void {
    if (this.#stopped) return;
    const { isLow: wasLow, reserveBytes, resumeBytes } = this.#space;
    const isLow = freeBytes < (wasLow ? resumeBytes : reserveBytes);
    this.#space = { ...this.#space, freeBytes, isLow };
    if (isLow !== wasLow) this.onChange(this.#space);
  }
}
