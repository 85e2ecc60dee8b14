import { getInternals, type Clerk } from "../../clerk/clerk.js";
import type { KvEntry } from "../../proto/keyValue.js";
import { replicated } from "../../proto/limits.js";

/**
 * Reads the current version of each key. Unlike in `getMany`, they need not belong to one revision, because only a
 * current version reports its own TTL. The keys must fit in one request.
 */
export async function readLatest(
  root: Clerk,
  keys: readonly Uint8Array[],
  { keysOnly = false, signal }: { keysOnly?: boolean; signal: AbortSignal | undefined },
): Promise<(KvEntry | undefined)[]> {
  const found: (KvEntry | undefined)[] = [];
  while (found.length < keys.length) {
    const batch = keys.slice(found.length, found.length + replicated.maxRequestItems);
    const reads = batch.map((key) => ({ key, keysOnly }));
    const { results } = await getInternals(root).calls.read("read", { reads }, { signal });
    for (const { entries, more } of results) {
      const [entry] = entries;
      // The reply was truncated before this key, or the key was replaced during the read.
      if (entry === undefined ? more : entry.formerExpiry !== undefined) break;
      found.push(entry);
    }
  }
  return found;
}
