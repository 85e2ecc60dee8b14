import type { PackedOutcome } from "./packedOutcome.js";

const minCapacity = 16;

/**
 * A ring buffer of request outcomes, with one slot per request ID from `floor` on. Its capacity is kept at two to eight
 * times the span in use.
 */
export class OutcomeWindow {
  /** The `Sessions` epoch in which this window was created, for copy-on-write. */
  readonly epoch: number;
  #floor: number;
  /** Exclusive upper bound of the IDs that have an outcome. */
  #end: number;
  /** Outcomes indexed by ID modulo capacity; 0 for none. */
  #ring: Float64Array;

  constructor(floor: number, epoch: number) {
    this.#floor = floor;
    this.#end = floor;
    this.epoch = epoch;
    this.#ring = new Float64Array(minCapacity);
  }

  clone(epoch: number): OutcomeWindow {
    const copy = new OutcomeWindow(this.#floor, epoch);
    copy.#end = this.#end;
    copy.#ring = this.#ring.slice();
    return copy;
  }

  /** Number of slots in use, which counts toward `maxSessionOutcomes`. */
  get span(): number {
    return this.#end - this.#floor;
  }

  /** Returns 0 if the request has not been applied. */
  get(id: number): PackedOutcome {
    return id >= this.#floor && id < this.#end ? this.#ring[id & (this.#ring.length - 1)]! : 0;
  }

  /** @param id must not be below the floor. */
  set(id: number, outcome: PackedOutcome): void {
    const end = Math.max(this.#end, id + 1);
    if (end - this.#floor > this.#ring.length) this.#resize(end);
    this.#end = end;
    this.#ring[id & (this.#ring.length - 1)] = outcome;
  }

  /** Discards the outcomes of IDs below `floor`. */
  raise(floor: number): void {
    const end = Math.min(floor, this.#end);
    for (let id = this.#floor; id < end; id++) this.#ring[id & (this.#ring.length - 1)] = 0;
    this.#floor = floor;
    this.#end = Math.max(floor, this.#end);
    if (this.#ring.length > Math.max(minCapacity, 8 * this.span)) this.#resize(this.#end);
  }

  /** Reallocates the ring with at least twice the capacity needed for the IDs up to `end`. */
  #resize(end: number): void {
    let capacity = minCapacity;
    while (capacity < 2 * (end - this.#floor)) capacity *= 2;
    const ring = new Float64Array(capacity);
    for (let id = this.#floor; id < this.#end; id++) ring[id & (capacity - 1)] = this.get(id);
    this.#ring = ring;
  }
}
