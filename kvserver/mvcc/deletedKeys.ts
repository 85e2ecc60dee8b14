import { compareBytes } from "../../lib/bytes.js";
import { keysPerStep } from "../../lib/scheduler.js";
import { Heap } from "./heap.js";
import type { History } from "./history.js";
import { noBlock } from "./versions.js";

/** The unread part of a run of deletions. */
interface Run {
  next: number;
  remaining: number;
}

/** The keys in a range that were deleted after a given revision, in key order. Merges the history's sorted runs. */
export class DeletedKeys {
  readonly #history: History;
  /** 1 for ascending order, -1 for descending order. */
  readonly #direction: number;
  /** Ordered by their next key. */
  readonly #runs: Heap<Run>;
  /** Runs are found back to front. The events in [`#low`, `#high`) and from `#end` on have not been searched yet. */
  #low = 0;
  #high = 0;
  #end: number;
  /** Fixed at the first key, so that a reader is not charged for merging what others delete while it reads. */
  #workPerKey: number | undefined;

  constructor(history: History, revision: number, reverse: boolean) {
    this.#history = history;
    this.#direction = reverse ? -1 : 1;
    this.#runs = new Heap(
      (a, b) =>
        this.#direction * compareBytes(history.keyDeletedBy(a.next), history.keyDeletedBy(b.next)) <
        0,
    );
    this.#end = history.after(revision);
  }

  /** True if `search` has seen all events. */
  get isUpToDate(): boolean {
    return this.#low === this.#high && this.#end === this.#history.end;
  }

  /** Searches a bounded number of runs for deletions in [`from`, `end`). Returns false if runs remain. */
  search(from: Uint8Array, end: Uint8Array | null): boolean {
    const history = this.#history;
    for (let searched = 0; searched < keysPerStep && !this.isUpToDate;) {
      if (this.#low === this.#high) {
        this.#low = this.#end;
        this.#high = this.#end = history.end;
      }
      const runEnd = this.#high;
      const runStart = history.runStart(runEnd - 1, this.#low);
      this.#high = runStart;
      if (history.deletedBy(runStart) === noBlock) continue;
      searched++;
      const low = history.lowerBound(from, runStart, runEnd);
      const high = end === null ? runEnd : history.lowerBound(end, low, runEnd);
      if (low < high)
        this.#runs.push({ next: this.#direction > 0 ? low : high - 1, remaining: high - low });
    }
    return this.isUpToDate;
  }

  /** Returns the final version of the next deleted key, or `noBlock`. A key appears once per deletion. */
  first(): number {
    const run = this.#runs.first();
    return run === undefined ? noBlock : this.#history.deletedBy(run.next);
  }

  /** Removes the next key. Returns the work of restoring the order, in units of reading one key. */
  shift(): number {
    const run = this.#runs.shift()!;
    run.next += this.#direction;
    if (--run.remaining > 0) this.#runs.push(run);
    return (this.#workPerKey ??= this.#runs.height >> 1);
  }
}
