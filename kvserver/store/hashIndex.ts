const segmentCount = 256;
const minSlots = 8;

/** A part of the table: pairs of hash and id, with id 0 for an empty slot. */
interface Segment {
  pairs: Int32Array;
  count: number;
}

/**
 * Maps a hash to the ids that were stored under it. A hash table with linear probing in typed arrays,
 * which the garbage collector need not trace.
 *
 * The upper bits of the hash choose a segment of the table, and each segment grows on its own: moving
 * a million ids at once would stall the event loop, moving four thousand does not.
 */
export class HashIndex {
  readonly #segments: Segment[] = [];
  #probeSegment: Segment;
  #probeHash = 0;
  #probeSlot = 0;

  constructor() {
    for (let i = 0; i < segmentCount; i++) {
      this.#segments.push({ pairs: new Int32Array(2 * minSlots), count: 0 });
    }
    this.#probeSegment = this.#segments[0]!;
  }

  /** The first id under `hash`, or 0. `next` returns the others; the caller compares the keys. */
  first(hash: number): number {
    this.#probeSegment = this.#segments[hash >>> 24]!;
    this.#probeHash = hash;
    this.#probeSlot = homeSlot(this.#probeSegment, hash) - 1;
    return this.next();
  }

  /** The next id under the hash that was given to `first`, or 0. */
  next(): number {
    const { pairs } = this.#probeSegment;
    const mask = (pairs.length >> 1) - 1;
    for (;;) {
      this.#probeSlot = (this.#probeSlot + 1) & mask;
      const id = pairs[2 * this.#probeSlot + 1]!;
      if (id === 0 || pairs[2 * this.#probeSlot] === this.#probeHash) return id;
    }
  }

  /** Adds `id` (not 0), which must not be there yet. */
  add(hash: number, id: number): void {
    const segment = this.#segments[hash >>> 24]!;
    // At most three of four slots are used, so that searches stay short.
    if ((segment.count + 1) * 4 > (segment.pairs.length >> 1) * 3) grow(segment);
    insert(segment, hash, id);
    segment.count++;
  }

  /** Removes `id`, which must be there. */
  remove(hash: number, id: number): void {
    const segment = this.#segments[hash >>> 24]!;
    const { pairs } = segment;
    const mask = (pairs.length >> 1) - 1;
    let slot = homeSlot(segment, hash);
    while (pairs[2 * slot + 1] !== id) slot = (slot + 1) & mask;
    closeGap(segment, slot);
    segment.count--;
  }
}

/** The slot where the search for `hash` begins. */
function homeSlot(segment: Segment, hash: number): number {
  return hash & ((segment.pairs.length >> 1) - 1);
}

function insert(segment: Segment, hash: number, id: number): void {
  const { pairs } = segment;
  const mask = (pairs.length >> 1) - 1;
  let slot = homeSlot(segment, hash);
  while (pairs[2 * slot + 1] !== 0) slot = (slot + 1) & mask;
  pairs[2 * slot] = hash;
  pairs[2 * slot + 1] = id;
}

function grow(segment: Segment): void {
  const { pairs } = segment;
  segment.pairs = new Int32Array(pairs.length * 2);
  for (let at = 0; at < pairs.length; at += 2) {
    if (pairs[at + 1] !== 0) insert(segment, pairs[at]!, pairs[at + 1]!);
  }
}

/** Empties the slot `gap`, and moves back the ids that a search could no longer reach after it. */
function closeGap(segment: Segment, gap: number): void {
  const { pairs } = segment;
  const mask = (pairs.length >> 1) - 1;
  let hole = gap;
  for (let slot = (gap + 1) & mask; pairs[2 * slot + 1] !== 0; slot = (slot + 1) & mask) {
    const home = homeSlot(segment, pairs[2 * slot]!);
    // The search for this id begins after the hole, so it stays.
    if (((slot - home) & mask) < ((slot - hole) & mask)) continue;
    pairs[2 * hole] = pairs[2 * slot]!;
    pairs[2 * hole + 1] = pairs[2 * slot + 1]!;
    hole = slot;
  }
  pairs[2 * hole] = 0;
  pairs[2 * hole + 1] = 0;
}
