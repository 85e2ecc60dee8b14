import { useEffect, useState } from "preact/hooks";
import type { KeyEntry, PrefixSize } from "../../api/admin/storeApiTypes.js";
import { fetchResult } from "../api.js";

/** Requests that are sent without asking, and after each click. Each counts up to 32,000 keys. */
const [automaticRequests, requestsPerClick] = [8, 32];
/** The large prefixes are counted again with every listing if they have at most this many keys in total. */
const maxRecountedKeys = 32_000;

type PrefixEntry = Extract<KeyEntry, { kind: "prefix" }>;
/** By prefix. `atMs` is when counting began. */
type Counts = ReadonlyMap<string, PrefixSize & { readonly atMs: number }>;

interface Sizes {
  readonly entries: readonly KeyEntry[];
  /** When each prefix was counted whose size is not kept current. */
  readonly countedAtMs: ReadonlyMap<string, number>;
  /** Resumes counting. Null unless counting has stopped with keys left. */
  readonly resume: (() => void) | null;
  /** Starts over. Null unless all sizes are complete, and are not kept current. */
  readonly recount: (() => void) | null;
}

/** Completes the sizes of the prefixes that were too large for the listing, one request at a time. */
export function useSizes(listed: readonly KeyEntry[]): Sizes {
  const [counts, setCounts] = useState<Counts>(new Map());
  // These are shown during a recount, so that the figures don't flicker.
  const [lastCounts, setLastCounts] = useState<Counts>(new Map());
  const [requestsLeft, setRequestsLeft] = useState(automaticRequests);
  // Continue with the smallest count, so that one huge prefix does not use up all requests.
  const [next] = applyCounts(listed, counts)
    .filter(isIncomplete)
    .sort((a, b) => a.keys - b.keys);
  const path = next && `api/size?prefix=${next.prefixBase64}&after=${next.afterBase64}`;
  useEffect(() => {
    const stopped = new AbortController();
    const measure = async (): Promise<void> => {
      if (!next || !path || requestsLeft === 0) return;
      const more = (await fetchResult<PrefixSize>(path, stopped.signal)).value;
      if (stopped.signal.aborted) return;
      if (!more) return setRequestsLeft(0);
      const size = { ...more, keys: next.keys + more.keys, bytes: next.bytes + more.bytes };
      const atMs = counts.get(next.prefixBase64)?.atMs ?? Date.now();
      setCounts(new Map(counts).set(next.prefixBase64, { ...size, atMs }));
      setRequestsLeft(requestsLeft - 1);
    };
    void measure();
    return () => stopped.abort();
  }, [path, requestsLeft]);

  const large = new Set(listed.filter(isIncomplete).map(({ prefixBase64 }) => prefixBase64));
  const shown: Counts = new Map([...lastCounts, ...counts].filter(([it]) => large.has(it)));
  const countedKeys = [...shown.values()].reduce((sum, { keys }) => sum + keys, 0);
  const isStopped = next !== undefined && requestsLeft === 0;
  const isKeptCurrent = !isStopped && countedKeys <= maxRecountedKeys;
  const startOver = (requests: number): void => {
    setLastCounts(shown);
    setCounts(new Map());
    setRequestsLeft(requests);
  };
  useEffect(() => {
    if (isKeptCurrent && !next) startOver(Math.max(automaticRequests, large.size));
  }, [listed]);
  return {
    entries: applyCounts(listed, shown),
    countedAtMs: new Map(isKeptCurrent ? [] : [...shown].map(([it, { atMs }]) => [it, atMs])),
    resume: isStopped ? () => setRequestsLeft(requestsPerClick) : null,
    recount: isKeptCurrent || next ? null : () => startOver(requestsPerClick),
  };
}

function isIncomplete(entry: KeyEntry): entry is PrefixEntry {
  return entry.kind === "prefix" && entry.afterBase64 !== null;
}

function applyCounts(entries: readonly KeyEntry[], counts: Counts): KeyEntry[] {
  return entries.map((entry) =>
    isIncomplete(entry) ? { ...entry, ...counts.get(entry.prefixBase64) } : entry,
  );
}
