import { KiB, MiB } from "../../lib/bytes.js";
import { getDefaults, integer, type OptionValues } from "../../lib/options.js";

/** Options of `WalPersister`. Their ranges apply only to a node's settings. */
export const storageTable = {
  segmentBytes: integer(
    16 * MiB,
    64 * KiB,
    1024 * MiB,
    "Size of a WAL segment. The segments of a new log start at 1 MiB and double up to this size. The next segment is preallocated in the background.",
  ),
  /** Maximum size of a WAL record. A larger record on disk is treated as corruption. */
  maxRecordBytes: 32 * MiB,
  /** Size of the newest entries that recovery keeps in memory. Older ones are read again when they are needed. @internal */
  maxRecoveredBytes: 1 * MiB,
  /** Writes resume once free space exceeds this by 25%. */
  diskReserveBytes: integer(
    64 * MiB,
    0,
    1024 * 1024 * MiB,
    "Minimum free disk space. Below it, a node rejects writes and transfers leadership. Must be at least twice segmentBytes, or 0 to disable the check.",
  ),
  /**
   * Maximum batch size. It keeps individual fsyncs short under heavy load, so that the disk is not mistaken for hung.
   * @internal
   */
  maxBatchBytes: 2 * MiB,
  /** Segments are zero-filled when preallocated, unless the average batch exceeds this size. @internal */
  maxFilledBatchBytes: 48 * KiB,
  /** Interval between free-space checks. Space is also checked before each file is created. @internal */
  spaceCheckMs: 1_000,
  /** Initial size of the snapshot write buffer. It doubles after each write slower than `maxSnapshotWriteMs`. @internal */
  snapshotBufferBytes: 64 * KiB,
  /** Size at which the snapshot write buffer stops growing, unless the snapshot falls behind the log. @internal */
  maxSnapshotBufferBytes: 1 * MiB,
  /** A slower snapshot write doubles the buffer. @internal */
  maxSnapshotWriteMs: 4,
  /** Snapshot bytes written between syncs. @internal */
  snapshotSyncBytes: 2 * MiB,
};

/**
 * The sizes and limits of a `WalPersister`, in bytes.
 * @interface
 */
export type StorageOptions = OptionValues<typeof storageTable>;
export const storageDefaults: StorageOptions = getDefaults(storageTable);
