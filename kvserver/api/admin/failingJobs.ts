/** Finds the jobs that wait for another attempt. No key lists them, so only the first few candidates are checked. */

import {
  countLoss,
  getDelayedRanges,
  getId,
  getKeys,
  getPriority,
  getTime,
  parseRecord,
  prefixes,
} from "../../../clerk/recipes/queue/keys.js";
import { MiB } from "../../../lib/bytes.js";
import { prefixRange, type RangeRead, type Result } from "../../../proto/keyValue.js";
import { decodeValue, getPosition, join, toErrorText } from "./jobValues.js";
import { formatKey } from "./keyText.js";
import type { FailingJobView, QueueFailures } from "./storeApiTypes.js";

type Page = Pick<Result, "entries" | "more">;
type Read = (reads: Partial<RangeRead>[]) => Promise<readonly Page[]>;

/** The limit for a queue's delayed jobs, and separately for its started ones. */
const maxCandidates = 100;
const maxJobsPerQueue = 5;
/** No further queue is searched after this many bytes. */
const maxBytes = 4 * MiB;
const entryOverheadBytes = 64;

export const noFailures: QueueFailures = { lost: 0, failing: 0, checked: 0, jobs: [] };

/** Has a limit of its own, so that queues with many delayed jobs don't displace others from the overview. */
export class FailingJobReader {
  readonly #readRanges: Read;
  #bytesLeft = maxBytes;

  constructor(readRanges: Read) {
    this.#readRanges = readRanges;
  }

  /** @param queueKey the prefix of a queue's keys. */
  async find(queueKey: Buffer, nowMs: number): Promise<QueueFailures> {
    if (this.#bytesLeft <= 0) return noFailures;
    const { lost, delayed } = await this.#findCandidates(queueKey, nowMs);
    const positions = [...new Set([...lost, ...delayed])];
    if (positions.length === 0) return noFailures;
    const pages = await this.#read(
      positions.map((position) => ({ key: join(queueKey, getKeys(position).record) })),
    );
    const found = { ...noFailures };
    const jobs: FailingJobView[] = [];
    for (const [at, position] of positions.entries()) {
      const { entries, more } = pages[at]!;
      // Large records have filled the response.
      if (more) break;
      const isLost = lost.includes(position);
      if (!isLost) found.checked++;
      const record = parseRecord(decodeValue(entries[0]));
      // The job may have moved since its position was read.
      if (record?.position !== position) continue;
      const { attempts, error } = isLost ? countLoss(record) : record;
      if (typeof error !== "string") continue;
      found[isLost ? "lost" : "failing"]++;
      if (jobs.length === maxJobsPerQueue) continue;
      jobs.push({
        id: formatKey(Buffer.from(getId(position))),
        priority: getPriority(position),
        attempts,
        nextMs: isLost ? null : getTime(position),
        error: toErrorText(error)!,
      });
    }
    return { ...found, jobs };
  }

  /** Returns the positions of the lost runs, and those of the delayed jobs that are due first. */
  async #findCandidates(queueKey: Buffer, nowMs: number) {
    const ranges = [
      prefixRange(join(queueKey, prefixes.claims)),
      prefixRange(join(queueKey, prefixes.started)),
      ...getDelayedRanges(prefixes.due, nowMs).map(({ from, to }) => ({
        key: join(queueKey, from),
        end: join(queueKey, to),
      })),
    ];
    const pages = await this.#read(
      ranges.map((range) => ({ ...range, keysOnly: true, limit: maxCandidates })),
    );
    const [claimed = [], started = [], ...lanes] = pages.map(({ entries }) =>
      entries.flatMap((entry) => getPosition(queueKey, entry) ?? []),
    );
    // A position after the last claim that was read may have a claim too.
    const isUnclaimed = (position: string): boolean =>
      !claimed.includes(position) && (!pages[0]!.more || position < (claimed.at(-1) ?? ""));
    const delayed = lanes.flat().filter((position) => !claimed.includes(position));
    return {
      lost: started.filter(isUnclaimed),
      delayed: delayed.sort((a, b) => getTime(a) - getTime(b)).slice(0, maxCandidates),
    };
  }

  async #read(reads: Partial<RangeRead>[]): ReturnType<Read> {
    const pages = await this.#readRanges(reads);
    for (const { key, value } of pages.flatMap(({ entries }) => entries))
      this.#bytesLeft -= entryOverheadBytes + key.length + value.length;
    return pages;
  }
}
