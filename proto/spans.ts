/** Key ranges in a form without special cases: half-open, and as Latin-1 text, which sorts like its bytes. */

import { findFirst } from "../lib/binarySearch.js";
import { equalBytes, noBytes, toLatin1 } from "../lib/bytes.js";
import { endOfKeys, type Range } from "./keyValue.js";
import type { Init } from "./keyValueCodecs.js";

export interface Span {
  readonly from: string;
  readonly to: string;
}

/** Sorts after all Latin-1 text. */
const unbounded = "\u0100";

export function toSpan({ key = noBytes, end = noBytes }: Init<Range>): Span {
  const from = toLatin1(key);
  if (end.length === 0) return { from, to: `${from}\0` };
  return { from, to: equalBytes(end, endOfKeys) ? unbounded : toLatin1(end) };
}

/** @param span not empty. */
export function toRange({ from, to }: Span): Range {
  const key = Buffer.from(from, "latin1");
  if (to === `${from}\0`) return { key, end: noBytes };
  return { key, end: to === unbounded ? endOfKeys : Buffer.from(to, "latin1") };
}

export function isEmpty({ from, to }: Span): boolean {
  return from >= to;
}

/** Returns the part of `span` that a scan passes before it reaches `name`. */
export function sliceBefore({ from, to }: Span, name: string, reverse: boolean): Span {
  return reverse ? { from: `${name}\0`, to } : { from, to: name };
}

/** Like `sliceBefore`, but with `name` itself. */
export function sliceThrough({ from, to }: Span, name: string, reverse: boolean): Span {
  return reverse ? { from: name, to } : { from, to: `${name}\0` };
}

/** Returns the part of `span` that a scan has yet to pass after `name`. */
export function sliceAfter(span: Span, name: string, reverse: boolean): Span {
  return sliceBefore(span, name, !reverse);
}

/** Gives values to whole spans of keys. */
export class SpanMap<Value> {
  /** Sorted. Each value holds until the next step, whose value differs. */
  readonly #steps: { readonly from: string; readonly value: Value | undefined }[] = [
    { from: "", value: undefined },
  ];

  get(name: string): Value | undefined {
    return this.#steps[this.#countThrough(name) - 1]!.value;
  }

  set(span: Span, value: Value | undefined): void {
    if (isEmpty(span)) return;
    const [start, end] = [this.#countBefore(span.from), this.#countThrough(span.to)];
    const following = this.#steps[end - 1]!.value;
    const steps = [];
    if (start === 0 || this.#steps[start - 1]!.value !== value)
      steps.push({ from: span.from, value });
    if (following !== value) steps.push({ from: span.to, value: following });
    this.#steps.splice(start, end - start, ...steps);
  }

  /** Returns the first key of `span` that has a value. */
  findFirstIn(span: Span): string | undefined {
    const at = this.#countThrough(span.from);
    const first = this.#steps[at - 1]!.value === undefined ? this.#steps[at]?.from : span.from;
    return first !== undefined && first < span.to ? first : undefined;
  }

  /** Removes from `span` the keys that a scan meets first, for as long as they have one value. */
  trim(span: Span, reverse: boolean): Span {
    const at = (reverse ? this.#countBefore(span.to) : this.#countThrough(span.from)) - 1;
    const step = this.#steps[at];
    if (step?.value === undefined) return span;
    return reverse ? { ...span, to: step.from } : { ...span, from: this.#steps[at + 1]!.from };
  }

  #countBefore(name: string): number {
    return findFirst(0, this.#steps.length, (at) => this.#steps[at]!.from >= name);
  }

  #countThrough(name: string): number {
    return findFirst(0, this.#steps.length, (at) => this.#steps[at]!.from > name);
  }
}
