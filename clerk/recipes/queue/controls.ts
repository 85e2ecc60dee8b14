/** The calls that race with the workers and with each other: `cancel`, `promote` and `pause`. */

import { toHex } from "../../../lib/bytes.js";
import type { CallOptions, Clock, KeyValue } from "../../index.js";
import { tryCleanup } from "../task.js";
import {
  erase,
  getKeys,
  isDelayed,
  parseRecord,
  pauseKey,
  place,
  prefixes,
  renewPosition,
  vacate,
  type JobRecord,
  type QueueSteps,
  type QueueStore,
} from "./keys.js";

export function cancelJob(store: QueueStore, id: string, options: CallOptions): Promise<boolean> {
  return removeJob(store, id, options, (steps, { position }) =>
    erase(steps.check(getKeys(position).claim, null), position),
  );
}

/**
 * Deleting the record fences every write of the job's worker. The notice only tells it to abort the run, and is also
 * written for a job without a claim, whose run may have outlived its lease.
 */
export async function cancelJobByForce(
  store: QueueStore,
  id: string,
  options: CallOptions,
): Promise<boolean> {
  // A checked key with a lease counts as a lock key. Unlike a key with a TTL, it is accepted even if memory is low.
  const lease = await store.lease(options);
  const notice = prefixes.canceled + toHex(lease.id);
  try {
    return await removeJob(store, id, options, (steps, { position }) =>
      erase(steps.check(notice, null).put(notice, position, { lease }), position),
    );
  } finally {
    await tryCleanup(lease.revoke());
  }
}

export function promoteJob(
  store: QueueStore,
  id: string,
  clock: Clock,
  options: CallOptions,
): Promise<boolean> {
  return removeJob(store, id, options, (steps, record) => {
    const nowMs = clock.now();
    if (!isDelayed(record.position, nowMs)) return undefined;
    steps.check(getKeys(record.position).claim, null);
    return place(steps, "due", { ...record, position: renewPosition(record.position, nowMs) });
  });
}

/**
 * Takes a job that is not dead out of its position, and starts over if it has moved since it was read.
 * @param build adds further conditions and writes, or returns undefined if the job is not eligible.
 */
async function removeJob(
  store: QueueStore,
  id: string,
  options: CallOptions,
  build: (steps: QueueSteps, record: JobRecord) => QueueSteps | undefined,
): Promise<boolean> {
  const key = prefixes.records + id;
  let entry: KeyValue<string> | undefined = await store.getEntry(key, options);
  while (entry !== undefined) {
    const record = parseRecord(entry.value);
    if (record === undefined) return false;
    const fenced = store.transaction().check(key, entry.revision);
    fenced.compare(getKeys(record.position).due, "version", ">", 0);
    const steps = build(vacate(fenced, record.position), record);
    if (steps === undefined) return false;
    const result = await steps.otherwise((others) => others.read(key)).commit(options);
    if (result.ok) return true;
    const [latest] = result.reads;
    // The job has not moved, so it is dead or claimed.
    if (latest?.revision === entry.revision) return false;
    entry = latest;
  }
  return false;
}

/** @param ttlMs undefined for a pause without an end. */
export async function pauseQueue(
  store: QueueStore,
  ttlMs: number | undefined,
  options: CallOptions,
): Promise<void> {
  if (ttlMs === undefined) return void (await store.put(pauseKey, "", options));
  const seen = await store.getEntry(pauseKey, options);
  if (seen !== undefined && (seen.ttlMs ?? Infinity) >= ttlMs) return;
  // A pause that was written since the read has started during this call. If it is at least as long, it covers this one.
  // If it is shorter, it also ends before this one does.
  const rank = rankPause(ttlMs);
  await store
    .transaction()
    .compare(pauseKey, "revision", ">", seen?.revision ?? 0)
    .compare(pauseKey, "value", "<=", rank)
    .otherwise((steps) => steps.put(pauseKey, rank, { ttlMs }))
    .commit(options);
}

/** A condition can't test a TTL, so the value stands for it. A longer pause sorts first, and "" before all of them. */
function rankPause(ttlMs: number): string {
  return `r${String(Number.MAX_SAFE_INTEGER - ttlMs).padStart(16, "0")}`;
}
