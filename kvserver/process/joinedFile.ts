/** The file `joined.json`. With it, a node that has joined a cluster finds its place again. */
import { existsSync } from "node:fs";
import { readFile } from "node:fs/promises";
import path from "node:path";
import { ConfigError } from "../../lib/configError.js";
import { errnoOf, messageOf } from "../../lib/errors.js";
import type { Members } from "../../raft/core/members.js";
import { nodeFs } from "../../raft/persister/disk/nodeFs.js";
import { replaceFile } from "../../raft/persister/disk/storageFs.js";
import { isSetAside } from "./setAside.js";

/** What a node that has joined a cluster keeps in its data folder. */
export interface Joined {
  /** The id of the data directory, in hexadecimal digits. The cluster recognises a repeated request by this id. */
  readonly storageId: string;
  readonly port: number;
  /** Missing until a leader has added the node. */
  readonly id?: number;
  /** The members at that time. */
  readonly members?: Members;
  /** The node has begun to use its data directory. */
  readonly isUsed?: boolean;
}

/** Null when the node has not joined yet. */
export async function readJoined(dataDir: string): Promise<Joined | null> {
  const file = fileIn(dataDir);
  let joined: Joined;
  try {
    joined = JSON.parse(await readFile(file, "utf8")) as Joined;
  } catch (error) {
    if (errnoOf(error) === "ENOENT") return null;
    throw new ConfigError(file, 0, messageOf(error), { cause: error });
  }
  if (joined.id === undefined) return joined;
  const directory = path.join(dataDir, `node${joined.id}`);
  return existsSync(directory) || isSetAside(directory) ? joined : null;
}

export function writeJoined(dataDir: string, joined: Joined): Promise<void> {
  const text = Buffer.from(`${JSON.stringify(joined, null, 2)}\n`);
  return replaceFile(nodeFs, fileIn(dataDir), (written) => written.write(text, 0));
}

function fileIn(dataDir: string): string {
  return path.join(dataDir, "joined.json");
}
