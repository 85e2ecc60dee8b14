/** The queue that a subcommand names, and the explanations for a queue or job that does not exist. */

import type { Queue, QueueCounts } from "../../clerk/recipes/index.js";
import { printError, type Terminal } from "../commandLine.js";

export interface Target {
  readonly queue: Queue;
  readonly name: string;
  readonly json: boolean;
  readonly terminal: Terminal;
  /** Formats another subcommand for a job of this queue, to paste into a shell. */
  formatCommand(subcommand: string, id: string, flags: readonly string[]): string;
}

export function exists({ waiting, delayed, active, dead, workers, paused }: QueueCounts): boolean {
  return paused === true || waiting + delayed + active + dead + workers > 0;
}

export function describeMissingQueue(name: string): string {
  return `no queue "${name}" has jobs or workers: check the name and --namespace with "queue list"`;
}

/** For a command with an empty result. That is no failure, because a drained queue without workers does not exist either. */
export async function warnIfMissing({ queue, name, terminal }: Target): Promise<void> {
  if (!exists(await queue.counts())) printError(terminal, describeMissingQueue(name));
}

export async function describeMissingJob({ queue, name }: Target, id: string): Promise<string> {
  if (!exists(await queue.counts())) return describeMissingQueue(name);
  return `queue "${name}" has no job "${id}". A job is deleted when it succeeds`;
}
