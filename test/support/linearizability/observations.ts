/**
 * Infers the preceding writes from the output of a get. An output is the value of a put (or nothing, before the first
 * put) followed by the values of later appends. If an output can be split like this in only one way, every linearization must
 * produce it that way. This alone decides nearly all histories in which each write has a unique value.
 */

import { PrefixIndex } from "./sortedBytes.js";

/** The base of outputs that consist only of appends. */
export const noPut = -1;

/** One append within an output. Outputs with a common prefix share its links. */
export interface Link {
  readonly previous: Link | null;
  readonly append: number;
  readonly start: number;
  readonly end: number;
  /** Index in `outputs` of an output that contains this append. */
  readonly output: number;
  /** The earliest return of a get that observed the append; set by the caller. */
  seenBy: number;
}

/** The writes that produced an output: `ambiguous` if several sequences fit, `impossible` if none does. */
export type Reading = "ambiguous" | "impossible" | UniqueReading;

export interface UniqueReading {
  /** Index of the initial value in `puts`, or `noPut`. */
  readonly base: number;
  /** The put wrote an empty value, so appends before the first put would give the same output. */
  readonly orNoPut: boolean;
  readonly last: Link | null;
}

export class OutputReader {
  /** For each output, the writes that produced it. */
  readonly readings: Reading[] = [];
  /** All links; each comes after its `previous`. */
  readonly links: Link[] = [];
  /** For each output, the puts whose values are a prefix of it. */
  readonly basesOf: readonly (readonly number[])[];
  readonly #outputs: readonly Buffer[];
  readonly #puts: readonly Buffer[];
  readonly #appends: readonly Buffer[];
  readonly #appendIndex: PrefixIndex;

  /** All three arrays are sorted and deduplicated; a value's "rank" is its index in its array. */
  constructor(outputs: readonly Buffer[], puts: readonly Buffer[], appends: readonly Buffer[]) {
    this.#outputs = outputs;
    this.#puts = puts;
    this.#appends = appends;
    this.#appendIndex = new PrefixIndex(appends);
    const putIndex = new PrefixIndex(puts);
    this.basesOf = outputs.map((output) => putIndex.prefixesAt(output, 0));
    const nesting = new PrefixIndex(outputs);
    for (const output of outputs.keys()) {
      this.readings.push(this.#read(output, nesting.parentOf(output)));
    }
  }

  /** @param parent the longest output that is a prefix of this one, or -1. */
  #read(output: number, parent: number): Reading {
    const known = parent >= 0 ? this.readings[parent]! : "impossible";
    // An ambiguous prefix may be unique within the full output; treating it as ambiguous is safe.
    if (known === "ambiguous") return known;
    const bases = this.basesOf[output]!;
    const orNoPut = this.#puts[bases.at(-1) ?? -1]?.length === 0;
    let found: Reading = "impossible";
    for (const base of orNoPut ? bases : [...bases, noPut]) {
      const isKnown = known !== "impossible" && known.base === base;
      const from = isKnown ? this.#settled(known.last, this.#outputs[parent]!.length) : null;
      const last = this.#follow(output, base, from);
      if (last === "impossible") continue;
      if (last === "ambiguous" || found !== "impossible") return "ambiguous";
      found = { base, orNoPut: orNoPut && base === bases.at(-1), last };
    }
    return found;
  }

  /** Returns the last link that is fully determined by the first `length` bytes. */
  #settled(last: Link | null, length: number): Link | null {
    let link = last;
    while (link && link.start + this.#appendIndex.maxLength > length) link = link.previous;
    return link;
  }

  #follow(
    output: number,
    base: number,
    from: Link | null,
  ): Link | null | "ambiguous" | "impossible" {
    const bytes = this.#outputs[output]!;
    let last = from;
    let start = last?.end ?? (base === noPut ? 0 : this.#puts[base]!.length);
    const added: Link[] = [];
    while (start < bytes.length) {
      const candidates = this.#appendIndex.prefixesAt(bytes, start);
      // An empty append leaves no trace in an output.
      if (this.#appends[candidates.at(-1) ?? -1]?.length === 0) candidates.pop();
      if (candidates.length === 0) return "impossible";
      if (candidates.length > 1) return "ambiguous";
      const append = candidates[0]!;
      const end = start + this.#appends[append]!.length;
      last = { previous: last, append, start, end, output, seenBy: Infinity };
      added.push(last);
      start = end;
    }
    for (const link of added) this.links.push(link);
    return last;
  }
}
