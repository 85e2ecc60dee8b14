/** Any client may have written the keys of queues and cron jobs. These functions validate, shorten and escape their values. */

import {
  countLoss,
  getId,
  getPriority,
  parsePosition,
  parseRecord,
  type JobRecord,
} from "../../../clerk/recipes/queue/keys.js";
import { KiB } from "../../../lib/bytes.js";
import { ellipsize } from "../../../lib/errorLine.js";
import { escapeControls } from "../../../lib/escape.js";
import type { KvEntry } from "../../../proto/keyValue.js";
import { formatKey } from "./keyText.js";
import type { JobView } from "./storeApiTypes.js";

const maxValueBytes = 64 * KiB;
const maxFieldLength = 200;
export const maxErrorLength = 8 * KiB;

/** Returns an empty string if the entry is missing or too large to parse. */
export function decodeValue(entry: KvEntry | undefined): string {
  if (entry === undefined || entry.value.length > maxValueBytes) return "";
  return Buffer.from(entry.value).toString();
}

/** The fields may have any type: pass them to `toText` or `toNumber`. */
export function parseUntrusted<Fields>(entry: KvEntry | undefined): Partial<Fields> {
  try {
    return (JSON.parse(decodeValue(entry)) as Fields | null) ?? {};
  } catch {
    return {};
  }
}

/** Returns the job position that ends an entry's key, or undefined if the key is malformed. */
export function getPosition(queueKey: Buffer, { key }: KvEntry): string | undefined {
  return parsePosition(Buffer.from(key).toString("utf8", queueKey.length));
}

/**
 * Describes a job in any state, given the entry of its record.
 * @param isLost whether its last run was lost, which the record counts only at the next claim.
 */
export function toJobView(position: string, entry: KvEntry | undefined, isLost = false): JobView {
  const record = isLost ? parseRecord(decodeValue(entry)) : undefined;
  // If the job has moved since its position was read, its record is already up to date.
  const { attempts, error } =
    record?.position === position ? countLoss(record) : parseUntrusted<JobRecord>(entry);
  return {
    id: formatKey(Buffer.from(getId(position))),
    priority: getPriority(position),
    attempts: toNumber(attempts),
    error: toErrorText(error),
  };
}

export function toText(value: unknown): string | null {
  return typeof value === "string" ? escapeControls(ellipsize(value, maxFieldLength)) : null;
}

export function toErrorText(value: unknown): string | null {
  return typeof value === "string" ? escapeControls(ellipsize(value, maxErrorLength), "\n") : null;
}

export function toNumber(value: unknown): number | null {
  return Number.isFinite(value) ? (value as number) : null;
}

export function join(...parts: (Uint8Array | string)[]): Buffer {
  return Buffer.concat(parts.map((part) => Buffer.from(part)));
}
