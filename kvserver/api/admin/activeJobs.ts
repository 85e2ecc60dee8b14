/**
 * Finds the active jobs that have run longest. Their order is that of the claims' revisions, which depends on no
 * worker's clock, and also covers workers that don't report a start time.
 */

import { describeRun, getKeys, getWorkerKey, prefixes } from "../../../clerk/recipes/queue/keys.js";
import { keyAfter, prefixRange, type KvEntry, type RangeRead } from "../../../proto/keyValue.js";
import { decodeValue, getPosition, join, toJobView, toNumber, toText } from "./jobValues.js";
import type { ActiveJobView } from "./storeApiTypes.js";

type Read = (
  read: Partial<RangeRead>,
) => Promise<{ readonly entries: readonly KvEntry[]; readonly more: boolean }>;

interface Claim {
  readonly position: string;
  readonly entry: KvEntry;
}

const maxJobs = 200;
const maxJobsPerQueue = 5;
const maxClaimsPerRead = 200;
const entryOverheadBytes = 256;

/** Has limits of its own, so that busy queues don't displace others from the overview. */
export class ActiveJobReader {
  readonly #readRange: Read;
  #bytesLeft: number;
  #jobsLeft = maxJobs;

  /** @param maxBytes nothing further is read after this many bytes, in all queues. */
  constructor(readRange: Read, maxBytes: number) {
    this.#readRange = readRange;
    this.#bytesLeft = maxBytes;
  }

  /** @param queueKey the prefix of a queue's keys. */
  async list(queueKey: Buffer): Promise<ActiveJobView[]> {
    const jobs: ActiveJobView[] = [];
    for (const { position, entry } of await this.#findOldestClaims(queueKey)) {
      if (!this.#isWithinLimits) break;
      this.#jobsLeft--;
      const get = async (key: string): Promise<KvEntry | undefined> =>
        (await this.#read({ key: join(queueKey, key) })).entries[0];
      const workerEntry = await get(getWorkerKey(entry.lease));
      const { startedMs, worker } = describeRun(decodeValue(entry), decodeValue(workerEntry));
      jobs.push({
        ...toJobView(position, await get(getKeys(position).record)),
        startedMs: toNumber(startedMs),
        host: toText(worker?.host),
        pid: toNumber(worker?.pid),
      });
    }
    return jobs;
  }

  get #isWithinLimits(): boolean {
    return this.#bytesLeft > 0 && this.#jobsLeft > 0;
  }

  /**
   * Returns none if a limit is reached, because the oldest may be among the rest. The store could sort the claims, but
   * would reject the request if they were too many.
   */
  async #findOldestClaims(queueKey: Buffer): Promise<Claim[]> {
    let range = prefixRange(Buffer.concat([queueKey, Buffer.from(prefixes.claims)]));
    let oldest: Claim[] = [];
    while (this.#isWithinLimits) {
      const { entries, more } = await this.#read({ ...range, limit: maxClaimsPerRead });
      for (const entry of entries) {
        const position = getPosition(queueKey, entry);
        if (position !== undefined) oldest.push({ position, entry });
      }
      oldest.sort((a, b) => a.entry.createRevision - b.entry.createRevision);
      oldest = oldest.slice(0, maxJobsPerQueue);
      if (!more) return oldest;
      range = { ...range, key: keyAfter(entries.at(-1)!.key) };
    }
    return [];
  }

  async #read(read: Partial<RangeRead>): ReturnType<Read> {
    const result = await this.#readRange(read);
    for (const { key, value } of result.entries)
      this.#bytesLeft -= entryOverheadBytes + key.length + value.length;
    return result;
  }
}
