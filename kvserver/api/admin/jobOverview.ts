/**
 * Summarizes the queues and cron jobs of all namespaces, for the admin UI and for `doctor`. Any client may have written
 * their keys, so every value is validated, shortened and escaped.
 */

import { getQueueName } from "../../../clerk/locks/waitQueue.js";
import { cronPrefix, type CronRecord } from "../../../clerk/recipes/cronKeys.js";
import {
  getKeys,
  getDelayedRanges,
  getDueRanges,
  getLanes,
  getTime,
  pauseKey,
  prefixes,
  priorities,
  queuesPrefix,
} from "../../../clerk/recipes/queue/keys.js";
import {
  countersPerLimit,
  countersPrefix,
  getShare,
  parseCounterKey,
} from "../../../clerk/recipes/queue/limitKeys.js";
import { KiB, toLatin1 } from "../../../lib/bytes.js";
import { escapeControls } from "../../../lib/escape.js";
import { yieldToEventLoop } from "../../../lib/timers.js";
import {
  isBeforeEnd,
  keyAfter,
  prefixRange,
  reservedRange,
  type KvEntry,
  type Range,
  type RangeRead,
  type Result,
} from "../../../proto/keyValue.js";
import { createRead } from "../../../proto/keyValueParts.js";
import { KeyRanges } from "../../state/users/keyRanges.js";
import { ActiveJobReader } from "./activeJobs.js";
import { FailingJobReader, noFailures } from "./failingJobs.js";
import {
  decodeValue,
  getPosition,
  join,
  maxErrorLength,
  parseUntrusted,
  toErrorText,
  toJobView,
  toNumber,
  toText,
} from "./jobValues.js";
import { formatKey } from "./keyText.js";
import type {
  DeadLetterView,
  JobName,
  JobOverview,
  LimitWindowView,
  QueueView,
  ScheduleView,
} from "./storeApiTypes.js";
import { TickFinder } from "./tickFinder.js";

type ReadResult = Pick<Result, "entries" | "count" | "more">;

/** Executes reads at one revision. */
export type ReadRanges = (reads: RangeRead[]) => Promise<readonly ReadResult[]>;

/** A queue or a cron job. */
interface Found {
  readonly namespace: Buffer;
  readonly name: Buffer;
  /** The prefix of a queue's keys, or the key of a cron job. */
  readonly key: Buffer;
}

/** The maximum number of queues, of schedules, and of dead letters in all queues. */
const maxItems = 200;
const maxDeadLettersPerQueue = 5;
const maxLimitsPerQueue = 3;
const maxCountersPerQueue = maxLimitsPerQueue * countersPerLimit;
const maxKeysPerRead = 200;
const maxNameBytes = KiB;
const messageBytesShown = 500;
/** No further queue or schedule is read after this much work. One unit is the cost of counting one key. */
const maxWork = 2_000_000;
const workPer = { request: 1_000, entry: 32, byte: 1 / 4 };

// A namespace is an arbitrary prefix, so it can only be recognized by what follows it.
const queuePattern = new RegExp(`${queuesPrefix}([^/]+)/(?=${Object.values(prefixes).join("|")})`);
const schedulePattern = new RegExp(`${cronPrefix}([^/]+)$`);

/**
 * @param readable the keys that the user may read. The result does not depend on any other key.
 * @param maxDetailBytes no further message of a dead letter is read after this many bytes. The same limit applies
 * separately to the keys of active jobs.
 */
export async function readJobOverview(
  readRanges: ReadRanges,
  nowMs: number,
  readable = new KeyRanges([reservedRange]),
  maxDetailBytes = 0,
): Promise<JobOverview> {
  const scan = new JobScan(readRanges, nowMs, readable, maxDetailBytes);
  for (const range of readable.intersect(reservedRange)) await scan.addRange(range);
  return scan.overview;
}

class JobScan {
  readonly overview: JobOverview;
  readonly #readRanges: ReadRanges;
  readonly #readable: KeyRanges;
  readonly #activeJobs: ActiveJobReader;
  readonly #failingJobs: FailingJobReader;
  readonly #ticks = new TickFinder();
  #work = 0;
  #deadLetterCount = 0;
  #messageBytesLeft: number;

  constructor(readRanges: ReadRanges, nowMs: number, readable: KeyRanges, maxDetailBytes: number) {
    this.#messageBytesLeft = maxDetailBytes;
    this.#activeJobs = new ActiveJobReader(
      async (read) => (await this.#readDetails([read]))[0]!,
      maxDetailBytes,
    );
    this.#failingJobs = new FailingJobReader((reads) => this.#readDetails(reads));
    this.#readRanges = readRanges;
    this.#readable = readable;
    const showsAll = readable.includes(reservedRange);
    this.overview = { nowMs, queues: [], schedules: [], showsAll, isTruncated: false };
  }

  async addRange(range: Range): Promise<void> {
    let from = range.key;
    while (isBeforeEnd(from, range) && this.#checkLimits()) {
      const [page] = await this.#read({
        ...range,
        key: from,
        keysOnly: true,
        limit: maxKeysPerRead,
      });
      for (const entry of page!.entries)
        if (Buffer.compare(entry.key, from) >= 0) from = await this.#add(entry);
      if (!page!.more) return;
    }
  }

  /** Adds the queue or schedule to which a key belongs, if any. Returns the key at which the scan continues. */
  async #add({ key, lease }: KvEntry): Promise<Uint8Array> {
    const { queues, schedules } = this.overview;
    const queue = matchKey(key, queuePattern);
    if (queue !== undefined) {
      const range = prefixRange(queue.key);
      if (this.#readable.includes(range) && this.#checkLimits(queues.length, queue.key.length))
        queues.push(await this.#readQueue(queue));
      return range.end;
    }
    // The key of a lock named "cron" also matches, but it has a lease.
    const schedule = lease.length === 0 && matchKey(key, schedulePattern);
    if (schedule && this.#checkLimits(schedules.length, key.length))
      schedules.push(await this.#readSchedule(schedule));
    return keyAfter(key);
  }

  async #readQueue(queue: Found): Promise<QueueView> {
    const { nowMs } = this.overview;
    const count = ({ prefix, from, to }: Partial<Record<"prefix" | "from" | "to", string>>) => ({
      ...(prefix
        ? prefixRange(join(queue.key, prefix))
        : { key: join(queue.key, from!), end: join(queue.key, to!) }),
      keysOnly: true,
      withCount: true,
      limit: 1,
    });
    const getPositions = ({ entries }: ReadResult) =>
      entries.flatMap((entry) => getPosition(queue.key, entry) ?? []);
    const [[pause, dead, workers, active], activeNotDue, notDue, due, newestDead, [counters]] =
      await this.#readGroups(
        [
          { key: join(queue.key, pauseKey), keysOnly: true },
          count({ prefix: prefixes.dead }),
          count({ prefix: prefixes.workers }),
          count({ prefix: prefixes.claims }),
        ],
        // A worker whose clock is ahead may have claimed jobs that are not yet due by this node's clock.
        getDelayedRanges(prefixes.claims, nowMs).map(count),
        getDelayedRanges(prefixes.due, nowMs).map(count),
        getDueRanges(prefixes.due, nowMs).map(count),
        // A dead letter is in the immediate lane of its priority.
        priorities.map((priority) => ({
          ...prefixRange(join(queue.key, prefixes.dead, getLanes(priority)[0])),
          keysOnly: true,
          limit: maxDeadLettersPerQueue,
          reverse: true,
        })),
        // Only this read returns values. It comes last, because large ones would fill the response.
        [{ ...prefixRange(join(queue.key, countersPrefix)), limit: maxCountersPerQueue }],
      );
    const dueTimes = due.flatMap(getPositions).map(getTime);
    const deadLetters: DeadLetterView[] = [];
    const newestFirst = newestDead.flatMap(getPositions).sort((a, b) => compareTimes(b, a));
    for (const position of newestFirst.slice(0, maxDeadLettersPerQueue))
      if (this.#deadLetterCount++ < maxItems)
        deadLetters.push(await this.#readDeadLetter(queue, position));
    const hasJobs = sumCounts([...due, ...notDue]) > 0;
    const [paused] = pause!.entries;
    return {
      ...toJobName(queue),
      // Subtract the active jobs, because they are still counted among the jobs that are due or delayed.
      waiting: Math.max(0, sumCounts(due) - (active!.count - sumCounts(activeNotDue))),
      delayed: Math.max(0, sumCounts(notDue) - sumCounts(activeNotDue)),
      active: active!.count,
      dead: dead!.count,
      workers: workers!.count,
      oldestDueMs: dueTimes.length === 0 ? null : Math.min(...dueTimes),
      failures: hasJobs ? await this.#failingJobs.find(queue.key, nowMs) : noFailures,
      pause: paused ? { leftMs: paused.ttlMs || null } : null,
      limitWindows: sumCounters(queue, counters!.entries),
      activeJobs: active!.count === 0 ? [] : await this.#activeJobs.list(queue.key),
      deadLetters,
    };
  }

  async #readDeadLetter(queue: Found, position: string): Promise<DeadLetterView> {
    const [stored] = await this.#read({ key: join(queue.key, getKeys(position).record) });
    const job = toJobView(position, stored!.entries[0]);
    const message = await this.#readMessage(queue, position);
    return {
      ...job,
      failedMs: getTime(position),
      message: message ? formatMessage(message) : null,
      isTruncated:
        !message ||
        message.length > messageBytesShown ||
        (job.error ?? "").length >= maxErrorLength,
    };
  }

  /** Messages have a limit of their own, so that large ones don't displace queues from the overview. */
  async #readMessage(queue: Found, position: string): Promise<Uint8Array | undefined> {
    if (this.#messageBytesLeft <= 0) return undefined;
    const [stored] = await this.#readDetails([{ key: join(queue.key, getKeys(position).message) }]);
    const value = stored!.entries[0]?.value;
    this.#messageBytesLeft -= value?.length ?? 0;
    return value;
  }

  async #readSchedule(schedule: Found): Promise<ScheduleView> {
    const electionName = getQueueName("elections", cronPrefix + schedule.name.toString());
    const election = prefixRange(join(reservedRange.key, schedule.namespace, `${electionName}/`));
    const [stored, candidates] = await this.#read(
      { key: schedule.key },
      ...(this.#readable.includes(election) ? [{ ...election, limit: maxKeysPerRead }] : []),
    );
    const { expression, timeZone, nextMs, lastRun, previousError } = parseUntrusted<CronRecord>(
      stored!.entries[0],
    );
    const hasLostRunner =
      lastRun?.status === "running" &&
      candidates?.more === false &&
      !candidates.entries.some(({ value }) => Buffer.from(value).toString() === lastRun.runner);
    const { nowMs } = this.overview;
    const storedMs = toNumber(nextMs);
    const isMissed = storedMs !== null && storedMs <= nowMs;
    return {
      ...toJobName(schedule),
      expression: toText(expression),
      timeZone: toText(timeZone),
      nextMs: isMissed ? await this.#ticks.findAfter(nowMs, expression, timeZone) : storedMs,
      missedMs: isMissed ? storedMs : null,
      lastMs: toNumber(lastRun?.startedMs),
      status: hasLostRunner ? "interrupted" : toText(lastRun?.status),
      error: toErrorText(lastRun?.error ?? previousError),
    };
  }

  /** Reads several groups of ranges at one revision. */
  async #readGroups<Groups extends Partial<RangeRead>[][]>(
    ...groups: Groups
  ): Promise<{ [At in keyof Groups]: ReadResult[] }> {
    const results = [...(await this.#read(...groups.flat()))];
    return groups.map(({ length }) => results.splice(0, length)) as never;
  }

  async #read(...reads: Partial<RangeRead>[]): Promise<readonly ReadResult[]> {
    const results = await this.#readDetails(reads);
    this.#work += workPer.request + sumCounts(results);
    for (const { key, value } of results.flatMap(({ entries }) => entries))
      this.#work += workPer.entry + workPer.byte * (key.length + value.length);
    return results;
  }

  /** Does not count as work. The caller has a limit of its own. */
  async #readDetails(reads: Partial<RangeRead>[]): Promise<readonly ReadResult[]> {
    // A node completes small reads synchronously, so hundreds in a row would delay its heartbeats.
    await yieldToEventLoop();
    return this.#readRanges(reads.map((read) => ({ ...createRead(), ...read })));
  }

  /** Returns false, and marks the overview as truncated, if a limit has been reached. */
  #checkLimits(itemCount = 0, nameBytes = 0): boolean {
    const isWithin = this.#work < maxWork && itemCount < maxItems && nameBytes <= maxNameBytes;
    if (!isWithin) this.overview.isTruncated = true;
    return isWithin;
  }
}

function matchKey(key: Uint8Array, pattern: RegExp): Found | undefined {
  // Latin-1 has one character per byte, so offsets in the match are also offsets in the key.
  const match = pattern.exec(toLatin1(key));
  if (match === null) return undefined;
  return {
    namespace: Buffer.from(key.subarray(reservedRange.key.length, match.index)),
    name: Buffer.from(match[1]!, "latin1"),
    key: Buffer.from(key.subarray(0, match.index + match[0].length)),
  };
}

function formatMessage(value: Uint8Array): string {
  // Streaming omits a character that the limit has cut in two.
  const start = new TextDecoder().decode(value.subarray(0, messageBytesShown), { stream: true });
  return escapeControls(start) + (value.length > messageBytesShown ? "…" : "");
}

function sumCounts(results: readonly ReadResult[]): number {
  return results.reduce((sum, { count }) => sum + count, 0);
}

function toJobName({ namespace, name }: Found): JobName {
  return { namespace: formatKey(namespace), name: formatKey(name) };
}

function compareTimes(position: string, other: string): number {
  return getTime(position) - getTime(other);
}

/** Adds up the counters of each rate limit, and skips the entries that are none. */
function sumCounters(queue: Found, entries: readonly KvEntry[]): LimitWindowView[] {
  const limits = new Map<number, LimitWindowView>();
  // Workers may differ in `max` during a deployment. That of the latest claim is shown.
  for (const entry of entries.toSorted((a, b) => a.modRevision - b.modRevision)) {
    const counter = parseCounterKey(toLatin1(entry.key.subarray(queue.key.length)));
    const max = Number(decodeValue(entry));
    if (counter === undefined || !Number.isSafeInteger(max) || max < 1) continue;
    const { windowMs, index } = counter;
    // Shortening the TTL of a full counter raises its version beyond its share.
    const runs = Math.min(entry.version, getShare(max, index));
    const sum = limits.get(windowMs) ?? { runs: 0, freesInMs: windowMs };
    const freesInMs = Math.min(sum.freesInMs, (runs > 0 && entry.ttlMs) || windowMs);
    limits.set(windowMs, { windowMs, max, runs: sum.runs + runs, freesInMs });
  }
  return [...limits.values()].sort((a, b) => a.windowMs - b.windowMs).slice(0, maxLimitsPerQueue);
}
