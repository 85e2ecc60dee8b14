import { isUint8Array } from "node:util/types";
import { anyAborted } from "../../lib/abortListeners.js";
import { performance } from "../../lib/timers.js";
import type { CallOptions, Key, Lease, Namespace } from "../index.js";
import { Task, type LeasedTaskOptions, tryCleanup } from "./task.js";

/**
 * Keeps `key` in the store for as long as this process runs, for others to find with a `liveMap`. It is written again after
 * an outage or a delete, but not if another client overwrites it. Resolves after the first write, to which `timeoutMs` applies.
 *
 * ```ts
 * await register(clerk.json("instance/"), hostname(), { port });
 * ```
 * @throws ClerkError if the first write fails.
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
  let first: Lease | undefined = await namespace.lease({ signal: task.signal, timeoutMs, ttlMs });
  try {
    const leftMs = timeoutMs && timeoutMs - (performance.now() - startedAt);
    await namespace.put(key, value, { signal: task.signal, timeoutMs: leftMs, lease: first });
    task.signal.throwIfAborted();
  } catch (error) {
    void first.revoke();
    throw error;
  }
  return task.repeat(async () => {
    const lease =
      first ?? (await namespace.lease({ signal: task.signal, timeoutMs: Infinity, ttlMs }));
    const signal = anyAborted(task.signal, lease.signal);
    first = undefined;
    try {
      for await (const event of namespace.watch(key, { initial: true, signal })) {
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
