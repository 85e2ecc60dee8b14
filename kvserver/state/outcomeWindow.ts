import type { PackedOutcome } from "./packedOutcome.js";

const minCapacity = 16;

/**
 * The outcomes of requests whose ids lie close together: a ring with a place for each id from `floor` on.
 * The ring has twice to eight times the places that it needs.
 */
export class OutcomeWindow {
  /** The epoch of the `Sessions` when this window was made. */
  readonly epoch: number;
  #floor: number;
  /** No id from here on has an outcome. */
  #end: number;
  /** The outcome of each id, at the lowest bits of the id; 0 for none. */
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

  /** From the first id up to the last one with an outcome: what limits the memory of all sessions. */
  get span(): number {
    return this.#end - this.#floor;
  }

  /** 0 when the request was not carried out. */
  get(id: number): PackedOutcome {
    return id >= this.#floor && id < this.#end ? this.#ring[id & (this.#ring.length - 1)]! : 0;
  }

  /** @param id is not below the floor. */
  set(id: number, outcome: PackedOutcome): void {
    const end = Math.max(this.#end, id + 1);
    if (end - this.#floor > this.#ring.length) this.#resize(end);
    this.#end = end;
    this.#ring[id & (this.#ring.length - 1)] = outcome;
  }

  /** Forgets the outcomes of ids below `floor`. */
  raise(floor: number): void {
    const end = Math.min(floor, this.#end);
    for (let id = this.#floor; id < end; id++) this.#ring[id & (this.#ring.length - 1)] = 0;
    this.#floor = floor;
    this.#end = Math.max(floor, this.#end);
    if (this.#ring.length > Math.max(minCapacity, 8 * this.span)) this.#resize(this.#end);
  }

  /** Makes a ring with room for ids up to twice the distance to `end`. */
  #resize(end: number): void {
    let capacity = minCapacity;
    while (capacity < 2 * (end - this.#floor)) capacity *= 2;
    const ring = new Float64Array(capacity);
    for (let id = this.#floor; id < this.#end; id++) ring[id & (capacity - 1)] = this.get(id);
    this.#ring = ring;
  }
}
