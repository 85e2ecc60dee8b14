import type { LogEntry } from "./types.js";

/** Commands are copied together into blocks of this size. */
const blockBytes = 256 * 1024;
/** Larger commands are not copied: that would cost more than it saves. */
const maxCopiedBytes = 16 * 1024;
/**
 * How many empty blocks are kept for later, about as many as one snapshot frees. Each new block would
 * bring the next full garbage collection nearer.
 */
const maxSpareBlocks = 64;

/** The memory that holds the commands of consecutive entries. */
interface Block {
  readonly firstIndex: number;
  readonly bytes: Uint8Array;
  /** Where the command of each entry ends. It begins where the one before ends. */
  readonly ends: number[];
  /** Whether commands were copied into this block, so that it can be used again. */
  readonly isReusable: boolean;
}

/** The entries from `firstIndex` up to the next run have this term and type. */
interface Run {
  readonly firstIndex: number;
  readonly term: number;
  readonly type: number | undefined;
}

/**
 * Consecutive entries that never change any more, stored without an object for each. A log may hold a
 * hundred thousand entries, and the garbage collector has to visit every object. An `Entry` is made only
 * when one is asked for.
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

  /** One past the last entry. */
  get nextIndex(): number {
    return this.#next;
  }

  has(index: number): boolean {
    return index >= this.#first && index < this.#next;
  }

  /** Adds the entry at `nextIndex`. */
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
      const block = this.#blockWithRoom(length);
      const at = block.ends.at(-1) ?? 0;
      block.bytes.set(command, at);
      block.ends.push(at + length);
    }
    this.#next++;
  }

  /** `has(index)` must be true, here and below. The command is a copy. */
  entry(index: number): LogEntry {
    return this.entries(index, index + 1)[0]!;
  }

  /** From `from` up to, not including, `end`. */
  entries(from: number, end: number): LogEntry[] {
    const entries: LogEntry[] = [];
    while (from + entries.length < end) this.#takeFromBlock(from + entries.length, end, entries);
    return entries;
  }

  commandBytes(index: number): number {
    const block = lastAtOrBefore(this.#blocks, index);
    const at = index - block.firstIndex;
    return block.ends[at]! - startOf(block, at);
  }

  term(index: number): number {
    return lastAtOrBefore(this.#runs, index).term;
  }

  /** Drops the entries before `index`. Memory is freed in whole blocks. */
  dropBefore(index: number): void {
    const blocks = index < this.#next ? placeOf(this.#blocks, index) : this.#blocks.length;
    for (const { bytes, isReusable } of this.#blocks.splice(0, blocks))
      if (isReusable && this.#spare.length < maxSpareBlocks) this.#spare.push(bytes);
    if (index < this.#next) this.#runs.splice(0, placeOf(this.#runs, index));
    else {
      this.#runs = [];
      this.#next = index;
    }
    this.#first = index;
  }

  /** Adds the entries from `from` up to `end` to `entries`, or those that are in the same block. */
  #takeFromBlock(from: number, end: number, entries: LogEntry[]): void {
    const block = lastAtOrBefore(this.#blocks, from);
    const first = from - block.firstIndex;
    const last = Math.min(end - block.firstIndex, block.ends.length) - 1;
    const start = startOf(block, first);
    // The block may be used again while the entries are still in use.
    const bytes = block.isReusable ? block.bytes.slice(start, block.ends[last]) : block.bytes;
    for (let at = first; at <= last; at++) {
      const index = block.firstIndex + at;
      const command = bytes.subarray(startOf(block, at) - start, block.ends[at]! - start);
      const { term, type } = lastAtOrBefore(this.#runs, index);
      entries.push(type === undefined ? { index, term, command } : { index, term, command, type });
    }
  }

  #blockWithRoom(bytes: number): Block {
    const last = this.#blocks.at(-1);
    const used = last?.ends.at(-1) ?? 0;
    if (last?.isReusable === true && used + bytes <= last.bytes.length) return last;
    const memory = this.#spare.pop() ?? new Uint8Array(blockBytes);
    const block: Block = { firstIndex: this.#next, bytes: memory, ends: [], isReusable: true };
    this.#blocks.push(block);
    return block;
  }
}

function startOf({ ends }: Block, at: number): number {
  return at === 0 ? 0 : ends[at - 1]!;
}

function lastAtOrBefore<T extends { readonly firstIndex: number }>(
  items: readonly T[],
  index: number,
): T {
  return items[placeOf(items, index)]!;
}

/** The place of the last item that begins at or before `index`: mostly the last one. */
function placeOf(items: readonly { readonly firstIndex: number }[], index: number): number {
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
