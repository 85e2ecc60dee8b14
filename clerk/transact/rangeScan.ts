import { toLatin1 } from "../../lib/bytes.js";
import type { KvEntry } from "../../proto/keyValue.js";
import { sliceAfter, sliceBefore, sliceThrough, toSpan, type Span } from "../../proto/spans.js";
import type { RangeToRead } from "../list.js";
import type { AttemptState } from "./attemptState.js";
import { dependsOnStored, replay, type OwnWrite, type OwnWrites } from "./ownWrites.js";
import type { SeenRange } from "./readSet.js";

/** A loop may end at its first entry, so its first request is small. */
const firstLoopEntries = 100;

/** A key that is stored, written by the attempt, or both. */
interface ScannedKey {
  /** The key as Latin-1 text. */
  readonly name: string;
  readonly stored: KvEntry | undefined;
  readonly writes: readonly OwnWrite[];
}

/** The progress in one part of the range. */
interface Part {
  readonly whole: Span;
  readonly seen: SeenRange;
  hasFound: boolean;
}

/** Reads a range as the writes before `mark` have left it. It counts as read only as far as its entries have been taken. */
export class RangeScan {
  readonly #state: AttemptState;
  readonly #mark: number;
  readonly #reverse: boolean;
  readonly #keysOnly: boolean;
  readonly #pages: AsyncGenerator<Iterator<ScannedKey, undefined>, undefined>;
  #left: number;
  #part: Part | undefined;
  /** The keys of the current page that follow `#next`. */
  #keys: Iterator<ScannedKey, undefined> | undefined;
  /** A key that has been looked at, but not taken. */
  #next: ScannedKey | undefined;

  /** @param wantsAll whether the caller is certain to take every entry. */
  constructor(state: AttemptState, parts: readonly RangeToRead[], mark: number, wantsAll: boolean) {
    const { limit = Infinity, reverse = false, keysOnly = false } = parts[0] ?? {};
    this.#state = state;
    this.#mark = mark;
    this.#reverse = reverse;
    this.#keysOnly = keysOnly;
    this.#left = limit;
    this.#pages = this.#readPages(parts, wantsAll);
  }

  /** Takes the next entry, or returns undefined at the end. */
  async take(): Promise<KvEntry | undefined> {
    while (this.#left > 0) {
      const next = this.#peek();
      if (next === undefined) {
        this.#keys = (await this.#pages.next()).value;
        if (this.#keys === undefined) break;
        continue;
      }
      const entry = this.#receive(next, await this.#state.dropSkipped(next.writes));
      if (entry !== undefined) return entry;
    }
    return undefined;
  }

  /** Takes the next entry if it has arrived and has no writes, whose replay might need a read, or fail. */
  takeReady(): KvEntry | undefined {
    const next = this.#left > 0 ? this.#peek() : undefined;
    return next?.writes.length === 0 ? this.#receive(next, next.writes) : undefined;
  }

  #peek(): ScannedKey | undefined {
    return (this.#next ??= this.#keys?.next().value);
  }

  /** Counts the range as read through the next key, and returns its entry after `writes`. */
  #receive({ name, stored }: ScannedKey, writes: readonly OwnWrite[]): KvEntry | undefined {
    const [part, reverse, keysOnly] = [this.#part!, this.#reverse, this.#keysOnly];
    const { whole, seen } = part;
    this.#next = undefined;
    if (stored && dependsOnStored(writes))
      this.#state.reads.addKey({ key: stored.key, keysOnly }, stored, seen.source, name);
    seen.span = sliceThrough(whole, name, reverse);
    const entry = replay(stored, writes, keysOnly);
    if (entry === undefined) return undefined;
    if (!part.hasFound) this.#state.writes.noteEmpty(sliceBefore(whole, name, reverse), this.#mark);
    part.hasFound = true;
    this.#left--;
    return entry;
  }

  /** Yields the keys of each page. All of them must have been taken before it is resumed. */
  async *#readPages(
    parts: readonly RangeToRead[],
    wantsAll: boolean,
  ): AsyncGenerator<Iterator<ScannedKey, undefined>, undefined> {
    const { reads, writes, snapshot } = this.#state;
    const [mark, reverse, keysOnly] = [this.#mark, this.#reverse, this.#keysOnly];
    for (const whole of parts.map(toSpan)) {
      writes.checkReadable(whole, mark);
      const seen = reads.addRange(parts[0]!, keysOnly);
      this.#part = { whole, seen, hasFound: false };
      const span = writes.skipEmpty(whole, reverse, mark);
      const merge = mergeWith(writes, span, reverse, mark);
      const count = wantsAll ? this.#left : Math.min(this.#left, firstLoopEntries);
      for await (const page of snapshot.readPages(span, { reverse, keysOnly }, count))
        yield merge(page);
      seen.span = whole;
      if (!this.#part.hasFound) writes.noteEmpty(whole, mark);
    }
  }
}

/**
 * Returns a function for the successive pages of `span`. It yields the keys of a page in order, with the written keys that
 * precede its end, or all that are left if it is null.
 */
function mergeWith(writes: OwnWrites, span: Span, reverse: boolean, mark: number) {
  const findAfter = (name: string) =>
    writes.findName(sliceAfter(span, name, reverse), reverse, mark);
  const describe = (name: string, stored?: KvEntry): ScannedKey => ({
    name,
    stored,
    writes: writes.find(stored?.key ?? Buffer.from(name, "latin1"), mark),
  });
  let written = writes.findName(span, reverse, mark);
  return function* (page: readonly KvEntry[] | null): Generator<ScannedKey, undefined> {
    for (const stored of page ?? []) {
      const name = toLatin1(stored.key);
      for (
        ;
        written !== undefined && (reverse ? written >= name : written <= name);
        written = findAfter(written)
      )
        if (written !== name) yield describe(written);
      yield describe(name, stored);
    }
    if (page === null)
      for (; written !== undefined; written = findAfter(written)) yield describe(written);
  };
}
