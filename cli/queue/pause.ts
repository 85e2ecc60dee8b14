/** `queue pause` and `queue resume`. */

import type { QueueCounts } from "../../clerk/recipes/index.js";
import { formatDuration } from "../../lib/duration.js";
import { printError, UsageError } from "../commandLine.js";
import { formatLines } from "../recipes/output.js";
import { describeMissingQueue, exists, type Target } from "./target.js";

const timeUnits: Readonly<Record<string, number>> = {
  ms: 1,
  s: 1_000,
  m: 60_000,
  h: 3_600_000,
  d: 86_400_000,
};

/** Returns Infinity if `--for` was not given. */
export function parsePauseMs(text: string | undefined): number {
  if (text === undefined) return Infinity;
  const [, digits, unit = ""] = /^(\d+)([a-z]+)$/.exec(text) ?? [];
  const ms = Number(digits) * (timeUnits[unit] ?? Number.NaN);
  if (ms > 0 && Number.isSafeInteger(ms)) return ms;
  throw new UsageError("--for must be a positive integer and a unit, such as 15m");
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
