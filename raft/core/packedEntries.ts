import type { LogEntry } from "./types.js";

/** Commands are packed into blocks of this size. */
const blockBytes = 256 * 1024;
/** Larger commands are stored by reference, because copying would cost more than it saves. */
const maxCopiedBytes = 16 * 1024;
/**
 * Maximum number of empty blocks pooled for reuse, roughly the number that one snapshot frees. Allocating new blocks
 * would trigger major garbage collections sooner.
 */
const maxSpareBlocks = 64;

/** A buffer that holds the commands of consecutive entries. */
interface Block {
  readonly firstIndex: number;
  readonly bytes: Uint8Array;
  /** The end offset of each command, which is also the start offset of the next. */
  readonly ends: number[];
  /** True if the block owns its buffer, which can then be returned to the pool. */
  readonly isReusable: boolean;
}

/** A run of consecutive entries with the same term and type, starting at `firstIndex`. */
interface Run {
  readonly firstIndex: number;
  readonly term: number;
  readonly type: number | undefined;
}

/**
 * Compact storage for consecutive immutable entries. A log can hold 100,000 entries, and one object per entry would
 * slow down garbage collection, so `LogEntry` objects are created only on demand.
 */
export class PackedEntries {
  #blocks: Block[] = [];
  readonly #spare: Uint8Array[] = [];
  #runs: Run[] = [];
  #first: number;
  #next: number;

  constructor(firstIndex: number) {
    this.#first = firstIndex;
    this.#next = firstIndex;
  }

  /** The index after the last entry. */
  get nextIndex(): number {
    return this.#next;
  }

  has(index: number): boolean {
    return index >= this.#first && index < this.#next;
  }

  /** Appends the entry at `nextIndex`. */
  add({ term, command, type }: LogEntry): void {
    const run = this.#runs.at(-1);
    if (run?.term !== term || run.type !== type)
      this.#runs.push({ firstIndex: this.#next, term, type });
    const { length } = command;
    if (length > maxCopiedBytes) {
      this.#blocks.push({
        firstIndex: this.#next,
        bytes: command,
        ends: [length],
        isReusable: false,
      });
    } else {
      const block = this.#blockWithCapacity(length);
      const at = block.ends.at(-1) ?? 0;
      block.bytes.set(command, at);
      block.ends.push(at + length);
    }
    this.#next++;
  }

  /** Returns the entry with a copy of its command. This and the following accessors require `has(index)`. */
  entry(index: number): LogEntry {
    return this.entries(index, index + 1)[0]!;
  }

  /** Returns the entries in [`from`, `end`). */
  entries(from: number, end: number): LogEntry[] {
    const entries: LogEntry[] = [];
    while (from + entries.length < end) this.#takeFromBlock(from + entries.length, end, entries);
    return entries;
  }

  commandBytes(index: number): number {
    const block = lastAtOrBefore(this.#blocks, index);
    const at = index - block.firstIndex;
    return block.ends[at]! - getStartOffset(block, at);
  }

  term(index: number): number {
    return lastAtOrBefore(this.#runs, index).term;
  }

  /** Drops the entries before `index`. Memory is freed in whole blocks. */
  dropBefore(index: number): void {
    const blocks = index < this.#next ? findPosition(this.#blocks, index) : this.#blocks.length;
    for (const { bytes, isReusable } of this.#blocks.splice(0, blocks))
      if (isReusable && this.#spare.length < maxSpareBlocks) this.#spare.push(bytes);
    if (index < this.#next) this.#runs.splice(0, findPosition(this.#runs, index));
    else {
      this.#runs = [];
      this.#next = index;
    }
    this.#first = index;
  }

  /** Appends the entries in [`from`, `end`) to `entries`, stopping at the end of the first block. */
  #takeFromBlock(from: number, end: number, entries: LogEntry[]): void {
    const block = lastAtOrBefore(this.#blocks, from);
    const first = from - block.firstIndex;
    const last = Math.min(end - block.firstIndex, block.ends.length) - 1;
    const start = getStartOffset(block, first);
    // Copy, because the block may be reused while the entries are still referenced.
    const bytes = block.isReusable ? block.bytes.slice(start, block.ends[last]) : block.bytes;
    for (let at = first; at <= last; at++) {
      const index = block.firstIndex + at;
      const command = bytes.subarray(getStartOffset(block, at) - start, block.ends[at]! - start);
      const { term, type } = lastAtOrBefore(this.#runs, index);
      entries.push(type === undefined ? { index, term, command } : { index, term, command, type });
    }
  }

  #blockWithCapacity(bytes: number): Block {
    const last = this.#blocks.at(-1);
    const used = last?.ends.at(-1) ?? 0;
    if (last?.isReusable === true && used + bytes <= last.bytes.length) return last;
    const memory = this.#spare.pop() ?? new Uint8Array(blockBytes);
    const block: Block = { firstIndex: this.#next, bytes: memory, ends: [], isReusable: true };
    this.#blocks.push(block);
    return block;
  }
}

function getStartOffset({ ends }: Block, at: number): number {
  return at === 0 ? 0 : ends[at - 1]!;
}

function lastAtOrBefore<T extends { readonly firstIndex: number }>(
  items: readonly T[],
  index: number,
): T {
  return items[findPosition(items, index)]!;
}

/** Finds the last item that starts at or before `index`, with a fast path for the final item. */
function findPosition(items: readonly { readonly firstIndex: number }[], index: number): number {
  let low = 0;
  let high = items.length - 1;
  if (items[high]!.firstIndex <= index) return high;
  while (low < high) {
    const middle = (low + high + 1) >>> 1;
    if (items[middle]!.firstIndex <= index) low = middle;
    else high = middle - 1;
  }
  return low;
}
