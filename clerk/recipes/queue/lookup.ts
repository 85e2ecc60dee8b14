/** Finds a job by its ID, to cancel or replace it. */

import { isPromise } from "node:util/types";
import { formatValue } from "../../../lib/errors.js";
import { ClerkError, invalidArgument } from "../../clerkError.js";
import type { CallOptions, TransactionAttempt } from "../../index.js";
import {
  erase,
  getKeys,
  parseRecord,
  prefixes,
  vacate,
  type JobRecord,
  type QueueSteps,
  type QueueStore,
} from "./keys.js";

export type QueueAttempt = TransactionAttempt<string, string>;

/** "due" stands for both waiting and delayed. The job keeps its position while its record has `revision`. */
type FoundJob =
  | { readonly state: "missing" | "corrupt" }
  | { readonly state: Placement; readonly record: JobRecord; readonly revision: number };
type Placement = "due" | "active" | "dead";

/** Starts over if the job moves between the two requests, for example because an attempt has failed. */
export async function findJob(
  store: QueueStore,
  id: string,
  options: CallOptions | undefined,
): Promise<FoundJob> {
  for (;;) {
    const entry = await store.getEntry(prefixes.records + id, options);
    if (entry === undefined) return { state: "missing" };
    const record = parseRecord(entry.value);
    if (record === undefined) return { state: "corrupt" };
    const { claim, due, dead } = getKeys(record.position);
    const keys = [prefixes.records + id, claim, due, dead];
    const [latest, ...values] = await store.getMany(keys, options);
    if (latest !== entry.value) continue;
    const state = toState(values);
    return state === "corrupt" ? { state } : { state, record, revision: entry.revision };
  }
}

function toState([claim, due, dead]: readonly (string | undefined)[]): Placement | "corrupt" {
  if (claim !== undefined) return "active";
  if (due !== undefined) return "due";
  return dead === undefined ? "corrupt" : "dead";
}

/** Adds the deletion of a waiting or delayed job, and the conditions that it still is one. */
export function cancelInTransaction(
  store: QueueStore,
  steps: QueueSteps,
  id: string,
  options: CallOptions | undefined,
): Promise<boolean> {
  const key = prefixes.messages + id;
  if (steps.writes(key) && steps.getLookup(key) === undefined)
    throw invalidArgument(
      `this transaction has already enqueued the job ${formatValue(id)}, which cancelIn can't see: use transact`,
    );
  return lookUp(steps, id, async () => {
    const job = await findJob(store, id, options);
    if (job.state !== "due") return job.state === "missing" ? "unchecked" : job.state;
    const { position } = job.record;
    const keys = getKeys(position);
    steps.check(keys.record, job.revision).check(keys.claim, null);
    erase(vacate(steps, position), position);
    return "canceled";
  });
}

/** Like `cancelInTransaction`, but the attempt's reads are the conditions, so a change makes it run again. */
export function cancelInAttempt(attempt: QueueAttempt, id: string): Promise<boolean> {
  const steps = attempt.unwrap();
  return lookUp(steps, id, async () => {
    const text = await attempt.get(prefixes.records + id);
    // If the call was not awaited, `transact` reports that. A second error would be an unhandled rejection.
    if (text === undefined || attempt.hasEnded) return "missing";
    const record = parseRecord(text);
    if (record === undefined) return "corrupt";
    // Each key that is read takes one of the commit's checks, so `dead` is read only if it matters.
    const keys = getKeys(record.position);
    const [claim, due] = await attempt.getMany([keys.claim, keys.due]);
    const dead = due === undefined && !attempt.hasEnded ? await attempt.get(keys.dead) : undefined;
    const state = toState([claim, due, dead]);
    if (state !== "due") return state;
    erase(vacate(steps, record.position), record.position);
    return "canceled";
  });
}

/** "unchecked" means that no job was found, and that nothing fails the transaction if there is one at its commit. */
type LookupResult = Exclude<FoundJob["state"], "due"> | "canceled" | "unchecked";

async function lookUp(
  steps: QueueSteps,
  id: string,
  cancel: () => Promise<LookupResult>,
): Promise<boolean> {
  const key = prefixes.messages + id;
  let lookup = steps.getLookup(key);
  if (!isPromise(lookup)) {
    lookup = cancel().then(
      (result) => (steps.setLookup(key, result), result),
      (error: unknown) => (steps.setLookup(key, "unchecked"), Promise.reject(error)),
    );
    steps.setLookup(key, lookup);
  }
  return (await lookup) === "canceled";
}

/**
 * Called before a job with `id` is enqueued. After a `cancelIn` of that ID, a successful commit must add the job.
 * @throws ClerkError JOB_EXISTS or INVALID_ARGUMENT, before it adds any step.
 */
export function prepareReplacement(steps: QueueSteps, id: string): void {
  const key = prefixes.messages + id;
  const lookup = steps.getLookup(key);
  if (lookup === undefined) return;
  const job = `the job ${formatValue(id)}`;
  if (isPromise(lookup)) throw invalidArgument(`await cancelIn of ${job} before enqueueIn`);
  if (lookup === "acknowledged") throw enqueuesItself(id);
  if (lookup === "active")
    throw new ClerkError(
      "JOB_EXISTS",
      `${job} is running: use another ID, try again later, or delete it first with cancel(id, { force: true })`,
    );
  if (lookup === "dead")
    throw new ClerkError(
      "JOB_EXISTS",
      `${job} is a dead letter: discard it first, or use another ID`,
    );
  if (lookup === "corrupt")
    throw new ClerkError("JOB_EXISTS", `the keys of ${job} are corrupt: use another ID`);
  if (lookup === "unchecked") steps.check(key, null);
  steps.setLookup(key, undefined);
}

/** Called before a handler's transaction deletes its job. @throws ClerkError INVALID_ARGUMENT */
export function prepareAcknowledgment(steps: QueueSteps, id: string): void {
  const key = prefixes.messages + id;
  if (steps.writes(key) && steps.getLookup(key) !== "acknowledged") throw enqueuesItself(id);
  steps.setLookup(key, "acknowledged");
}

function enqueuesItself(id: string): ClerkError {
  return invalidArgument(
    `job.commit deletes the job ${formatValue(id)}, so its transaction can't enqueue that ID: to run the job again later, throw new PostponeError(delayMs). Give a follow-up job another ID`,
  );
}
