/**
 * The `member` file in a node's data directory: one line of JSON, and a line with its CRC-32C. It lets a node check its
 * peers from the moment it starts, before it knows which of its log entries are committed.
 */
import { join } from "node:path";
import { crc32c } from "../../lib/crc32c.js";
import { getErrorCode } from "../../lib/errors.js";
import type { Members } from "../core/members.js";
import { corruptionError } from "../persister/disk/storageError.js";
import { readPart, replaceFile, withFile, type StorageFs } from "../persister/disk/storageFs.js";
import { MemberKey } from "./memberKey.js";

/** Who a node is, and which cluster it belongs to. */
export interface MemberState {
  readonly key: MemberKey;
  /** The latest member list known to be committed, with the cluster ID. Null until the node belongs to a cluster. */
  readonly members: Members | null;
}

export function getMemberFilePath(directory: string): string {
  return join(directory, "member");
}

/**
 * Returns null if the file does not exist.
 * @throws StorageError CORRUPT or IO.
 */
export async function readMemberFile(fs: StorageFs, file: string): Promise<MemberState | null> {
  let bytes: Uint8Array;
  try {
    bytes = await withFile(fs, file, "read", async (it) => readPart(it, 0, await it.size()));
  } catch (error) {
    if (getErrorCode((error as Error).cause) === "ENOENT") return null;
    throw error;
  }
  const text = Buffer.from(bytes).toString();
  const [json = ""] = text.split("\n");
  if (text !== withChecksum(json))
    throw corruptionError("checksum mismatch in the member file", file, 0);
  const { key, members } = JSON.parse(json) as { key: string; members: Members | null };
  return { key: MemberKey.import(key), members };
}

/** Replaces the file atomically and durably. */
export function writeMemberFile(fs: StorageFs, file: string, state: MemberState): Promise<void> {
  const text = withChecksum(JSON.stringify({ key: state.key.export(), members: state.members }));
  return replaceFile(fs, file, (opened) => opened.write(Buffer.from(text), 0));
}

function withChecksum(json: string): string {
  const bytes = Buffer.from(json);
  return `${json}\n${crc32c(bytes, 0, bytes.length).toString(16).padStart(8, "0")}\n`;
}
