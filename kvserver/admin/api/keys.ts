import { setImmediate as nextTick } from "node:timers/promises";
import { equalBytes, noBytes } from "../../../lib/bytes.js";
import { escapeBytes, escapeControls } from "../../../lib/escape.js";
import { prefixRange } from "../../../proto/keyValue.js";
import type { User } from "../../access/users.js";
import type { KvServer } from "../../kvServer.js";
import type { Version, VersionedStore } from "../../store/versionedStore.js";
import type { KeyEntry, KeyPage, KeyVersion, KeyView } from "./types.js";

type Store = Pick<KvServer, "machine" | "leaseLeftMs">;

const maxEntries = 200;
/** Keys and prefixes that one page looks at. Those that the user may not read are left out. */
const maxSteps = 1_000;
/** Keys below one prefix that are counted. */
const maxCountedKeys = 1_000;
const valueBytesShown = 64 * 1024;
const versionsShown = 50;
/** How much of each older value is shown. */
const oldValueBytesShown = 16 * 1024;
/** Reading this many changes takes about 1 ms. */
const changesPerTick = 4_096;
const separator = "/".charCodeAt(0);

/** One level of the tree of keys: those between `prefix` and the next "/". */
export function keyPage(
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
    if (found === null) return { prefix: textOf(prefix), entries, afterBase64: null };
    const key = Uint8Array.from(found.key);
    const slash = key.indexOf(separator, prefix.length);
    if (slash < 0) {
      if (user.read.includes({ key, end: noBytes })) entries.push(keyEntry(key, found));
      from = Buffer.concat([key, Uint8Array.of(0)]);
      continue;
    }
    const below = prefixRange(key.subarray(0, slash + 1));
    if (user.read.overlaps(below)) {
      const mayCount = user.read.includes(below);
      entries.push({
        kind: "prefix",
        name: textOf(below.key),
        prefixBase64: base64(below.key),
        keys: mayCount ? (data.countNow(below, maxCountedKeys) ?? maxCountedKeys) : 0,
      });
    }
    from = below.end;
  }
  return { prefix: textOf(prefix), entries, afterBase64: base64(from) };
}

function keyEntry(key: Uint8Array, { value, modRevision }: Version): KeyEntry {
  const [name, valueBytes] = [textOf(key), value.length];
  return { kind: "key", name, keyBase64: base64(key), valueBytes, revision: modRevision };
}

/** A key with its value and its former values; null if it does not exist. */
export async function keyView(store: Store, key: Uint8Array): Promise<KeyView | null> {
  const { data, leases, logTimeMs } = store.machine;
  const newest = data.newest(key);
  if (newest === undefined) return null;
  const { createRevision, modRevision, version, lease } = newest;
  const shown = valueOf(newest, valueBytesShown);
  const leaseId = lease === 0 ? noBytes : leases.idOf(lease);
  const ttlMs =
    leaseId.length > 0 ? store.leaseLeftMs(lease) : leases.deadlineMs(lease) - logTimeMs;
  const view = {
    key: textOf(key),
    value: shown.value,
    isCut: shown.isCut,
    valueBytes: newest.value.length,
    revision: modRevision,
    createRevision,
    version,
    ttlMs: lease === 0 || ttlMs === null ? null : Math.max(0, ttlMs),
    lease: leaseId.length > 0 ? escapeBytes(leaseId) : null,
    historyFloor: data.floor,
  };
  return { ...view, history: await historyOf(data, key) };
}

/** The newest first. Reads the whole history in slices, because deletions can't be found in another way. */
async function historyOf(
  data: Pick<VersionedStore, "changes" | "floor">,
  key: Uint8Array,
): Promise<KeyVersion[]> {
  const versions: Version[] = [];
  const keep = (version: Version): void => {
    // Copy the value, because the store may reuse its memory. One extra byte shows that the value was cut.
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
    // Writes have come so fast that the history no longer has the changes that were to be read next.
    if (!(error instanceof RangeError)) throw error;
  }
  const shown: KeyVersion[] = [];
  for (const version of versions.toReversed()) {
    // Bytes that are no text take some ms to escape, and heartbeats must not wait for all of them.
    await nextTick();
    shown.push(versionOf(version));
  }
  return shown;
}

function versionOf(version: Version): KeyVersion {
  const isDeletion = version.version === 0;
  const { value, isCut } = valueOf(version, oldValueBytesShown);
  return { revision: version.modRevision, value: isDeletion ? null : value, isCut };
}

function valueOf({ value }: Version, bytesShown: number): { value: string; isCut: boolean } {
  const isCut = value.length > bytesShown;
  return { value: textOf(value.subarray(0, bytesShown), "\n\t"), isCut };
}

function base64(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString("base64url");
}

/** Bytes as text for people: characters that can't be shown become escapes, except for those in `except`. */
export function textOf(bytes: Uint8Array, except = ""): string {
  try {
    // A character at the end may have been cut.
    const text = new TextDecoder("utf-8", { fatal: true }).decode(bytes, { stream: true });
    return escapeControls(text, except);
  } catch {
    return escapeBytes(bytes);
  }
}
