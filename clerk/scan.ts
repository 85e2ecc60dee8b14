import { getErrorCode } from "../lib/errors.js";
import type { CallOptions, KeyRange, KeyValue, Namespace } from "./index.js";

/**
 * Like `Namespace.list`, for iterators that don't promise a single revision. If the revision is compacted while the
 * caller works on the entries, the iteration continues at the latest one.
 */
export async function* scan<Out>(
  namespace: Namespace<never, Out>,
  range: KeyRange,
  options?: CallOptions,
): AsyncGenerator<KeyValue<Out>, void> {
  for (let after: Uint8Array | undefined; ;) {
    try {
      for await (const entry of namespace.list(range, { ...options, after })) {
        after = entry.keyBytes;
        yield entry;
      }
      return;
    } catch (error) {
      if (getErrorCode(error) !== "COMPACTED") throw error;
    }
  }
}
