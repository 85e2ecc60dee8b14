import { Heap } from "./heap.js";
import type { History } from "./history.js";
import { noBlock, type Versions } from "./versions.js";

/** The keys in a range that existed at a given revision and have since been deleted. */
export class DeletedKeys {
  readonly #versions: Versions;
  readonly #history: History;
  readonly #revision: number;
  readonly #reverse: boolean;
  /** Delete events, ordered by key. */
  readonly #events: Heap<number>;
  /** The next history event to scan. */
  #next: number;
  /** Iterator over the sorted delete events of the latest revision. They are merged into `#events` one at a time. */
  #sorted: Iterator<number, void> | null = null;
  #nextSorted = -1;

  constructor(versions: Versions, history: History, revision: number, reverse: boolean) {
    this.#versions = versions;
    this.#history = history;
    this.#revision = revision;
    this.#reverse = reverse;
    const sign = reverse ? -1 : 1;
    this.#events = new Heap((a, b) => sign * Buffer.compare(this.#getKey(a), this.#getKey(b)) < 0);
    this.#next = history.after(revision);
  }

  /** True if `search` has scanned all events. */
  get isUpToDate(): boolean {
    return this.#next === this.#history.end;
  }

  /** Scans up to `maxEvents` events for deletions in [`from`, `end`). Returns false if events remain. */
  search(from: Uint8Array, end: Uint8Array | null, maxEvents: number): boolean {
    if (this.#sorted === null && this.#history.isInLatestRevision(this.#next)) {
      this.#sorted = this.#history.deletions(this.#next, from, end, this.#reverse);
      this.#next = this.#history.end;
      this.#takeSorted();
      return true;
    }
    const last = Math.min(this.#history.end, this.#next + maxEvents);
    for (; this.#next < last; this.#next++) {
      const block = this.#history.deletedBy(this.#next);
      if (block === noBlock || this.#versions.createRevision(block) > this.#revision) continue;
      const key = this.#versions.key(block);
      if (Buffer.compare(key, from) < 0) continue;
      if (end === null || Buffer.compare(key, end) < 0) this.#events.push(this.#next);
    }
    return last === this.#history.end;
  }

  /** Returns the final version of the next deleted key in iteration order, or `noBlock`. */
  first(): number {
    const event = this.#events.first();
    return event === undefined ? noBlock : this.#history.deletedBy(event);
  }

  shift(): void {
    if (this.#events.shift() === this.#nextSorted) this.#takeSorted();
  }

  #takeSorted(): void {
    const sorted = this.#sorted!;
    for (let { value } = sorted.next(); value !== undefined; { value } = sorted.next()) {
      if (this.#versions.createRevision(this.#history.deletedBy(value)) > this.#revision) continue;
      this.#nextSorted = value;
      return this.#events.push(value);
    }
  }

  #getKey(event: number): Uint8Array {
    return this.#versions.key(this.#history.deletedBy(event));
  }
}
