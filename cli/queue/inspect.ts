/** `queue list`, `jobs`, `show` and `dead`. */

import type { Namespace } from "../../clerk/index.js";
import { listQueues, Queue, type JobState, type JobStatus } from "../../clerk/recipes/index.js";
import { getErrorLine } from "../../lib/errorLine.js";
import { escapeControls, printableJson } from "../../lib/escape.js";
import { printError, type Terminal } from "../commandLine.js";
import { escapeCells, formatLines, formatRows, formatTime, type Row } from "../recipes/output.js";
import { getColumnWidth } from "../table.js";
import { describePause } from "./pause.js";
import {
  describeMissingJob,
  describeMissingQueue,
  exists,
  warnIfMissing,
  type Target,
} from "./target.js";

export const jobStates: readonly JobState[] = ["active", "waiting", "delayed", "dead"];

const jobHeading = [
  "ID",
  "STATE",
  "PRIORITY",
  "ATTEMPTS",
  "DUE",
  "STARTED",
  "HOST",
  "PID",
  "MESSAGE",
];
const failureHeading = ["ID", "STATE", "ATTEMPTS", "MESSAGE", "ERROR"];
const maxMessageLength = 60;
const rowsPerPage = 256;

export async function formatQueues(namespace: Namespace, json: boolean): Promise<string> {
  const queues = [];
  for (const name of await listQueues(namespace))
    queues.push({ name, ...(await new Queue(namespace, name).counts()) });
  if (json) return formatLines(queues);
  const columns = ["name", "waiting", "delayed", "active", "dead", "workers"] as const;
  return formatRows(
    columns.map((column) => column.toUpperCase()),
    queues.map((queue) => columns.map((column) => queue[column])),
    queues.map((queue) => (queue.paused ? describePause(queue) : null)),
  );
}

/** @param limit applies to each state, so that a backlog does not hide the jobs in the other states. */
export async function printJobs(
  target: Target,
  states: readonly JobState[],
  limit: number,
  onlyFailing: boolean,
): Promise<void> {
  const { queue, name, json, terminal } = target;
  const counts = await queue.counts();
  const notes: string[] = [];
  if (!exists(counts)) notes.push(describeMissingQueue(name));
  if (counts.paused) notes.push(`queue "${name}" is ${describePause(counts)}`);

  const [heading, format] = onlyFailing ? [failureHeading, toFailureRow] : [jobHeading, toRow];
  const table = json ? undefined : new StreamingTable(terminal, heading);
  for (const state of states) {
    let shown = 0;
    for await (const info of queue.jobs(state)) {
      if (onlyFailing && info.error === undefined) continue;
      if (shown++ === limit) {
        const total = onlyFailing ? "the failing" : Math.max(counts[state], shown);
        notes.push(`showing ${limit} of ${total} ${state} jobs; for more, pass --limit or --all`);
        break;
      }
      const job = { ...info, state };
      await (table ? table.add(format(job)) : terminal.writeOut(formatLines([job])));
    }
  }
  await table?.flush();
  for (const note of notes) printError(terminal, note);
}

function toRow(job: JobStatus): Row {
  const { id, state, priority = "normal", attempts, dueMs, startedMs, worker, message } = job;
  const run = [formatTime(startedMs), worker?.host ?? "-", worker?.pid ?? "-"];
  return [id, state, priority, attempts, formatTime(dueMs), ...run, abbreviate(message)];
}

function toFailureRow({ id, state, attempts, message, error }: JobStatus): Row {
  return [id, state, attempts, abbreviate(message), getErrorLine(error!)];
}

function abbreviate(message: unknown): string {
  return JSON.stringify(message ?? null).slice(0, maxMessageLength);
}

/** Prints a table page by page. A later page may widen a column. */
class StreamingTable {
  readonly #terminal: Terminal;
  #widths: number[];
  #rows: (readonly string[])[];

  constructor(terminal: Terminal, heading: readonly string[]) {
    this.#terminal = terminal;
    this.#widths = heading.map(() => 0);
    this.#rows = [heading];
  }

  async add(row: Row): Promise<void> {
    this.#rows.push(escapeCells(row));
    if (this.#rows.length >= rowsPerPage) await this.flush();
  }

  flush(): Promise<void> {
    const rows = this.#rows.splice(0);
    this.#widths = this.#widths.map((width, column) => getColumnWidth(rows, column, width));
    const lines = rows.map((cells) =>
      cells.map((cell, at) => cell.padEnd(this.#widths[at]!)).join("  "),
    );
    return this.#terminal.writeOut(lines.map((line) => `${line.trimEnd()}\n`).join(""));
  }
}

export async function printJob(target: Target, id: string): Promise<void> {
  const job = await target.queue.get(id);
  if (job === undefined) throw new Error(await describeMissingJob(target, id));
  await target.terminal.writeOut(target.json ? formatLines([job]) : formatJob(target, job));
}

function formatJob(target: Target, job: JobStatus): string {
  const {
    id,
    state,
    priority = "normal",
    attempts,
    dueMs,
    startedMs,
    worker,
    message,
    error,
  } = job;
  const fields: Record<string, string | number | undefined> = {
    id: escapeControls(id),
    state,
    priority,
    attempts,
    due: dueMs === undefined ? undefined : formatTime(dueMs),
    ...(state === "active" && {
      started: formatTime(startedMs),
      host: escapeControls(worker?.host ?? "-"),
      pid: worker?.pid ?? "-",
    }),
    message: printableJson(message ?? null),
    error: error && (state === "active" ? "(earlier run) " : "") + escapeControls(error, "\n"),
    ...(state === "active" && {
      note: `The run fails at its worker's timeoutMs. To abort and delete the job now:
${target.formatCommand("cancel", id, ["--force"])}`,
    }),
  };
  // The later lines of an error are indented, so that they can't pass for fields.
  const indent = " ".repeat("priority: ".length);
  return Object.entries(fields)
    .filter(([, value]) => value !== undefined)
    .map(([label, value]) => `${label}:`.padEnd(indent.length) + String(value))
    .map((field) => `${field.replaceAll("\n", `\n${indent}`)}\n`)
    .join("");
}

export async function printDeadLetters(target: Target): Promise<void> {
  const letters = [];
  for await (const letter of target.queue.deadLetters()) letters.push(letter);
  if (letters.length === 0) await warnIfMissing(target);
  if (target.json) return target.terminal.writeOut(formatLines(letters));
  const rows = letters.map(({ id, attempts, message, error }) => [
    id,
    attempts,
    abbreviate(message),
    getErrorLine(error ?? ""),
  ]);
  await target.terminal.writeOut(formatRows(["ID", "ATTEMPTS", "MESSAGE", "ERROR"], rows));
}
