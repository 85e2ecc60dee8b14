/** Reads and writes `joined`, which tells a node without a configured ID which member it is. */

import path from "node:path";
import { ConfigError } from "../../lib/configError.js";
import { getErrorMessage } from "../../lib/errors.js";
import { checkFileFormat, fileFormat } from "../../lib/files/fileFormat.js";
import { nodeFs } from "../../lib/files/nodeFs.js";
import { readPart, replaceFile, withFile } from "../../lib/files/storageFs.js";
import { exists, isQuarantined } from "./quarantine.js";

/** The content of `joined`. */
export interface JoinState {
  readonly port: number;
  /** The exported member key, until the node's directory has it. The cluster deduplicates retries by this key. */
  readonly key?: string;
  /** The address of the embedded node that generated `key`. A copy of the file must not share the key. */
  readonly address?: string | undefined;
  /** Absent until the node is a member. */
  readonly id?: number;
}

/** Returns null if the node has not joined yet. */
export async function readJoined(dataDir: string, fs = nodeFs): Promise<JoinState | null> {
  const file = getJoinedPath(dataDir);
  if (!(await exists(fs, file))) return null;
  let stored: JoinState & { readonly format: number };
  try {
    const bytes = await withFile(fs, file, "read", async (it) => readPart(it, 0, await it.size()));
    stored = JSON.parse(Buffer.from(bytes).toString()) as typeof stored;
  } catch (error) {
    throw new ConfigError(file, 0, getErrorMessage(error), { cause: error });
  }
  const { format, ...joined } = stored;
  checkFileFormat(format, file, 0);
  if (joined.key !== undefined) return joined;
  // If its directory was deleted, the node joins as a new member.
  const directory = path.join(dataDir, `node${joined.id}`);
  return (await exists(fs, directory)) || (await isQuarantined(directory, fs)) ? joined : null;
}

export function writeJoined(dataDir: string, joined: JoinState, fs = nodeFs): Promise<void> {
  const text = Buffer.from(`${JSON.stringify({ format: fileFormat, ...joined }, null, 2)}\n`);
  return replaceFile(fs, getJoinedPath(dataDir), (written) => written.write(text, 0));
}

export function getJoinedPath(dataDir: string): string {
  return path.join(dataDir, "joined");
}
