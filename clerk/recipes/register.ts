import { isUint8Array } from "node:util/types";
import { anyAborted } from "../../lib/abortListeners.js";
import { getErrorCode } from "../../lib/errors.js";
import { performance } from "../../lib/timers.js";
import type { CallOptions, Key, Lease, Namespace } from "../index.js";
import { Task, type LeasedTaskOptions, tryCleanup } from "./task.js";

/**
 * Keeps `key` in the store for as long as this process runs, so that other processes can find it with a `liveMap`. If
 * the key expires or is deleted, it is written again. If another client overwrites it, that value stays. Resolves after
 * the first write. `timeoutMs` applies only to that write.
 *
 * ```ts
 * await register(clerk.json("instance/"), hostname(), { port });
 * ```
 * @throws ClerkError if the first write fails, except for STORE_FULL, which is reported and retried in the background.
 */
export async function register<In, Out>(
  namespace: Namespace<In, Out>,
  key: Key,
  value: In,
  options: LeasedTaskOptions & CallOptions = {},
): Promise<Task> {
  const task = new Task(`registration of "${String(key)}"`, namespace, options, {
    ttlMs: true,
    timeoutMs: true,
  });
  [key, value] = [copyIfBytes(key), copyIfBytes(value)];
  const { ttlMs, timeoutMs } = options;
  const startedAt = performance.now();
  // Keep the lease through an outage. Its TTL pauses while the cluster is down, so the key survives, and revoking the
  // lease would unregister a process that is still alive.
  const grant = { signal: task.signal, ttlMs, outlastsOutages: true };
  let first: Lease | undefined;
  try {
    const lease = (first = await namespace.lease({ ...grant, timeoutMs }));
    const leftMs = timeoutMs && timeoutMs - (performance.now() - startedAt);
    // A full store admits a small leased key from its reserve for locks, but only if the transaction checks that key.
    await namespace
      .transaction()
      .check(key, null)
      .put(key, value, { lease })
      .otherwise((steps) => steps.put(key, value, { lease }))
      .commit({ signal: task.signal, timeoutMs: leftMs });
    task.signal.throwIfAborted();
  } catch (error) {
    void first?.revoke();
    first = undefined;
    namespace.closed.throwIfAborted();
    if (getErrorCode(error) !== "STORE_FULL") throw error;
    task.report(error);
  }
  return task.repeat(async () => {
    const lease = first ?? (await namespace.lease({ ...grant, timeoutMs: Infinity }));
    const signal = anyAborted(task.signal, lease.signal);
    first = undefined;
    try {
      for await (const event of namespace.watch(key, {
        initial: true,
        signal,
        timeoutMs: Infinity,
      })) {
        const isMissing =
          event.type === "reset" ? event.entries.length === 0 : event.type === "delete";
        if (isMissing) await namespace.putIfAbsent(key, value, { lease, signal });
      }
    } catch (error) {
      throw lease.signal.aborted ? lease.signal.reason : error;
    } finally {
      await tryCleanup(lease.revoke());
    }
  });
}

function copyIfBytes<Data>(data: Data): Data {
  return isUint8Array(data) ? (Buffer.from(data) as Data) : data;
}
