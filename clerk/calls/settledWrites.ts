import { LinkedList } from "../../lib/linkedList.js";

/** The span of the settled writes of one key. Times are those of the clock in `PendingKeys`. */
interface Span {
  readonly startedAt: number;
  readonly settledAt: number;
}

/**
 * Remembers the keys of the writes that were pending when a call of `transact` began, until that call has ended. If each
 * call copied the pending keys instead, a burst of calls behind a backlog would take quadratic time.
 */
export class SettledWrites {
  /** When each call in progress began. */
  readonly #calls = new LinkedList<number>();
  #latestCallAt = 0;
  /** By the Latin-1 text of the key, in the order of `settledAt`. */
  readonly #spans = new Map<string, Span>();

  /** Returns the function to call when the call has ended. */
  addCall(calledAt: number): () => void {
    const link = this.#calls.add(calledAt);
    this.#latestCallAt = calledAt;
    return () => {
      const wasOldest = link === this.#calls.first;
      this.#calls.remove(link);
      if (wasOldest) this.#dropBefore(this.#calls.first?.item ?? Infinity);
    };
  }

  addWrite(names: readonly string[], startedAt: number, settledAt: number): void {
    if (this.#calls.size === 0 || startedAt > this.#latestCallAt) return;
    for (const name of names) {
      const first = Math.min(startedAt, this.#spans.get(name)?.startedAt ?? Infinity);
      this.#spans.delete(name);
      this.#spans.set(name, { startedAt: first, settledAt });
    }
  }

  /** Whether a write of the key may have been pending at `calledAt`. */
  includes(name: string, calledAt: number): boolean {
    const span = this.#spans.get(name);
    return span !== undefined && span.startedAt < calledAt && span.settledAt > calledAt;
  }

  #dropBefore(time: number): void {
    for (const [name, { settledAt }] of this.#spans) {
      if (settledAt > time) break;
      this.#spans.delete(name);
    }
  }
}
