/** Reads the keys of a backup file, without a node. */

import { BackupReader } from "../../cluster/backup/backupReader.js";
import { DataError } from "../../cluster/backup/dataContext.js";
import { selectFormat } from "../../cluster/backup/opaqueFormat.js";
import type { StorageFs } from "../../lib/files/storageFs.js";
import { ignoreRecords, StateParser } from "../state/stateParser.js";
import { kvFormat } from "./kvFormat.js";

export interface BackupKey {
  readonly key: Buffer;
  readonly value: Buffer;
  readonly isLeased: boolean;
  /** The wall time at which the key expires, if it has a TTL. */
  readonly deadlineMs: number | undefined;
}

/**
 * Yields the keys in order, one block of the file at a time. The backup is fully verified only at the end.
 * @throws BackupError if it is corrupt; DataError if it belongs to a custom state machine.
 */
export async function* readBackupKeys(
  fs: StorageFs,
  file: string,
  nowMs: number,
): AsyncGenerator<{ revision: number; keys: BackupKey[] }> {
  const keys: BackupKey[] = [];
  let revision: number | undefined;
  let deadlineShiftMs = 0;
  const parser = new StateParser({
    ...ignoreRecords,
    header(header) {
      revision = header.revision;
      // The age of such a backup is unknown, so its keys resume their remaining TTL, as in a restore.
      if (header.lacksWallTime === true) deadlineShiftMs = nowMs - header.logTimeMs;
    },
    pair({ key, value, reference }) {
      keys.push({
        key: Buffer.from(key),
        value: Buffer.from(value),
        isLeased: reference < 0,
        deadlineMs: reference > 0 ? reference + deadlineShiftMs : undefined,
      });
    },
  });
  const backup = await BackupReader.open(fs, file);
  try {
    for await (const payload of backup.payloads()) {
      if (revision === undefined && selectFormat(payload, kvFormat) !== kvFormat)
        throw new DataError(`${file} is a backup of a custom state machine, which has no keys`);
      parser.push(payload);
      if (revision !== undefined) yield { revision, keys: keys.splice(0) };
    }
    parser.finish();
  } finally {
    await backup.close();
  }
}
