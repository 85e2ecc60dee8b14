import { toPromise } from "../../../cluster/requestError.js";
import { equalBytes, KiB, noBytes, toHex, toLatin1 } from "../../../lib/bytes.js";
import { formatDuration } from "../../../lib/duration.js";
import { escapeBytes, escapeControls } from "../../../lib/escape.js";
import { clearTimeout, setTimeout, yieldToEventLoop } from "../../../lib/timers.js";
import {
  isPrefixRange,
  keyAfter,
  Outcome,
  prefixRange,
  type KvEntry,
  type Range,
  type RangeRead,
  reservedPrefix,
} from "../../../proto/keyValue.js";
import { decodeEntries, watchReplyCodec, writeResultEntry } from "../../../proto/keyValueCodecs.js";
import { createRead } from "../../../proto/keyValueParts.js";
import { HttpError } from "../../../rpc/http/httpError.js";
import { MessageReader } from "../../../rpc/messageReader.js";
import type { MprpcController } from "../../../rpc/mprpcController.js";
import { RpcError, RpcStatus } from "../../../rpc/status.js";
import { toAsyncIterable } from "../../../rpc/streamSource.js";
import type { FrontEndParts } from "../../requests/serviceParts.js";
import type { User } from "../../state/users/users.js";
import { type EncodedResult, type EntryFormat, type Store, type StoreReply } from "../../store.js";
import { nativeWatchOptions, type EncodedReply } from "../../watch/events.js";
import { formatKey } from "./keyText.js";
import {
  keyDelimiters,
  maxListed,
  type KeyEntry,
  type KeyPage,
  type KeyVersion,
  type KeyView,
  type NamedPrefix,
  type PrefixSize,
} from "./storeApiTypes.js";

export interface StoreCaller {
  readonly user: User;
  readonly controller: MprpcController;
}

const maxEntries = 200;
const maxBreadcrumbs = 16;
/** Bounds the work of one request. A large prefix takes up to two reads. */
const maxReadsPerPage = 32;
const maxKeysPerRead = 1_000;
const maxReadBytes = 256 * KiB;
const valueBytesShown = 64 * KiB;
/** Display limit for a key's previous values, in bytes. */
const oldValueBytesShown = 16 * KiB;
const maxHistoryMs = 5_000;
const maxHistoryAttempts = 8;
const delimiters = [...Buffer.from(keyDelimiters.join(""))];

const notFound = "This key does not exist, and the history has no earlier value of it.";
const absent = {
  value: null,
  isTruncated: false,
  valueBytes: 0,
  revision: 0,
  createRevision: 0,
  version: 0,
  ttlMs: null,
  lease: null,
};
/** The control characters that JSON allows as white space. */
const jsonSpaces = "\r\n\t";

interface ListedKey {
  readonly key: Uint8Array;
  readonly revision: number;
  /** Size of the key and its value. */
  readonly bytes: number;
}

/** Lists one level of the key hierarchy under `prefix`. */
export async function listKeys(
  store: Store,
  caller: StoreCaller,
  prefix: Uint8Array,
  after: Uint8Array,
): Promise<KeyPage> {
  const { user } = caller;
  const entries: KeyEntry[] = [];
  const afterBase64 = await scanPage(store, caller, prefix, after, (found, more) => {
    const next = addEntries(entries, found, more, prefix.length);
    return { next, isFull: entries.length === maxEntries };
  });
  const permitted = user.read.isAll ? null : user.read.intersect(prefixRange(noBytes));
  return {
    prefix: formatKey(prefix),
    breadcrumbs: splitPrefix(prefix),
    entries,
    afterBase64,
    readableRanges:
      permitted
        ?.filter(({ key }) => !toLatin1(key).startsWith(reservedPrefix))
        .map((range) => ({
          name: formatRange(range),
          prefixBase64: toBase64(getCommonPrefix(range)),
        })) ?? null,
  };
}

/** Adds up the keys under `prefix` from `after` on, as far as one request may read. */
export async function measurePrefix(
  store: Store,
  caller: StoreCaller,
  prefix: Uint8Array,
  after: Uint8Array,
): Promise<PrefixSize> {
  let [keys, bytes] = [0, 0];
  const afterBase64 = await scanPage(store, caller, prefix, after, (found, more) => {
    keys += found.length;
    bytes += sumBytes(found);
    return { next: more ? keyAfter(found.at(-1)!.key) : null, isFull: false };
  });
  return { keys, bytes, afterBase64 };
}

/**
 * Passes the keys under `prefix` from `after` on to `add`, one read at a time. Returns where the next page starts.
 * @param add returns the key to continue from, or null at the end, and whether the page is full.
 */
async function scanPage(
  store: Store,
  caller: StoreCaller,
  prefix: Uint8Array,
  after: Uint8Array,
  add: (found: readonly ListedKey[], more: boolean) => { next: Uint8Array | null; isFull: boolean },
): Promise<string | null> {
  const { end } = prefixRange(prefix);
  let from = Buffer.compare(after, prefix) > 0 ? after : prefix;
  for (let count = 0; count < maxReadsPerPage; count++) {
    const { found, more } = await readKeys(store, caller, { key: from, end });
    const { next, isFull } = add(found, more);
    if (next === null) return null;
    from = next;
    if (isFull) break;
  }
  return toBase64(from);
}

/**
 * Reads the first keys of `range`, with their sizes but without their values. The store denies a range unless all of it
 * is permitted, so only the user's own ranges are read, and the result cannot depend on any other key.
 */
async function readKeys(
  store: Store,
  { user, controller }: StoreCaller,
  range: Range,
): Promise<{ found: ListedKey[]; more: boolean }> {
  const reads = user.read
    .intersect(range)
    .map((part) => ({ ...createRead(), ...part, keysOnly: true, limit: maxKeysPerRead }));
  const results = await readRanges(store, controller, reads, writeListedKey);
  const truncated = results.findIndex(({ more }) => more);
  const contiguous = truncated < 0 ? results : results.slice(0, truncated + 1);
  const reader = new MessageReader(Buffer.concat(contiguous.flatMap(({ chunks }) => chunks)));
  const found: ListedKey[] = [];
  while (reader.pos < reader.len)
    found.push({ key: reader.bytes(), revision: reader.uint64(), bytes: reader.uint32() });
  return { found, more: truncated >= 0 };
}

const writeListedKey: EntryFormat = ({ key, modRevision, valueBytes = 0 }, writer) => {
  writer
    .bytes(key)
    .uint64(modRevision)
    .uint32(key.length + valueBytes);
};

function sumBytes(keys: readonly ListedKey[]): number {
  return keys.reduce((sum, { bytes }) => sum + bytes, 0);
}

/** Returns the position after the first delimiter from `start` on, or 0 if there is none. */
function findSegmentEnd(key: Uint8Array, start: number): number {
  const found = delimiters.map((byte) => key.indexOf(byte, start)).filter((at) => at >= 0);
  return found.length === 0 ? 0 : Math.min(...found) + 1;
}

/** Returns the shortest prefix of `next` that sorts after `previous`. A cursor must fit into a URL. */
function findSeparator(previous: Uint8Array, next: Uint8Array): Uint8Array {
  return next.subarray(0, next.findIndex((byte, at) => byte !== previous[at]) + 1);
}

/** Groups keys by their next path segment. Returns the key to continue from, or null at the end. */
function addEntries(
  entries: KeyEntry[],
  found: readonly ListedKey[],
  more: boolean,
  prefixBytes: number,
): Uint8Array | null {
  for (let at = 0; at < found.length;) {
    const { key, revision, bytes } = found[at]!;
    if (entries.length === maxEntries) return findSeparator(found[at - 1]!.key, key);
    const path = Buffer.from(key.subarray(0, findSegmentEnd(key, prefixBytes)));
    const first = at++;
    if (path.length === 0) {
      const name = formatKey(key);
      entries.push({ kind: "key", name, keyBase64: toBase64(key), revision, bytes });
      continue;
    }
    while (at < found.length && path.equals(found[at]!.key.subarray(0, path.length))) at++;
    const hasMore = more && at === found.length;
    // Give the prefix a read of its own, so that its count is exact unless it is large.
    if (hasMore && first > 0) return key;
    const [name, prefixBase64] = [formatKey(path), toBase64(path)];
    const size = { keys: at - first, bytes: sumBytes(found.slice(first, at)) };
    const afterBase64 = hasMore ? toBase64(keyAfter(found[at - 1]!.key)) : null;
    entries.push({ kind: "prefix", name, prefixBase64, ...size, afterBase64 });
    if (hasMore) return prefixRange(path).end;
  }
  return more ? keyAfter(found.at(-1)!.key) : null;
}

/** Reads this node's state, which needs no quorum. Use `decodeEntries` on the results. */
export async function readRanges(
  store: Store,
  controller: MprpcController,
  reads: readonly RangeRead[],
  format: EntryFormat = writeResultEntry,
): Promise<readonly EncodedResult[]> {
  const request = { reads, revision: 0, stale: true, anyNode: true, maxAgeMs: 0 };
  const options = { format, maxPageBytes: maxReadBytes, isUncounted: true };
  const { outcome, results } = await toPromise<StoreReply>((done) =>
    store.range(request, controller, options, done),
  );
  if (outcome === Outcome.ok) return results!;
  throw new HttpError(422, "the read exceeds the node's maxKeysPerRequest or maxResultBytes");
}

/** Returns a key's current value and its history. @throws HttpError if it has neither. */
export async function getKeyView(
  { store, compactor }: Pick<FrontEndParts, "store" | "compactor">,
  { controller }: StoreCaller,
  key: Uint8Array,
): Promise<KeyView> {
  const [result] = await readRanges(store, controller, [createRead(key)]);
  const [entry] = decodeEntries(result!.chunks);
  const until = entry?.modRevision ?? store.revision;
  // Cancel the watch after a while, because it would wait indefinitely if the node has no memory for a large reply.
  const timer = setTimeout(() => controller.startCancel(), maxHistoryMs);
  const versions = await readHistory(store, controller, key, until).catch((error: unknown) => {
    if (error instanceof RpcError) return { history: null, historyFloor: 0 };
    throw error;
  });
  clearTimeout(timer);
  const floor = versions.historyFloor;
  const history = {
    ...versions,
    historyReach: describeReach(floor, compactor.getAge(floor).minMs),
  };
  if (entry === undefined) {
    if (history.history?.length === 0)
      throw new HttpError(404, `${notFound} ${history.historyReach}`);
    return { key: formatKey(key), ...absent, ...history };
  }
  const { value, modRevision, createRevision, version, lease, ttlMs } = entry;
  return {
    key: formatKey(key),
    ...formatValue(value, valueBytesShown, jsonSpaces),
    valueBytes: value.length,
    revision: modRevision,
    createRevision,
    version,
    ttlMs: ttlMs === 0 ? null : ttlMs,
    lease: lease.length > 0 ? toHex(lease) : null,
    ...history,
  };
}

function describeReach(floor: number, minAgeMs: number): string {
  if (floor <= 1) return "The history reaches back to the first revision.";
  const age = minAgeMs < 1000 ? "" : `, at least ${formatDuration(minAgeMs)} ago`;
  return `The history reaches back to revision ${floor.toLocaleString("en")}${age}. Earlier revisions have been compacted.`;
}

/** Replays a key's changes up to `until`. This uses a watch, because reads of past revisions cannot find deletions. */
async function readHistory(
  store: Store,
  controller: MprpcController,
  key: Uint8Array,
  until: number,
): Promise<Pick<KeyView, "history" | "historyFloor">> {
  const ranges = [{ key, end: noBytes }];
  const versions: KvEntry[] = [];
  const keep = (entry: KvEntry): void => {
    // Copy the value, so that it does not retain its reply. One extra byte is kept to detect truncation.
    const value = Uint8Array.from(entry.value.subarray(0, oldValueBytesShown + 1));
    if (versions.push({ ...entry, key: noBytes, value }) > maxListed.versions) versions.shift();
  };
  /** Returns the oldest available revision if `from` has been compacted, and otherwise null. */
  const replay = async (from: number): Promise<number | null> => {
    versions.length = 0;
    const request = { ranges, from, previous: true, history: noBytes };
    const watch = store.watch(request, controller, {
      ...nativeWatchOptions,
      requiresLeader: false,
    });
    for await (const message of await toAsyncIterable(watch, controller)) {
      const { outcome, revision, events, fragment } = message as EncodedReply;
      if (outcome === Outcome.compacted) return revision;
      for (const { entry, previous } of events.flatMap((e) => watchReplyCodec.decode(e).events)) {
        if (versions.length === 0 && previous !== null) keep(previous);
        keep(entry);
        if (entry.modRevision >= until) return null;
      }
      // A key that does not exist may have no event at that revision.
      if (revision >= until && !fragment) return null;
    }
    throw new RpcError(RpcStatus.UNAVAILABLE, "the watch has ended");
  };
  let from = 1;
  for (let attempt = 0; from <= until; attempt++) {
    const oldest = await replay(from);
    if (oldest === null) break;
    // On a busy node the oldest revision keeps advancing, so each retry leaves a wider margin.
    const available = Math.max(0, until + 1 - oldest);
    from = oldest + Math.floor((available * attempt) / maxHistoryAttempts);
  }
  const history: KeyVersion[] = [];
  for (const { modRevision: revision, version, value } of versions.toReversed()) {
    // Escaping a binary value can take milliseconds, so yield to avoid delaying heartbeats.
    await yieldToEventLoop();
    const shown = formatValue(value, oldValueBytesShown, jsonSpaces);
    history.push({ revision, ...shown, ...(version === 0 && { value: null }) });
  }
  return { history, historyFloor: from - 1 };
}

/** Splits a prefix after each delimiter. Segments beyond the limit stay joined. */
function splitPrefix(prefix: Uint8Array): NamedPrefix[] {
  const segments: NamedPrefix[] = [];
  for (let start = 0, end = 0; start < prefix.length; start = end) {
    const isLast = segments.length === maxBreadcrumbs - 1;
    end = (isLast ? 0 : findSegmentEnd(prefix, start)) || prefix.length;
    const name = formatKey(prefix.subarray(start, end));
    segments.push({ name, prefixBase64: toBase64(prefix.subarray(0, end)) });
  }
  return segments;
}

/** Decodes up to `maxBytes` of a value for display, escaping non-printable characters other than those in `except`. */
export function formatValue(
  value: Uint8Array,
  maxBytes: number,
  except = "\n\t",
): { value: string; isTruncated: boolean } {
  const isTruncated = value.length > maxBytes;
  const shown = value.subarray(0, maxBytes);
  try {
    const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
    // Streaming mode drops an incomplete character at the end.
    const text = decoder.decode(shown, { stream: isTruncated });
    return { value: escapeControls(text, except), isTruncated };
  } catch {
    return { value: escapeBytes(shown), isTruncated };
  }
}

/** Formats a range as "key", "prefix*" or "start … end". */
export function formatRange({ key, end }: Range): string {
  if (end.length === 0 || equalBytes(end, keyAfter(key))) return formatKey(key);
  if (isPrefixRange({ key, end })) return `${formatKey(key)}*`;
  return `${formatKey(key)} … ${formatKey(end)}`;
}

/** Returns a prefix that all keys of the range have. */
function getCommonPrefix({ key, end }: Range): Uint8Array {
  const length = key.findIndex((byte, at) => byte !== end[at]);
  return length < 0 || isPrefixRange({ key, end }) ? key : key.subarray(0, length);
}

export function toBase64(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString("base64url");
}
