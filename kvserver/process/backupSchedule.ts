import { join } from "node:path";
import { formatBytes } from "../../lib/bytes.js";
import { messageOf } from "../../lib/errors.js";
import type { Logger } from "../../lib/logger.js";
import { snapshotFits } from "../../raft/persister/disk/diskReserve.js";
import { nodeFs } from "../../raft/persister/disk/nodeFs.js";
import type { Persister } from "../../raft/persister/persister.js";
import type { Raft } from "../../raft/raft.js";
import type { DataWorld } from "../data/world.js";
import { writeBackup } from "../data/writeBackup.js";
import { nodeDefaults, type NodeOptions } from "../options.js";
import { hasLeader } from "../service/linearizableReads.js";
import type { MaintenanceService } from "../service/maintenanceService.js";

export interface BackupScheduleConfig {
  readonly options: Partial<NodeOptions>;
  readonly raft: Raft;
  readonly persister: Pick<Persister, "space">;
  readonly maintenance: MaintenanceService;
  readonly log: Logger;
}

/** The time between two checks whether a backup is due. */
const lookMs = 1_000;
const minuteMs = 60_000;
/** A backup that has failed is tried again after this time. */
const retryMs = minuteMs;

/**
 * Makes the backups of one node that its settings ask for, such as `node0-20270131T100000Z.backup`. The names tell
 * when the last one was made, so a restart changes nothing.
 */
export class BackupSchedule {
  readonly #config: BackupScheduleConfig;
  readonly #options: NodeOptions;
  readonly #ending = new AbortController();
  readonly #timer: NodeJS.Timeout | undefined;
  /** When the next backup is due, as a time of `performance.now()`: an operator may change the clock of the machine. */
  #nextMs = 0;
  #making: Promise<void> | null = null;

  constructor(config: BackupScheduleConfig) {
    this.#config = config;
    this.#options = { ...nodeDefaults, ...config.options };
    if (this.#options.backupDir !== "")
      this.#timer = setInterval(() => this.#look(), lookMs).unref();
  }

  /** Ends a backup that is being made, and removes its file. */
  async stop(): Promise<void> {
    clearInterval(this.#timer);
    this.#ending.abort();
    await this.#making;
  }

  #look(): void {
    const { raft, maintenance, log } = this.#config;
    if (this.#making !== null || performance.now() < this.#nextMs || !hasLeader(raft)) return;
    this.#making = this.#makeIfDue()
      .catch((error: unknown) => {
        if (this.#ending.signal.aborted) return;
        this.#nextMs = performance.now() + retryMs;
        maintenance.backupProblem = messageOf(error);
        log.error({ node: raft.id, err: error }, "the scheduled backup has failed");
      })
      .finally(() => (this.#making = null));
  }

  async #makeIfDue(): Promise<void> {
    const { backupDir, backupIntervalMinutes } = this.#options;
    await nodeFs.makeDirectory(backupDir);
    const everyMs = backupIntervalMinutes * minuteMs;
    const last = (await this.#backups()).at(-1);
    const ageMs = Date.now() - (last?.atMs ?? -Infinity);
    if (ageMs >= 0 && ageMs < everyMs) {
      this.#nextMs = performance.now() + everyMs - ageMs;
      return;
    }
    await this.#make();
    this.#nextMs = performance.now() + everyMs;
    await this.#removeOld();
  }

  async #make(): Promise<void> {
    const { raft, persister, maintenance, log } = this.#config;
    const { backupDir } = this.#options;
    const { signal } = this.#ending;
    const goOn = (): boolean => !signal.aborted;
    const state = await maintenance.stateForBackup({ allowStale: false, goOn });
    try {
      const freeBytes = await nodeFs.freeBytes(backupDir);
      // The data directory may be on the same disk.
      if (!snapshotFits(state.bytes, { ...persister.space, freeBytes }))
        throw new Error(`${formatBytes(freeBytes)} are free in ${backupDir}, which is too little`);
      const file = join(backupDir, `node${raft.id}-${timeForName()}.backup`);
      const source = { ...state, file: "the state of this node", chunks: () => state.chunks };
      const summary = await writeBackup(source, file, worldOf(signal));
      maintenance.backupEnded();
      log.info({ node: raft.id, file, ...summary }, "made a backup");
    } finally {
      state.close();
    }
  }

  async #removeOld(): Promise<void> {
    const { backupDir, maxBackups } = this.#options;
    const old = (await this.#backups()).slice(0, -maxBackups);
    for (const { name } of old) await nodeFs.unlink(join(backupDir, name));
  }

  /**
   * The backups of this node, the oldest first. A backup dated in the future was made while the clock was wrong. It
   * counts as the oldest; otherwise the node would make no new backup until that date.
   */
  async #backups(): Promise<{ readonly name: string; readonly atMs: number }[]> {
    const pattern = new RegExp(
      `^node${this.#config.raft.id}-(\\d{4})(\\d\\d)(\\d\\d)T(\\d\\d)(\\d\\d)(\\d\\d)Z\\.backup$`,
    );
    const names = (await nodeFs.list(this.#options.backupDir)).sort();
    const backups = names.flatMap((name) => {
      const [, ...parts] = pattern.exec(name) ?? [];
      const [year, month, day, hour, minute, second] = parts.map(Number);
      if (year === undefined) return [];
      return [{ name, atMs: Date.UTC(year, month! - 1, day, hour, minute, second) }];
    });
    const nowMs = Date.now();
    const isOfFuture = ({ atMs }: { readonly atMs: number }): boolean => atMs > nowMs;
    return [...backups.filter(isOfFuture), ...backups.filter((backup) => !isOfFuture(backup))];
  }
}

/** The present time for the name of a file or folder, such as 20270131T100000Z. */
export function timeForName(): string {
  return new Date().toISOString().replaceAll(/[-:]|\.\d+/g, "");
}

/** A scheduled backup shows no progress. */
function worldOf(signal: AbortSignal): DataWorld {
  return {
    fs: nodeFs,
    now: () => performance.now(),
    signal,
    env: {},
    stderrIsTty: false,
    writeOut: async () => {},
    writeErr: () => {},
  };
}
