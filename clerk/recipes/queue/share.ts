/**
 * Divides the head of a long queue among its workers, so that they need no watch to stay out of each other's way. A hash
 * of a job's position selects its worker. Shares are only hints: the claim decides who gets a job.
 *
 * A worker may be busy or dead, or may not follow this scheme. A job that is still unclaimed at later reads therefore
 * passes from one share to the next, so any one worker gets to it within about as many reads as there are workers.
 */

import { getTime } from "./keys.js";

/** An older share is discarded, because jobs may have returned to the head of the queue, or have a higher priority. */
const maxShareAgeMs = 500;
/** A job stays in its first share for this many further reads, because its worker is usually just about to claim it. */
const graceReads = 2;

/** The unclaimed jobs that are due, in the order in which they should start. */
interface Head {
  /** The jobs of each higher priority. They belong to every share. */
  readonly urgent: readonly (readonly string[])[];
  readonly shared: readonly string[];
}

export class Share {
  /** The next job is last. */
  #positions: string[] = [];
  #readAtMs = 0;
  /** For each job of the latest read, the number of earlier reads that had found it unclaimed. */
  #sightings = new Map<string, number>();

  /** @param rank this worker's index among the `workerCount` workers. */
  assign(head: Head, rank: number, workerCount: number, nowMs: number): void {
    const earlier = this.#sightings;
    this.#sightings = new Map();
    this.#positions = head.urgent.flatMap((jobs) => {
      // Each worker starts with another job, so that they don't all compete for each.
      const start = Math.floor((jobs.length * rank) / workerCount);
      return [...jobs.slice(start), ...jobs.slice(0, start)];
    });
    this.#readAtMs = nowMs;
    for (const position of head.shared) {
      const sightings = earlier.get(position) ?? 0;
      this.#sightings.set(position, sightings + 1);
      const shift = Math.max(0, sightings - graceReads);
      if ((hash(position) + shift) % workerCount === rank) this.#positions.push(position);
    }
    this.#positions.reverse();
  }

  /** Removes and returns the next job. Returns undefined if the head must be read again. */
  take(nowMs: number): string | undefined {
    return Math.abs(nowMs - this.#readAtMs) > maxShareAgeMs ? undefined : this.#positions.pop();
  }
}

/** Merges lanes that are each in the order of time. */
export function mergeLanes(lanes: readonly string[][]): string[] {
  const merged = lanes.flat();
  if (lanes.some(({ length }) => length === merged.length)) return merged;
  return merged.sort((a, b) => getTime(a) - getTime(b));
}

/** Hashes the part before the job's ID, which is unique and short. */
function hash(position: string): number {
  let sum = 0;
  for (let at = position.indexOf("/") - 1; at >= 0; at--)
    sum = Math.imul(sum ^ position.charCodeAt(at), 0x01_00_01_93);
  // The low bits of a product are poorly mixed.
  return sum >>> 8;
}
