import { replicated } from "../proto/limits.js";
import { ClerkError } from "./errors.js";
import type { DeleteResult, Namespace } from "./namespace.js";
import type { Key, KeyRange } from "./view.js";
import { keyAfter } from "../proto/keyValue.js";

/** Deletes a key or a range, in batches if it exceeds the per-write key limit. */
export async function deleteAll(
  keys: Pick<Namespace<never, unknown>, "delete" | "list">,
  target: Key | KeyRange,
): Promise<DeleteResult> {
  return keys.delete(target).catch((error: unknown) => {
    if (error instanceof ClerkError && error.code === "TOO_MANY_KEYS")
      return deleteInSteps(keys, target);
    throw error;
  });
}

async function deleteInSteps(
  keys: Pick<Namespace<never, unknown>, "delete" | "list">,
  target: Key | KeyRange,
): Promise<DeleteResult> {
  // Leave headroom for keys that other clients add between listing a batch and deleting it.
  const limit = replicated.maxKeysPerWrite / 2;
  let deleted = { count: 0, revision: 0 };
  try {
    for (;;) {
      const entries = await keys.list(target, { limit, keysOnly: true }).toArray();
      if (entries.length === 0) return deleted;
      const to = keyAfter(entries.at(-1)!.keyBytes);
      const step = await keys.delete({ from: entries[0]!.keyBytes, to });
      deleted = { count: deleted.count + step.count, revision: step.revision };
    }
  } catch (error) {
    throw deleted.count > 0 ? afterDeleting(deleted.count, error) : error;
  }
}

/** Reports the partial deletion, because the failed batch's error alone would imply that nothing was deleted. */
function afterDeleting(count: number, error: unknown): unknown {
  if (!(error instanceof ClerkError)) return error;
  const explanation = `range only partially deleted (${count} keys): ${error.message}`;
  return new ClerkError(error.code, explanation, { mayHaveHappened: true, cause: error });
}
