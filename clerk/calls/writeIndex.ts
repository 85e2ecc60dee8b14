import { findFirst } from "../../lib/binarySearch.js";
import { toLatin1 } from "../../lib/bytes.js";
import { LinkedList, type Link } from "../../lib/linkedList.js";
import type { Range } from "../../proto/keyValue.js";
import type { Init } from "../../proto/keyValueCodecs.js";
import { isEmpty, toSpan, type Span } from "../../proto/spans.js";

/** Indexing a write costs about as much as this many scans of it. */
const scansPerIndexing = 16;

/** The keys of a call. */
export class KeySet {
  /** Single keys, by their Latin-1 text. */
  readonly names: string[] = [];
  readonly spans: Span[] = [];

  constructor(ranges: readonly Init<Range>[]) {
    for (const range of ranges)
      if (range.end?.length) this.spans.push(toSpan(range));
      else this.names.push(toLatin1(range.key!));
  }

  toSpans(): Span[] {
    const singles = this.names.map((from) => ({ from, to: `${from}\0` }));
    return [...singles, ...this.spans.filter((span) => !isEmpty(span))];
  }
}

/** A write, from its call until it settles. */
export class PendingWrite extends KeySet {
  /** When it was called, on the clock of `PendingKeys`. */
  readonly time: number;
  /** Whether it commits an attempt of `transact`, which promises no order. */
  readonly isAttempt: boolean;
  isSettled = false;
  /** Resume the reads that wait for it. */
  readers: Set<() => void> | undefined;

  constructor(ranges: readonly Init<Range>[], time: number, isAttempt: boolean) {
    super(ranges);
    this.time = time;
    this.isAttempt = isAttempt;
  }
}

/** A perfect binary tree of consecutive writes. */
interface Tree {
  readonly oldest: PendingWrite;
  readonly newest: PendingWrite;
  readonly size: number;
  /** The keys of all its writes: sorted, and without overlaps. */
  readonly spans: readonly Span[];
  /** Absent in a leaf. */
  readonly halves?: readonly [older: Tree, newer: Tree];
}

/**
 * Finds the last pending write that overlaps a range. A scan of the writes would make a burst of writes and reads take
 * quadratic time, so they form trees whose sizes are powers of two (Bentley and Saxe's logarithmic method):
 *
 *     oldest  [ a b c d e f g h ] [ i j ] [ k ]  l m  newest
 *                                                └─┴─ not indexed yet
 *
 * Only a search builds the trees, so a Clerk that uses no ranges pays nothing for them. Each search indexes a share of the new
 * writes and scans the rest, because indexing a large backlog at once would block the event loop for a second.
 */
export class WriteIndex {
  readonly #pending = new LinkedList<PendingWrite>();
  #trees: Tree[] = [];
  /** The number of writes in the trees, and of those that have settled since. */
  #indexedCount = 0;
  #settledCount = 0;

  get isEmpty(): boolean {
    return this.#pending.size === 0;
  }

  /** Pass the result to `remove` when the write has settled. */
  add(write: PendingWrite): Link<PendingWrite> {
    return this.#pending.add(write);
  }

  remove(link: Link<PendingWrite>): void {
    this.#pending.remove(link);
    link.item.isSettled = true;
    if (link.item.time > this.#indexedTime || ++this.#settledCount * 2 < this.#indexedCount) return;
    // A tree can't drop a write, so start over once half of them have settled.
    this.#trees = [];
    this.#indexedCount = this.#settledCount = 0;
  }

  /** Returns the last pending write before `time` that overlaps `keys`. */
  findLast(keys: KeySet, time: number): PendingWrite | undefined {
    const oldestTime = this.#pending.first?.item.time ?? Infinity;
    if (oldestTime > time) return undefined;
    const wanted = unite(keys.toSpans());
    const unindexed = this.#listUnindexed();
    this.#index(unindexed.splice(0, Math.ceil(unindexed.length / scansPerIndexing)));
    const found = unindexed.findLast(
      (write) => write.time <= time && write.toSpans().some((span) => overlaps(wanted, span)),
    );
    if (found) return found;
    const stack = [...this.#trees];
    for (let tree = stack.pop(); tree !== undefined; tree = stack.pop()) {
      const { oldest, newest, spans, halves } = tree;
      if (newest.time < oldestTime) break;
      if (oldest.time > time || !wanted.some((span) => overlaps(spans, span))) continue;
      if (halves) stack.push(...halves);
      else if (!newest.isSettled) return newest;
    }
    return undefined;
  }

  get #indexedTime(): number {
    return this.#trees.at(-1)?.newest.time ?? 0;
  }

  /** Oldest first. */
  #listUnindexed(): PendingWrite[] {
    const writes: PendingWrite[] = [];
    for (
      let link = this.#pending.last;
      link && link.item.time > this.#indexedTime;
      link = link.previous
    )
      writes.push(link.item);
    return writes.toReversed();
  }

  #index(writes: readonly PendingWrite[]): void {
    for (const write of writes) {
      let tree: Tree = { oldest: write, newest: write, size: 1, spans: unite(write.toSpans()) };
      while (this.#trees.at(-1)?.size === tree.size) tree = join(this.#trees.pop()!, tree);
      this.#trees.push(tree);
    }
    this.#indexedCount += writes.length;
  }
}

function join(older: Tree, newer: Tree): Tree {
  const spans = unite([...older.spans, ...newer.spans]);
  const size = older.size + newer.size;
  return { oldest: older.oldest, newest: newer.newest, size, spans, halves: [older, newer] };
}

/** Sorts `spans`, and merges those that overlap. */
function unite(spans: Span[]): Span[] {
  const united: Span[] = [];
  for (const span of spans.sort((a, b) => (a.from < b.from ? -1 : 1))) {
    const last = united.at(-1);
    if (last === undefined || last.to < span.from) united.push(span);
    else if (last.to < span.to) united[united.length - 1] = { from: last.from, to: span.to };
  }
  return united;
}

function overlaps(sorted: readonly Span[], { from, to }: Span): boolean {
  const next = sorted[findFirst(0, sorted.length, (at) => sorted[at]!.to > from)];
  return next !== undefined && next.from < to;
}
