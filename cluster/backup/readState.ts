/** Streams the state from a snapshot file, holding one chunk in memory at a time. */

import { corruptionError, StorageError } from "../../lib/files/storageError.js";
import type { StorageFs } from "../../lib/files/storageFs.js";
import type { LogEntry, SnapshotMeta } from "../../raft/core/index.js";
import type { Inspection, StartingPoint } from "../../raft/persister/inspection.js";
import { snapshotHeaderBytes } from "../../raft/persister/snapshot/snapshotFormat.js";
import { FileSnapshotReader } from "../../raft/persister/snapshot/snapshotReader.js";
import { isOpaqueCommand } from "../opaqueState.js";
import { SnapshotFormatError } from "../rawStateMachine.js";
import type { Chunks, StateFormat, StateSink } from "../stateFormat.js";
import { newestSnapshot, type NodeInspection } from "./inspectDirectory.js";
import { createOpaqueFormat, selectFormat } from "./opaqueFormat.js";

const readBytes = 256 * 1024;

/** Yields the state in the latest intact snapshot, if any, verifying each block. @throws StorageError CORRUPT. */
export async function* snapshotChunks(
  fs: StorageFs,
  inspection: Inspection,
): AsyncGenerator<Uint8Array, void, undefined> {
  const [newest, { identity }] = [newestSnapshot(inspection), inspection];
  if (newest === null || identity === null) return;
  const reader = await FileSnapshotReader.open(fs, newest.file, newest.meta, identity.storageId);
  try {
    for (let at = 0; at < reader.size; at += readBytes) yield await reader.read(at, readBytes);
  } finally {
    await reader.close();
  }
}

/**
 * Feeds the state in `file` to `sink`, and awaits `pause` after each chunk.
 * @throws StorageError CORRUPT if the state is malformed.
 */
export async function readState<Result>(
  chunks: Chunks,
  file: string,
  sink: StateSink<Result>,
  pause: () => Promise<void> = async () => {},
): Promise<Result> {
  let offset = snapshotHeaderBytes;
  try {
    for await (const chunk of chunks) {
      sink.push(chunk);
      offset += chunk.length;
      await pause();
    }
    return sink.finish();
  } catch (error) {
    if (!(error instanceof SnapshotFormatError)) throw error;
    throw corruptionError(error.message, file, offset);
  }
}

/** Returns the format of a data directory: that of a custom state machine, or else `builtIn`. */
export async function findFormat(
  fs: StorageFs,
  inspection: NodeInspection,
  builtIn: StateFormat,
): Promise<StateFormat> {
  const { application, logs } = inspection;
  if (application !== undefined)
    return application === builtIn.application ? builtIn : createOpaqueFormat(application);
  // The member file is lost, so detect the format from the data.
  try {
    for await (const chunk of snapshotChunks(fs, inspection)) return selectFormat(chunk, builtIn);
  } catch (error) {
    // The caller reports the corruption if it needs the snapshot.
    if (!(error instanceof StorageError || error instanceof SnapshotFormatError)) throw error;
  }
  const isOpaque = logs.some(({ entries }) =>
    entries.some(({ type, command }) => type === undefined && isOpaqueCommand(command)),
  );
  return isOpaque ? createOpaqueFormat(undefined) : builtIn;
}

/** Returns the last entry that a node would recover from the directory. */
export function getLastEntry({ snapshot, last, logIsObsolete }: StartingPoint): SnapshotMeta {
  return snapshot !== null && (logIsObsolete || snapshot.index >= last.index) ? snapshot : last;
}

/** Returns the entries after the snapshot, including uncommitted ones. */
export function getLogTail({ snapshot, entries }: StartingPoint): LogEntry[] {
  return entries.filter(({ index }) => index > (snapshot?.index ?? 0));
}
