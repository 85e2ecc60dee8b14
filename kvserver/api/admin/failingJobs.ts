/** Finds the jobs that have failed and are not dead letters. No key lists them, so the number of jobs checked is limited. */

import {
  getKeys,
  getLanes,
  getTime,
  isDelayed,
  prefixes,
  priorities,
} from "../../../clerk/recipes/queue/keys.js";
import { KiB, MiB } from "../../../lib/bytes.js";
import { prefixRange, type RangeRead, type Result } from "../../../proto/keyValue.js";
import { getPosition, join, toJobView } from "./jobValues.js";
import type { FailingJobView, QueueFailures } from "./storeApiTypes.js";

type Page = Pick<Result, "entries" | "more">;
type Read = (reads: Partial<RangeRead>[]) => Promise<readonly Page[]>;

const maxJobsPerQueue = 5;
/** No further queue is searched after this many bytes. */
const maxBytes = 4 * MiB;
/** A queue gets one candidate for this many of the remaining bytes, so that backlogs leave some for later queues. */
const bytesLeftPerCandidate = 8 * KiB;
const entryOverheadBytes = 64;

export const noFailures: QueueFailures = {
  lost: 0,
  failing: 0,
  checked: 0,
  isComplete: true,
  jobs: [],
};

/** Has a limit of its own, so that queues with many jobs don't displace others from the overview. */
export class FailingJobReader {
  readonly #readRanges: Read;
  #bytesLeft = maxBytes;

  constructor(readRanges: Read) {
    this.#readRanges = readRanges;
  }

  /** @param queueKey the prefix of a queue's keys. */
  async find(queueKey: Buffer, nowMs: number): Promise<QueueFailures> {
    if (this.#bytesLeft <= 0) return { ...noFailures, isComplete: false };
    const { positions, isComplete, getState } = await this.#findCandidates(queueKey, nowMs);
    if (positions.length === 0) return { ...noFailures, isComplete };
    const pages = await this.#read(
      positions.map((position) => ({ key: join(queueKey, getKeys(position).record) })),
    );
    // Large records may have filled the response.
    const records = pages.filter(({ more }) => !more);
    const jobs = records.flatMap(({ entries }, at): FailingJobView[] => {
      const position = positions[at]!;
      const state = getState(position);
      const { error, ...job } = toJobView(position, entries[0], state === "lost");
      const nextMs = state === "delayed" ? getTime(position) : null;
      return error === null ? [] : [{ ...job, error, state, nextMs }];
    });
    const lost = jobs.filter(({ state }) => state === "lost").length;
    return {
      lost,
      failing: jobs.length - lost,
      checked: records.length,
      isComplete: isComplete && records.length === positions.length,
      jobs: jobs.slice(0, maxJobsPerQueue),
    };
  }

  /**
   * Returns the lost runs, and then takes jobs in turn from the active ones and from each lane, so that a backlog in one
   * hides no other. A retry without a delay joins the end of an immediate lane, which is therefore read from both ends.
   */
  async #findCandidates(queueKey: Buffer, nowMs: number) {
    const limit = Math.ceil(this.#bytesLeft / bytesLeftPerCandidate);
    const list = (prefix: string, reverse = false): Partial<RangeRead> => ({
      ...prefixRange(join(queueKey, prefix)),
      keysOnly: true,
      limit,
      reverse,
    });
    const pages = await this.#read([
      list(prefixes.started),
      list(prefixes.claims),
      ...priorities.flatMap((priority) => {
        const [immediate, scheduled] = getLanes(priority).map((lane) => prefixes.due + lane);
        return [list(scheduled!), list(immediate!), list(immediate!, true)];
      }),
    ]);
    const [started = [], claims = [], ...lanes] = pages.map(({ entries }) =>
      entries.flatMap((entry) => getPosition(queueKey, entry) ?? []),
    );
    const [marked, claimed] = [new Set(started), new Set(claims)];
    const getState = (position: string): FailingJobView["state"] => {
      if (claimed.has(position)) return "active";
      if (marked.has(position)) return "lost";
      return isDelayed(position, nowMs) ? "delayed" : "waiting";
    };
    // A position after the last claim that was read may have a claim too.
    const isKnown = (position: string): boolean =>
      !pages[1]!.more || position <= (claims.at(-1) ?? "");
    const lost = started.filter((position) => !claimed.has(position));
    const positions = [...new Set([...lost, ...interleave([claims, ...lanes])])].filter(isKnown);
    const isComplete = positions.length <= limit && !pages.some(({ more }) => more);
    return { positions: positions.slice(0, limit), isComplete, getState };
  }

  async #read(reads: Partial<RangeRead>[]): ReturnType<Read> {
    const pages = await this.#readRanges(reads);
    for (const { key, value } of pages.flatMap(({ entries }) => entries))
      this.#bytesLeft -= entryOverheadBytes + key.length + value.length;
    return pages;
  }
}

function interleave<Item>(lists: readonly (readonly Item[])[]): Item[] {
  const length = Math.max(...lists.map((list) => list.length));
  return Array.from({ length }, (_, at) => lists.flatMap((list) => list.slice(at, at + 1))).flat();
}
