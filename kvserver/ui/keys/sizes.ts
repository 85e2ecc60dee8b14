import { useEffect, useState } from "preact/hooks";
import type { KeyEntry, PrefixSize } from "../../api/admin/storeApiTypes.js";
import { fetchResult } from "../api.js";

/** Requests that are sent without asking, and after each click. Each counts up to 32,000 keys. */
const [automaticRequests, requestsPerClick] = [8, 32];

interface Sizes {
  readonly entries: readonly KeyEntry[];
  /** Resumes counting. Null unless counting has stopped with keys left. */
  readonly resume: (() => void) | null;
}

/** Completes the sizes of the prefixes that were too large for the listing: once, and one request at a time. */
export function useSizes(listed: readonly KeyEntry[]): Sizes {
  const [sizes, setSizes] = useState<ReadonlyMap<string, PrefixSize>>(new Map());
  const [requestsLeft, setRequestsLeft] = useState(automaticRequests);
  const entries = listed.map((entry) =>
    entry.kind === "prefix" && entry.afterBase64 !== null
      ? { ...entry, ...sizes.get(entry.prefixBase64) }
      : entry,
  );
  // Continue with the smallest count, so that one huge prefix does not use up all requests.
  const [next] = entries
    .flatMap((entry) => (entry.kind === "prefix" && entry.afterBase64 !== null ? [entry] : []))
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
      setSizes(new Map(sizes).set(next.prefixBase64, size));
      setRequestsLeft(requestsLeft - 1);
    };
    void measure();
    return () => stopped.abort();
  }, [path, requestsLeft]);
  const isStopped = next !== undefined && requestsLeft === 0;
  return { entries, resume: isStopped ? () => setRequestsLeft(requestsPerClick) : null };
}
