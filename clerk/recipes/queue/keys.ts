/**
 * The keys of a queue, under the reserved prefix `queues/NAME/`:
 *
 *     messages/ID       the message as JSON, which is written once
 *     records/ID        a `JobRecord`: the job's position and its failures
 *     due/POSITION      empty; orders the waiting, delayed and active jobs by the time at which they are due
 *     dead/POSITION     empty; orders the dead letters by the time of their last failure
 *     claims/POSITION   empty, and leased; a worker has the job, which makes it active
 *     started/POSITION  the claim's lease ID, written with the claim. If this mark outlives it, the run was lost
 *     workers/LEASE     empty, and leased; only serves to count the workers
 *
 * A position is `LANE-TIME-UNIQUE/ID`, and is never used twice. Every job has a message, a record, and one key in either
 * `due/` or `dead/`:
 *
 *     enqueue ─► due ─► due + claim + started ─► deleted on success
 *                 ▲                       │
 *                 ├── attempts are left ──┤
 *                 └── retry ─── dead ◄────┘
 *
 * Workers can drain a queue even if the store is full. A claim fits in the space that the store reserves for locks, and
 * acknowledging or returning a job only deletes keys.
 */

import { randomBytes } from "node:crypto";
import type { Namespace, Transaction } from "../../index.js";

export const queuesPrefix = "queues/";
export const prefixes = {
  messages: "messages/",
  records: "records/",
  due: "due/",
  dead: "dead/",
  claims: "claims/",
  started: "started/",
  workers: "workers/",
} as const;

/**
 * A lane is the first part of a position. Jobs without a delay go in the `immediate` lane, where they are always due.
 * Otherwise, a producer whose clock is ahead of the worker's would delay them.
 */
export const lanes = { immediate: "now-", scheduled: "at-" } as const;

/** A job, as `Queue.jobs` and `Queue.get` return it. */
export interface JobInfo {
  /** The job's ID. */
  readonly id: string;
  /** The message as parsed JSON. It is not validated, so that jobs which the schema rejects can be listed too. */
  readonly message: unknown;
  /** How many runs have failed, timed out, or been lost because their worker died or hung. */
  readonly attempts: number;
  /** When the job became or becomes due, in milliseconds since the Unix epoch. A dead letter has none. */
  readonly dueMs?: number;
  /** The last failure, with its stack and causes. */
  readonly error?: string;
}

export interface JobRecord {
  readonly position: string;
  /** The runs that have failed, timed out or been lost. */
  readonly attempts: number;
  /** The runs whose worker has vanished. */
  readonly losses: number;
  /** The last failure, with its stack. */
  readonly error?: string;
}

/** The keys of one queue. The values are read as text, so that a corrupt one can't fail a transaction. */
export type QueueStore = Namespace<string>;
export type QueueSteps = Transaction<string, string, readonly unknown[], readonly unknown[]>;

/** A claim's key contains the ID, and must be small enough for the space that a full store reserves for locks. */
export const maxIdBytes = 512;
const timeDigits = 15;
const positionPattern = new RegExp(`^(now|at)-\\d{${timeDigits}}-\\w{24}/.{1,${maxIdBytes}}$`, "s");
const processId = randomBytes(8).toString("hex");
let idCount = 0;

/** Returns a unique ID. The IDs of one process sort in the order of their creation. */
export function createId(): string {
  return `${(idCount++).toString(36).padStart(8, "0")}${processId}`;
}

export function createPosition(id: string, nowMs: number, delayMs = 0): string {
  const lane = delayMs === 0 ? lanes.immediate : lanes.scheduled;
  return `${lane}${formatTime(nowMs + delayMs)}-${createId()}/${id}`;
}

/** Returns the position in a key, or undefined if the queue has not written that key. */
export function parsePosition(key: string): string | undefined {
  const position = key.slice(key.indexOf("/") + 1);
  return positionPattern.test(position) ? position : undefined;
}

export function getId(position: string): string {
  return position.slice(position.indexOf("/") + 1);
}

export function getTime(position: string): number {
  return Number(position.split("-", 2)[1]);
}

export function isDelayed(position: string, nowMs: number): boolean {
  return position.startsWith(lanes.scheduled) && getTime(position) > nowMs;
}

/** Returns all keys that the job at a position can have. */
export function getKeys(position: string) {
  return {
    due: prefixes.due + position,
    dead: prefixes.dead + position,
    claim: prefixes.claims + position,
    started: prefixes.started + position,
    message: prefixes.messages + getId(position),
    record: prefixes.records + getId(position),
  };
}

/** Returns the key ranges under `prefix` of the jobs that are due (one range per lane), and of the delayed jobs. */
export function getRanges(prefix: string, nowMs: number) {
  const scheduled = prefix + lanes.scheduled;
  const notDue = scheduled + formatTime(nowMs + 1);
  return {
    due: [{ prefix: prefix + lanes.immediate }, { from: scheduled, to: notDue }],
    // ":" is the character after "9".
    delayed: { from: notDue, to: `${scheduled}:` },
  };
}

function formatTime(ms: number): string {
  return String(Math.min(Math.floor(ms), 10 ** timeDigits - 1)).padStart(timeDigits, "0");
}

/** Returns undefined if the record is missing or corrupt. */
export function parseRecord(text = ""): JobRecord | undefined {
  const record = parseJson(text) as JobRecord | undefined;
  const hasCounts = Number.isInteger(record?.attempts) && Number.isInteger(record?.losses);
  const hasPosition = typeof record?.position === "string" && positionPattern.test(record.position);
  return hasCounts && hasPosition ? record : undefined;
}

export function describeJob({ position, attempts, error }: JobRecord, message: string): JobInfo {
  const job = { id: getId(position), message: parseJson(message), attempts };
  return typeof error === "string" ? { ...job, error } : job;
}

function parseJson(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

/** Adds the writes that put a job at the position in its record. */
export function place(steps: QueueSteps, index: "due" | "dead", record: JobRecord): QueueSteps {
  const keys = getKeys(record.position);
  return steps.put(keys.record, JSON.stringify(record)).put(keys[index], "");
}

/** Adds the deletion of a position. `due` goes first, so that no watcher sees the job as unclaimed. */
export function vacate(steps: QueueSteps, position: string): QueueSteps {
  const { due, started, claim } = getKeys(position);
  return steps.delete(due).delete(started).delete(claim);
}

/** Adds the deletion of a job's message and record. */
export function erase(steps: QueueSteps, position: string): QueueSteps {
  const { message, record } = getKeys(position);
  return steps.delete(message).delete(record);
}
