/** `queue pause` and `queue resume`. */

import type { QueueCounts } from "../../clerk/recipes/index.js";
import { formatDuration } from "../../lib/duration.js";
import { printError } from "../commandLine.js";
import { parseQuantity, timeUnits } from "../quantity.js";
import { formatLines } from "../recipes/output.js";
import { describeMissingQueue, exists, type Target } from "./target.js";

/** Returns Infinity if `--for` was not given. */
export function parsePauseMs(text: string | undefined): number {
  return parseQuantity("--for", text, timeUnits, "15m") ?? Infinity;
}

export async function pause(target: Target, durationMs: number, force: boolean): Promise<void> {
  const { queue, name, json, terminal } = target;
  // Nothing is read after the write, because a failed read would exit as if the write had not been applied.
  const before = await queue.counts();
  if (!exists(before) && !force)
    throw new Error(`${describeMissingQueue(name)}. To pause it in advance, pass --force`);
  await queue.pause(durationMs === Infinity ? {} : { durationMs });

  const earlierMs = before.paused ? (before.resumesInMs ?? Infinity) : 0;
  const leftMs = Math.max(earlierMs, durationMs);
  const state = { paused: true, ...(leftMs < Infinity && { resumesInMs: leftMs }) } as const;
  await terminal.writeOut(json ? formatLines([state]) : `${describePause(state)}\n`);
  if (earlierMs < durationMs) return;
  const reason = earlierMs > durationMs ? ", and a pause never shortens an earlier one" : "";
  printError(terminal, `queue "${name}" was already paused${reason}`);
}

export async function resume({ queue, name, json, terminal }: Target): Promise<void> {
  const resumed = await queue.resume();
  if (!resumed && !exists(await queue.counts())) throw new Error(describeMissingQueue(name));
  if (json) await terminal.writeOut(formatLines([{ resumed }]));
  else if (resumed) await terminal.writeOut("resumed\n");
  if (!resumed) printError(terminal, `queue "${name}" was not paused`);
}

export function describePause({ resumesInMs }: Pick<QueueCounts, "resumesInMs">): string {
  return resumesInMs === undefined ? "paused" : `paused, resumes in ${formatDuration(resumesInMs)}`;
}
