import { toHex } from "../../../lib/bytes.js";
import { prefixRange, SortBy, type KvEntry } from "../../../proto/keyValue.js";
import { decodeEntries } from "../../../proto/keyValueCodecs.js";
import { createRead } from "../../../proto/keyValueParts.js";
import type { RevisionAge } from "../../requests/revisionTimes.js";
import type { FrontEndParts } from "../../requests/serviceParts.js";
import { formatValue, readRanges, toBase64, type StoreCaller } from "./keyBrowser.js";
import { maxListed, type Contender, type ContenderList } from "./storeApiTypes.js";

type Server = Pick<FrontEndParts, "store" | "compactor">;

const valueBytesShown = 200;
/** An age is reported as a lower bound if its uncertainty exceeds both of these. */
const [ageToleranceMs, ageToleranceShare] = [5_000, 1 / 8];

/** Reads the keys of a lock's queue in its order, and counts them. */
export const oldestFirst = { sortBy: SortBy.createRevision, keysOnly: true, withCount: true };

/** Lists the holders and the waiters of the lock with this name. */
export async function listContenders(
  server: Server,
  caller: StoreCaller,
  name: Uint8Array,
): Promise<ContenderList> {
  const queue = prefixRange(Buffer.concat([name, Buffer.from("/")]));
  const read = { ...createRead(), ...queue, ...oldestFirst, limit: maxListed.contenders };
  const [result] = await readRanges(server.store, caller.controller, [read]);
  const contenders = await readContenders(server, caller, decodeEntries(result!.chunks));
  return { contenders, count: result!.count };
}

/** A sorted read would hold the values of all waiters in memory, so those of `entries` are read separately. */
export async function readContenders(
  { store, compactor }: Server,
  { controller }: StoreCaller,
  entries: readonly KvEntry[],
): Promise<Contender[]> {
  if (entries.length === 0) return [];
  const reads = entries.map(({ key }) => createRead(key));
  const found = await readRanges(store, controller, reads);
  return entries.map((entry, at) => {
    const value = decodeEntries(found[at]!.chunks)[0]?.value ?? null;
    return toContender(entry, value, compactor.getAge(entry.createRevision));
  });
}

function toContender(
  { key, lease, createRevision }: KvEntry,
  value: Uint8Array | null,
  { minMs, maxMs }: RevisionAge,
): Contender {
  const isOlder = maxMs - minMs > Math.max(ageToleranceMs, minMs * ageToleranceShare);
  const shown = value && formatValue(value, valueBytesShown);
  return {
    value: shown?.value ?? null,
    ...((shown === null || shown.isTruncated) && { keyBase64: toBase64(key) }),
    lease: toHex(lease),
    token: createRevision,
    ageMs: minMs,
    isOlder,
  };
}
