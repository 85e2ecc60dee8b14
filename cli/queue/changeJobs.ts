/** `queue cancel`, `promote`, `retry` and `discard`. */

import type { ClerkError } from "../../clerk/index.js";
import type { JobState } from "../../clerk/recipes/index.js";
import { escapeControls } from "../../lib/escape.js";
import { formatLines } from "../recipes/output.js";
import { describeMissingJob, warnIfMissing, type Target } from "./target.js";

export type Change = "cancel" | "promote" | "retry" | "discard";

/** The states of a job to which each change applies. */
const changes: Record<Change, { readonly done: string; readonly states: readonly JobState[] }> = {
  cancel: { done: "canceled", states: ["waiting", "delayed"] },
  promote: { done: "promoted", states: ["delayed"] },
  retry: { done: "retried", states: ["dead"] },
  discard: { done: "discarded", states: ["dead"] },
};

/** What can be done with a job in each state, except an active one. */
const alternatives: Record<Exclude<JobState, "active">, string> = {
  waiting: 'It is due, and "queue cancel" deletes it',
  delayed: '"queue promote" makes it due, and "queue cancel" deletes it',
  dead: '"queue retry" enqueues it again, and "queue discard" deletes it',
};

/** How many dead letters are changed at once. The Clerk combines their writes, so that they share a sync. */
const batchSize = 256;

export async function changeJob(
  target: Target,
  change: Change,
  id: string,
  force = false,
): Promise<void> {
  const { queue } = target;
  const isDone = await (change === "cancel" ? queue.cancel(id, { force }) : queue[change](id));
  if (isDone) return printCount(target, change, 1);
  const job = await queue.get(id);
  if (job === undefined) throw new Error(await describeMissingJob(target, id));
  const states = [...changes[change].states, ...(force ? ["active"] : [])];
  const reason = states.includes(job.state)
    ? "it has changed meanwhile. Run the command again"
    : `it is ${job.state}, not ${states.join(" or ")}. ${describeAlternative(target, id, job.state)}`;
  throw new Error(`failed to ${change} job "${id}": ${reason}`);
}

function describeAlternative(target: Target, id: string, state: JobState): string {
  if (state !== "active") return alternatives[state];
  const command = target.formatCommand("cancel", id, ["--force"]);
  return `"queue show" names the process that runs it. To abort and delete it, run: ${command}`;
}

export async function changeDeadLetters(target: Target, change: Change): Promise<void> {
  const { queue, terminal } = target;
  // List all of them first, so that a job that fails again is not retried twice.
  const ids = await queue.listDeadIds();
  if (ids.length === 0) await warnIfMissing(target);
  const { count, failures } = await changeAll(ids, (id) => queue[change](id));
  await printCount(target, change, count);
  if (failures.length === 0) return;
  // An unknown outcome decides the exit code.
  const failure = failures.find(({ error }) => error.mayHaveHappened) ?? failures[0]!;
  const others = failures.length > 1 ? ` and ${failures.length - 1} more` : "";
  terminal.writeErr(
    `failed to ${change} ${escapeControls(failure.id)}${others}; run the command again for the remaining dead letters\n`,
  );
  throw failure.error;
}

function printCount({ json, terminal }: Target, change: Change, count: number): Promise<void> {
  return terminal.writeOut(json ? formatLines([{ count }]) : `${changes[change].done}: ${count}\n`);
}

interface Failure {
  readonly id: string;
  readonly error: ClerkError;
}

/** Counts the changes that succeed. Stops early only in an outage, in which every batch would wait for its timeout. */
async function changeAll(
  ids: readonly string[],
  change: (id: string) => Promise<boolean>,
): Promise<{ count: number; failures: Failure[] }> {
  const failures: Failure[] = [];
  let count = 0;
  for (let at = 0; at < ids.length; at += batchSize) {
    const batch = ids.slice(at, at + batchSize);
    let timeouts = 0;
    const tryChange = async (id: string): Promise<void> => {
      try {
        if (await change(id)) count++;
      } catch (error) {
        failures.push({ id, error: error as ClerkError });
        if (["TIMEOUT", "UNREACHABLE"].includes((error as ClerkError).code)) timeouts++;
      }
    };
    await Promise.all(batch.map(tryChange));
    if (timeouts === batch.length) break;
  }
  return { count, failures };
}
