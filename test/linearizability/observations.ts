/**
 * What the output of a get tells about the writes before it. An output consists of the value of a
 * put (or of nothing, before the first put) and the values of the appends after it. If an output
 * can be split into such parts in only one way, it was made in that way in every order of the
 * operations. This alone decides nearly all histories in which each write has its own value.
 */
import { PrefixIndex } from "./sortedBytes.js";

/** The base of outputs that consist of appends alone. */
export const noPut = -1;

/** One append of an output. Outputs with the same beginning share its links. */
export interface Link {
  readonly previous: Link | null;
  readonly append: number;
  readonly start: number;
  readonly end: number;
  /** Rank of an output that it was found in. */
  readonly output: number;
  /** The earliest return of a get that saw the append; the user of this class sets it. */
  seenBy: number;
}

/** How an output was made: `ambiguous` if in one of several ways, `impossible` if in none. */
export type Reading = "ambiguous" | "impossible" | UniqueReading;

export interface UniqueReading {
  /** Rank of the put, or `noPut`. */
  readonly base: number;
  /** The put wrote an empty value, so appends before the first put would give the same output. */
  readonly orNoPut: boolean;
  readonly last: Link | null;
}

export class OutputReader {
  /** One reading for each output. */
  readonly readings: Reading[] = [];
  /** All links; each comes after its `previous`. */
  readonly links: Link[] = [];
  /** For each output, the puts that it begins with. */
  readonly basesOf: readonly (readonly number[])[];
  readonly #outputs: readonly Buffer[];
  readonly #puts: readonly Buffer[];
  readonly #appends: readonly Buffer[];
  readonly #appendIndex: PrefixIndex;

  /** All three arrays are sorted and without duplicates; a rank is an index in one of them. */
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

  /** `parent`: the longest output that this one begins with, or -1. */
  #read(output: number, parent: number): Reading {
    const known = parent >= 0 ? this.readings[parent]! : "impossible";
    // An ambiguous beginning may be unique in the whole output; treating it as ambiguous is safe.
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

  /**
   * The last link behind which every append that fits was considered when only `length` bytes were
   * known.
   */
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
