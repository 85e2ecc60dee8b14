import { isUint8Array } from "node:util/types";
import { anyAborted } from "../../lib/abortListeners.js";
import { equalBytes, noBytes } from "../../lib/bytes.js";
import { getErrorCode } from "../../lib/errors.js";
import { performance } from "../../lib/timers.js";
import {
  bytes,
  type CallOptions,
  type Key,
  type KeyValue,
  type Lease,
  type Namespace,
} from "../index.js";
import { Task, type LeasedTaskOptions, tryCleanup } from "./task.js";

/**
 * Keeps `key` in the store for as long as this process runs, so that other processes can find it with a `liveMap`. If
 * the key expires or is deleted, it is written again with `value`. After a `put` or `touch`, the key keeps its new value,
 * and is attached to the registration's lease again, unless it was last seen with another lease, such as that of a later
 * registration. Resolves after the first write. `timeoutMs` applies only to that write.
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
  // Another client's value is written back byte for byte, whatever the codec would make of it.
  const raw = namespace.withCodec(bytes);
  /** The lease of this registration's latest write. It may still hold the key after it has been replaced. */
  let written = first;
  /** Whether the key was last seen with another's lease. A `put` then detaches it, but it still belongs to that holder. */
  let isSuperseded = false;

  /** Leaves a key with another lease alone, or two instances that register it would take it from each other forever. */
  async function repair(
    entry: KeyValue<Buffer> | undefined,
    lease: Lease,
    signal: AbortSignal,
  ): Promise<void> {
    if (entry?.lease !== undefined) {
      isSuperseded = written === undefined || !equalBytes(entry.lease, written.id);
      return;
    }
    if (entry === undefined) isSuperseded = false;
    if (isSuperseded) return;
    written = lease;
    if (entry === undefined) await namespace.putIfAbsent(key, value, { lease, signal });
    else
      await raw
        .transaction()
        .check(key, entry.revision)
        .put(key, entry.value, { lease })
        .commit({ signal });
  }

  return task.repeat(async () => {
    const lease = first ?? (await namespace.lease({ ...grant, timeoutMs: Infinity }));
    const signal = anyAborted(task.signal, lease.signal);
    first = undefined;
    try {
      for await (const event of raw.watch(key, {
        initial: true,
        signal,
        timeoutMs: Infinity,
      })) {
        if (event.type === "reset") await repair(event.entries[0], lease, signal);
        else await repair(event.type === "put" ? event : undefined, lease, signal);
      }
    } catch (error) {
      throw lease.signal.aborted ? lease.signal.reason : error;
    } finally {
      const deletion =
        task.signal.aborted && !isSuperseded ? deleteIfUnleased(raw, key) : undefined;
      await tryCleanup(Promise.allSettled([deletion, lease.revoke()]));
    }
  });
}

/** Covers a write just before the stop, after which the key has not been attached again. */
function deleteIfUnleased(namespace: Namespace<Uint8Array, Buffer>, key: Key): Promise<unknown> {
  return namespace.transaction().compare(key, "lease", "=", noBytes).delete(key).commit();
}

function copyIfBytes<Data>(data: Data): Data {
  return isUint8Array(data) ? (Buffer.from(data) as Data) : data;
}
