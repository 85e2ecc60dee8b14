const segmentCount = 256;
const minSlots = 8;

/** One shard of the table: (hash, ID) pairs, where ID 0 marks an empty slot. */
interface Segment {
  pairs: Int32Array;
  count: number;
}

/**
 * Maps hashes to IDs. This is an open-addressing hash table with linear probing, stored in typed arrays so that the
 * garbage collector does not have to trace it.
 *
 * The high bits of the hash select a segment, and each segment is resized separately: rehashing a million IDs at once
 * would stall the event loop, but rehashing four thousand does not.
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

  /** Total allocated memory, in bytes. */
  get memoryBytes(): number {
    return this.#segments.reduce((sum, { pairs }) => sum + pairs.byteLength, 0);
  }

  /** Returns the first ID for `hash`, or 0. `next` returns the rest; the caller must compare keys. */
  first(hash: number): number {
    this.#probeSegment = this.#segments[hash >>> 24]!;
    this.#probeHash = hash;
    this.#probeSlot = homeSlot(this.#probeSegment, hash) - 1;
    return this.next();
  }

  /** Returns the next ID for the hash passed to `first`, or 0. */
  next(): number {
    const { pairs } = this.#probeSegment;
    const mask = (pairs.length >> 1) - 1;
    for (;;) {
      this.#probeSlot = (this.#probeSlot + 1) & mask;
      const id = pairs[2 * this.#probeSlot + 1]!;
      if (id === 0 || pairs[2 * this.#probeSlot] === this.#probeHash) return id;
    }
  }

  /** Adds `id`, which must be nonzero and not already present. */
  add(hash: number, id: number): void {
    const segment = this.#segments[hash >>> 24]!;
    // Keep the load factor at or below 0.75 so that probe sequences stay short.
    if ((segment.count + 1) * 4 > (segment.pairs.length >> 1) * 3) resize(segment, 2);
    insert(segment, hash, id);
    segment.count++;
  }

  /** Removes `id`, which must be present. */
  remove(hash: number, id: number): void {
    const segment = this.#segments[hash >>> 24]!;
    const { pairs } = segment;
    const mask = (pairs.length >> 1) - 1;
    let slot = homeSlot(segment, hash);
    while (pairs[2 * slot + 1] !== id) slot = (slot + 1) & mask;
    closeGap(segment, slot);
    segment.count--;
    if (mask >= minSlots && segment.count * 8 <= mask) resize(segment, 1 / 2);
  }
}

/** Returns the first slot in the probe sequence for `hash`. */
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

function resize(segment: Segment, factor: number): void {
  const { pairs } = segment;
  segment.pairs = new Int32Array(pairs.length * factor);
  for (let at = 0; at < pairs.length; at += 2) {
    if (pairs[at + 1] !== 0) insert(segment, pairs[at]!, pairs[at + 1]!);
  }
}

/** Backward-shift deletion: clears slot `gap` and moves back IDs that would become unreachable. */
function closeGap(segment: Segment, gap: number): void {
  const { pairs } = segment;
  const mask = (pairs.length >> 1) - 1;
  let hole = gap;
  for (let slot = (gap + 1) & mask; pairs[2 * slot + 1] !== 0; slot = (slot + 1) & mask) {
    const home = homeSlot(segment, pairs[2 * slot]!);
    // This ID's probe sequence starts after the hole, so it does not need to move.
    if (((slot - home) & mask) < ((slot - hole) & mask)) continue;
    pairs[2 * hole] = pairs[2 * slot]!;
    pairs[2 * hole + 1] = pairs[2 * slot + 1]!;
    hole = slot;
  }
  pairs[2 * hole] = 0;
  pairs[2 * hole + 1] = 0;
}
