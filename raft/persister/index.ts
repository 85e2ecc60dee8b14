/**
 * The storage of a `Raft` node: a write-ahead log and snapshots in one directory.
 * @module
 */
export type { EvictedEntries, HardState, LogEntry, SnapshotMeta } from "../core/types.js";
export type {
  Persister,
  RecoveredState,
  SaveBatch,
  SnapshotKind,
  SnapshotReader,
  SnapshotWriter,
} from "./persister.js";
export type { StorageOptions } from "./options.js";
export { StorageError } from "../../lib/files/storageError.js";
export { WalPersister, type WalPersisterOptions } from "./walPersister.js";
