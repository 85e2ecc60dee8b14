/**
 * The writes of a worker that has claimed a job. They don't require the lease, so that work which was finished during an
 * outage is still recorded. Instead, they are fenced by two conditions:
 *
 * - The job has no newer claim, so no other worker has it now.
 * - Its record is unchanged. Counting a failure, a timeout or a loss rewrites the record, an acknowledgment deletes it, and
 *   a later job with the same ID has a new one. At most one acknowledgment can therefore succeed.
 */
import { getErrorCode } from "../../lib/errors.js";
import type { KeyValue, Lease } from "../index.js";
import {
  erase,
  getKeys,
  parseRecord,
  place,
  vacate,
  type JobRecord,
  type QueueSteps,
  type QueueStore,
} from "./queueKeys.js";
import type { AnyTransaction } from "./task.js";

const noTimeout = { timeoutMs: Infinity };

type Entry = KeyValue<string>;

export class Claim {
  readonly message: Entry;
  record: JobRecord;
  /** Whether an earlier run was lost, and the stored record does not count it yet. */
  hasUncountedLoss: boolean;
  /** Whether the worker has stopped waiting for the run, at its timeout or at a stop. */
  isOverdue = false;
  readonly #store: QueueStore;
  readonly #keys: ReturnType<typeof getKeys>;
  readonly #revision: number;
  #recordRevision: number | null;

  /** Returns "taken" if another worker was faster, and "gone" if the position has no job any more. */
  static async acquire(
    store: QueueStore,
    position: string,
    lease: Lease,
  ): Promise<Claim | "taken" | "gone"> {
    const keys = getKeys(position);
    const result = await store
      .transaction()
      .compare(keys.due, "version", ">", 0)
      .check(keys.claim, null)
      .put(keys.claim, "", { lease })
      .read(keys.message)
      .read(keys.record)
      .read(keys.started)
      .otherwise((steps) => steps.read(keys.due))
      .commit({ ...noTimeout, signal: lease.signal });
    if (!result.ok) return result.reads[0] === undefined ? "gone" : "taken";
    const [message, record, started] = result.reads;
    const claim =
      message && new Claim(store, position, result.revision, [message, record, started]);
    if (claim?.record.position === position) return claim;
    // The keys were changed by hand, and this position belongs to no message.
    await vacate(store.transaction(), position).commit(noTimeout);
    return "gone";
  }

  private constructor(
    store: QueueStore,
    position: string,
    revision: number,
    [message, record, started]: [Entry, Entry | undefined, Entry | undefined],
  ) {
    this.message = message;
    this.record = parseRecord(record) ?? { position, attempts: 0, losses: 0 };
    this.hasUncountedLoss = started !== undefined;
    this.#store = store;
    this.#keys = getKeys(position);
    this.#revision = revision;
    this.#recordRevision = record?.revision ?? null;
  }

  get wasLost(): boolean {
    return this.hasUncountedLoss || this.record.losses > 0;
  }

  /** Adds the lost run to the counts in `record`, and saves the record unless the store is full. */
  async countLoss(): Promise<void> {
    const { position, attempts, losses } = this.record;
    const error = "the worker died, blocked its event loop or was disconnected during the run";
    this.record = { position, attempts: attempts + 1, losses: losses + 1, error };
    const steps = this.#fence().put(this.#keys.record, JSON.stringify(this.record));
    const result = await unlessFull(steps.delete(this.#keys.started).commit(noTimeout));
    if (result === "full" || !result.ok) return;
    this.#recordRevision = result.revision;
    this.hasUncountedLoss = false;
  }

  /**
   * Returns false if the claim has expired. If the store is too full for the `started` key, the job starts without it,
   * because finishing the job may free space.
   */
  async markStarted(): Promise<boolean> {
    const steps = this.#fence().check(this.#keys.claim, this.#revision).put(this.#keys.started, "");
    const result = await unlessFull(steps.commit(noTimeout));
    return result === "full" || result.ok;
  }

  /** Records that the worker is alive, so that the end of the claim does not count as a loss. */
  async unmarkStarted(): Promise<void> {
    if (!this.hasUncountedLoss) await this.#fence().delete(this.#keys.started).commit(noTimeout);
  }

  async acknowledge(): Promise<void> {
    await this.acknowledgeIn(this.#store.transaction()).commit(noTimeout);
  }

  acknowledgeIn(transaction: AnyTransaction): QueueSteps {
    // A full store lets a transaction reuse the space of the keys that it both checks and deletes.
    const steps = this.#fence(transaction).check(this.#keys.message, this.message.revision);
    return erase(vacate(steps, this.record.position), this.record.position);
  }

  /** Returns the job to its place in the queue, without counting an attempt. */
  async release(): Promise<void> {
    const steps = this.#fence().delete(this.#keys.claim);
    if (!this.hasUncountedLoss) steps.delete(this.#keys.started);
    await steps.commit(noTimeout);
  }

  /** Returns false if the job has passed to another worker. @throws ClerkError STORE_FULL */
  async move(index: "due" | "dead", record: JobRecord): Promise<boolean> {
    const steps = place(vacate(this.#fence(), this.record.position), index, record);
    return (await steps.commit(noTimeout)).ok;
  }

  #fence(transaction: AnyTransaction = this.#store.transaction()): QueueSteps {
    return transaction
      .in(this.#store)
      .compare(this.#keys.claim, "revision", "<", this.#revision + 1)
      .check(this.#keys.record, this.#recordRevision);
  }
}

export function isFull(error: unknown): boolean {
  return getErrorCode(error) === "STORE_FULL";
}

export function unlessFull<Result>(write: Promise<Result>): Promise<Result | "full"> {
  return write.catch((error: unknown) => (isFull(error) ? "full" : Promise.reject(error)));
}
