/** Reads and writes `joined.json`, which tells a node that was started with `--join` which member it is. */
import { existsSync } from "node:fs";
import { readFile } from "node:fs/promises";
import path from "node:path";
import { ConfigError } from "../../lib/configError.js";
import { getErrorCode, getErrorMessage } from "../../lib/errors.js";
import { nodeFs } from "../../lib/nodeFs.js";
import { replaceFile } from "../../lib/storageFs.js";
import { checkFileFormat, fileFormat } from "../../lib/fileFormat.js";
import { isQuarantined } from "./quarantine.js";

/** The content of `joined.json`. */
export interface JoinState {
  readonly port: number;
  /** The exported member key, until the leader has added the node. The cluster deduplicates retries by this key. */
  readonly key?: string;
  /** Absent until the leader has added the node. */
  readonly id?: number;
}

/** Returns null if the node has not joined yet. */
export async function readJoined(dataDir: string): Promise<JoinState | null> {
  const file = getJoinedPath(dataDir);
  let stored: JoinState & { readonly format?: number };
  try {
    stored = JSON.parse(await readFile(file, "utf8")) as typeof stored;
  } catch (error) {
    if (getErrorCode(error) === "ENOENT") return null;
    throw new ConfigError(file, 0, getErrorMessage(error), { cause: error });
  }
  const { format = 0, ...joined } = stored;
  checkFileFormat(format, file, 0);
  if (joined.id === undefined) return joined;
  const directory = path.join(dataDir, `node${joined.id}`);
  return existsSync(directory) || (await isQuarantined(directory)) ? joined : null;
}

export function writeJoined(dataDir: string, joined: JoinState): Promise<void> {
  const text = Buffer.from(`${JSON.stringify({ format: fileFormat, ...joined }, null, 2)}\n`);
  return replaceFile(nodeFs, getJoinedPath(dataDir), (written) => written.write(text, 0));
}

function getJoinedPath(dataDir: string): string {
  return path.join(dataDir, "joined.json");
}
