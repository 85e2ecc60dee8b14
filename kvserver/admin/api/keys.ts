import { setImmediate as nextTick } from "node:timers/promises";
import { equalBytes, noBytes } from "../../../lib/bytes.js";
import { escapeBytes, escapeControls } from "../../../lib/escape.js";
import { keyAfter, prefixRange } from "../../../proto/keyValue.js";
import type { User } from "../../access/users.js";
import type { KvServer } from "../../kvServer.js";
import type { Version, VersionedStore } from "../../store/versionedStore.js";
import type { KeyEntry, KeyPage, KeyVersion, KeyView } from "./types.js";

type Store = Pick<KvServer, "machine" | "leaseLeftMs">;

const maxEntries = 200;
/** Maximum number of keys and prefixes scanned per page, including those that the user may not read. */
const maxSteps = 1_000;
/** Upper bound on the key count reported for a prefix. */
const maxCountedKeys = 1_000;
const valueBytesShown = 64 * 1024;
const versionsShown = 50;
/** Display limit for a key's previous values, in bytes. */
const oldValueBytesShown = 16 * 1024;
/** Changes scanned per event-loop iteration (about 1 ms of work). */
const changesPerTick = 4_096;
const separator = "/".charCodeAt(0);

/** Lists one level of the key hierarchy under `prefix`, with "/" as the delimiter. */
export function listKeys(
  { machine }: Store,
  user: User,
  prefix: Uint8Array,
  after: Uint8Array,
): KeyPage {
  const { data } = machine;
  const entries: KeyEntry[] = [];
  const { end } = prefixRange(prefix);
  let from = Buffer.compare(after, prefix) > 0 ? after : prefix;
  for (let steps = 0; steps < maxSteps && entries.length < maxEntries; steps++) {
    const cursor = data.range({ key: from, end }, data.revision);
    let found = cursor.next();
    while (found === undefined) found = cursor.next();
    if (found === null) return { prefix: toDisplayText(prefix), entries, afterBase64: null };
    const key = Uint8Array.from(found.key);
    const slash = key.indexOf(separator, prefix.length);
    if (slash < 0) {
      if (user.read.includes({ key, end: noBytes })) entries.push(toKeyEntry(key, found));
      from = keyAfter(key);
      continue;
    }
    const below = prefixRange(key.subarray(0, slash + 1));
    if (user.read.overlaps(below)) {
      const mayCount = user.read.includes(below);
      entries.push({
        kind: "prefix",
        name: toDisplayText(below.key),
        prefixBase64: base64(below.key),
        keys: mayCount ? (data.countNow(below, maxCountedKeys) ?? maxCountedKeys) : 0,
      });
    }
    from = below.end;
  }
  return { prefix: toDisplayText(prefix), entries, afterBase64: base64(from) };
}

function toKeyEntry(key: Uint8Array, { value, modRevision }: Version): KeyEntry {
  const [name, valueBytes] = [toDisplayText(key), value.length];
  return { kind: "key", name, keyBase64: base64(key), valueBytes, revision: modRevision };
}

/** Returns a key's current value and its history, or null if the key does not exist. */
export async function getKeyView(store: Store, key: Uint8Array): Promise<KeyView | null> {
  const { data, leases, logTimeMs } = store.machine;
  const newest = data.newest(key);
  if (newest === undefined) return null;
  const { createRevision, modRevision, version, lease } = newest;
  const shown = formatValue(newest, valueBytesShown);
  const leaseId = lease === 0 ? noBytes : leases.getId(lease);
  const ttlMs =
    leaseId.length > 0 ? store.leaseLeftMs(lease) : leases.deadlineMs(lease) - logTimeMs;
  const view = {
    key: toDisplayText(key),
    value: shown.value,
    isTruncated: shown.isTruncated,
    valueBytes: newest.value.length,
    revision: modRevision,
    createRevision,
    version,
    ttlMs: lease === 0 || ttlMs === null ? null : Math.max(0, ttlMs),
    lease: leaseId.length > 0 ? escapeBytes(leaseId) : null,
    historyFloor: data.floor,
  };
  return { ...view, history: await readHistory(data, key) };
}

/** Returns a key's versions, newest first. Deletions are not indexed, so this scans the whole history in batches. */
async function readHistory(
  data: Pick<VersionedStore, "changes" | "floor">,
  key: Uint8Array,
): Promise<KeyVersion[]> {
  const versions: Version[] = [];
  const keep = (version: Version): void => {
    // Copy the value, because the store may reuse its buffer. One extra byte is kept to detect truncation.
    const value = Uint8Array.from(version.value.subarray(0, oldValueBytesShown + 1));
    if (versions.push({ ...version, value }) > versionsShown) versions.shift();
  };
  try {
    const changes = data.changes(data.floor);
    for (let read = 1; ; read++) {
      const change = changes.next();
      if (change === null) break;
      if (read % changesPerTick === 0) await nextTick();
      if (change === undefined || !equalBytes(change.now.key, key)) continue;
      if (versions.length === 0 && change.before !== null) keep(change.before);
      keep(change.now);
    }
  } catch (error) {
    // A RangeError means that the revisions being scanned have been compacted.
    if (!(error instanceof RangeError)) throw error;
  }
  const shown: KeyVersion[] = [];
  for (const version of versions.toReversed()) {
    // Escaping a binary value can take milliseconds, so yield to avoid delaying heartbeats.
    await nextTick();
    shown.push(toKeyVersion(version));
  }
  return shown;
}

function toKeyVersion(version: Version): KeyVersion {
  const isDeletion = version.version === 0;
  const { value, isTruncated } = formatValue(version, oldValueBytesShown);
  return { revision: version.modRevision, value: isDeletion ? null : value, isTruncated };
}

function formatValue(
  { value }: Version,
  bytesShown: number,
): { value: string; isTruncated: boolean } {
  const isTruncated = value.length > bytesShown;
  return { value: toDisplayText(value.subarray(0, bytesShown), "\n\t"), isTruncated };
}

function base64(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString("base64url");
}

/** Decodes bytes for display, escaping non-printable characters other than those in `except`. */
export function toDisplayText(bytes: Uint8Array, except = ""): string {
  try {
    // Streaming mode tolerates a truncated multi-byte character at the end.
    const text = new TextDecoder("utf-8", { fatal: true }).decode(bytes, { stream: true });
    return escapeControls(text, except);
  } catch {
    return escapeBytes(bytes);
  }
}
