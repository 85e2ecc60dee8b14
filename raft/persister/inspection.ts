/**
 * Reads a data directory as recovery does, but changes nothing, and reports all damages instead of
 * stopping at the first.
 */
import { join } from "node:path";
import type { LogEntry, HardState, SnapshotMeta } from "../core/types.js";
import { StorageError } from "./disk/storageError.js";
import { readPart, type StorageFs, withFile } from "./disk/storageFs.js";
import { type Identity, readIdentity } from "./identity.js";
import { LogReader, type SegmentReading, tornSegment } from "./log/logReader.js";
import type { LogEnd } from "./log/record.js";
import { segmentHeaderBytes, segmentName, segmentSequence, storageIdOf } from "./log/segment.js";
import { chooseSnapshot, type Reconciliation } from "./reconcile.js";
import { snapshotBlockBytes, snapshotName, snapshotOfName } from "./snapshot/snapshotFormat.js";
import { FileSnapshotReader } from "./snapshot/snapshotReader.js";

export interface InspectionOptions {
  readonly maxRecordBytes: number;
  /** Read every block of the snapshots, not only header, trailer and checksums. */
  readonly readsSnapshots: boolean;
}

export interface SegmentReport extends Omit<SegmentReading, "bytes"> {
  readonly file: string;
  readonly fileBytes: number;
}

export interface SnapshotReport {
  readonly meta: SnapshotMeta;
  readonly file: string;
  /** Bytes of the state; null when the file is too damaged to tell. */
  readonly size: number | null;
  readonly isWhole: boolean;
}

/** A part of the log without a gap. */
export interface LogReport {
  readonly hardState: HardState;
  readonly last: LogEnd;
  readonly entries: readonly LogEntry[];
}

/** A last write that a crash cut short. It was never acknowledged, and recovery removes it. */
export interface TornTail {
  readonly file: string;
  readonly offset: number;
  readonly bytes: number;
}

/** What a node would start from. */
export interface StartingPoint extends LogReport, Omit<Reconciliation, "entries"> {}

export interface Inspection {
  readonly directory: string;
  /** Names of all files. */
  readonly names: readonly string[];
  /** Null when it is damaged or missing. */
  readonly identity: Identity | null;
  readonly segments: readonly SegmentReport[];
  readonly snapshots: readonly SnapshotReport[];
  /** One part, or several when damage separates them. */
  readonly logs: readonly LogReport[];
  readonly torn: TornTail | null;
  /** Null when a node would refuse to start, or when the log was never begun. */
  readonly start: StartingPoint | null;
  readonly damages: readonly StorageError[];
}

/**
 * @returns null for a directory without any file of a node.
 * @throws StorageError UNUSABLE when the directory can't be read at all.
 */
export async function inspectDirectory(
  fs: StorageFs,
  directory: string,
  options: InspectionOptions,
): Promise<Inspection | null> {
  const names = (await fs.list(directory)).sort((a, b) => (a < b ? -1 : 1));
  const inspector = new Inspector(fs, directory, names, options);
  return inspector.run();
}

class Inspector {
  readonly #fs: StorageFs;
  readonly #directory: string;
  readonly #names: readonly string[];
  readonly #options: InspectionOptions;
  readonly #damages: StorageError[] = [];
  readonly #badSnapshots = new Map<string, StorageError>();

  constructor(
    fs: StorageFs,
    directory: string,
    names: readonly string[],
    options: InspectionOptions,
  ) {
    this.#fs = fs;
    this.#directory = directory;
    this.#names = names;
    this.#options = options;
  }

  async run(): Promise<Inspection | null> {
    const identity = await this.#identity();
    if (identity === null && this.#damages.length === 0) return null;
    const empty = { segments: [], snapshots: [], logs: [], torn: null, start: null };
    const common = { directory: this.#directory, names: this.#names, identity };
    const storageId = identity?.storageId ?? (await this.#storageIdInUse());
    // Before the log was begun the directory has acknowledged nothing; a node begins it anew.
    const isBegun = identity === null || identity.initialised;
    if (storageId === null || !isBegun) return { ...common, ...empty, damages: this.#damages };
    const reader = this.#logReader(storageId);
    const readings = await reader.readAll(this.#names, (error) => this.#damages.push(error));
    const logs = reader.parts.map(({ hardState, last, entries }) => ({
      hardState,
      last,
      entries,
    }));
    const isRefused = this.#damages.length > 0;
    const snapshots = await this.#snapshots(storageId);
    const start = await this.#start(logs, snapshots);
    const segments = readings.map((reading) => this.#segmentReport(reading));
    const torn = this.#torn(readings);
    return {
      ...common,
      segments,
      snapshots,
      logs,
      torn,
      start: isRefused ? null : start,
      damages: this.#damages,
    };
  }

  /** The result of `operation`; null when that finds damage, which goes to the report. */
  async #noting<T>(operation: () => Promise<T>): Promise<T | null> {
    try {
      return await operation();
    } catch (error) {
      if (!(error instanceof StorageError)) throw error;
      this.#damages.push(error);
      return null;
    }
  }

  #identity(): Promise<Identity | null> {
    return this.#noting(() => readIdentity(this.#fs, this.#directory, this.#names));
  }

  /** Without an identity file: the storage id in the first segment. */
  async #storageIdInUse(): Promise<Uint8Array | null> {
    const name = this.#names.find((each) => segmentSequence(each) !== null);
    if (name === undefined) return null;
    return this.#noting(() =>
      withFile(this.#fs, this.#path(name), "read", async (file) =>
        storageIdOf(await readPart(file, 0, segmentHeaderBytes)),
      ),
    );
  }

  #logReader(storageId: Uint8Array): LogReader {
    const { maxRecordBytes } = this.#options;
    const path = (sequence: number): string => this.#path(segmentName(sequence));
    return new LogReader(this.#fs, { maxRecordBytes, storageId, path });
  }

  #segmentReport({ bytes, ...reading }: SegmentReading): SegmentReport {
    const file = this.#path(segmentName(reading.sequence));
    return { ...reading, file, fileBytes: bytes.length };
  }

  /** Null also when the end of the log is damaged rather than torn. */
  #torn(readings: readonly SegmentReading[]): TornTail | null {
    const torn = tornSegment(readings);
    if (torn === null || torn.provedBy !== null || torn.marked > torn.end) return null;
    const file = this.#path(segmentName(torn.sequence));
    return { file, offset: torn.end, bytes: torn.contentEnd - torn.end };
  }

  async #snapshots(storageId: Uint8Array): Promise<SnapshotReport[]> {
    const metas = this.#names.map(snapshotOfName).filter((meta) => meta !== null);
    const reports: SnapshotReport[] = [];
    for (const meta of metas) {
      const before = this.#damages.length;
      const file = this.#path(snapshotName(meta));
      const found = await this.#noting(() => this.#readSnapshot(file, meta, storageId));
      const isWhole = this.#damages.length === before;
      if (!isWhole) this.#badSnapshots.set(snapshotName(meta), this.#damages[before]!);
      reports.push({ meta, size: null, ...found, file, isWhole });
    }
    return reports;
  }

  async #readSnapshot(
    path: string,
    meta: SnapshotMeta,
    storageId: Uint8Array,
  ): Promise<Pick<SnapshotReport, "meta" | "size">> {
    const reader = await FileSnapshotReader.open(this.#fs, path, meta, storageId);
    try {
      const end = this.#options.readsSnapshots ? reader.size : 0;
      for (let at = 0; at < end; at += snapshotBlockBytes) {
        await this.#noting(() => reader.read(at, snapshotBlockBytes));
      }
      return { meta: reader.meta, size: reader.size };
    } finally {
      await reader.close();
    }
  }

  async #start(
    logs: readonly LogReport[],
    snapshots: readonly SnapshotReport[],
  ): Promise<StartingPoint | null> {
    const [log] = logs;
    if (log === undefined || logs.length > 1) return null;
    const verify = async (meta: SnapshotMeta): Promise<SnapshotMeta> => {
      const error = this.#badSnapshots.get(snapshotName(meta));
      if (error !== undefined) throw error;
      return snapshots.find(({ file }) => file === this.#path(snapshotName(meta)))!.meta;
    };
    try {
      // A node starts without a damaged snapshot if the log has everything in it.
      return { ...log, ...(await chooseSnapshot(this.#directory, this.#names, verify, log)) };
    } catch (error) {
      if (!(error instanceof StorageError)) throw error;
      if (!this.#damages.includes(error)) this.#damages.push(error);
      return null;
    }
  }

  #path(name: string): string {
    return join(this.#directory, name);
  }
}
