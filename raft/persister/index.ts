/**
 * The storage of a `Raft` node: a write-ahead log and snapshots in one directory.
 * @module
 */
export type { Persister, SnapshotReader } from "./persister.js";
export type { StorageOptions } from "./options.js";
export { StorageError } from "../../lib/files/storageError.js";
export { WalPersister, type WalPersisterOptions } from "./walPersister.js";
