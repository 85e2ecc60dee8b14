import { rethrow } from "./clerkError.js";

/** Supplies batches of items to an `ItemStream`. */
export interface ItemSource<Item> {
  /** Returns the next batch, or null at the end. Never called concurrently or after an error. */
  next(): Promise<readonly Item[] | null>;
  /**
   * Returns the next item if that needs no waiting. It spares a source that can't hand out items in advance a batch for
   * each. Never called while `next` is pending, and must not throw.
   */
  takeReady?(): Item | undefined;
  /** Called when the consumer stops iterating. A pending `next` must settle promptly. */
  end(): void;
  /** Called by `toArray`. All remaining batches form one result, so they share a deadline and a revision. */
  beginCollecting?(): void;
}

/** Single-use async iterator over items that arrive in batches. */
export class ItemStream<Item> implements AsyncIterableIterator<Item, undefined> {
  readonly #source: ItemSource<Item>;
  #items: readonly Item[] = [];
  #taken = 0;
  #filling: Promise<void> | null = null;
  #ended = false;

  /** @internal */
  constructor(source: ItemSource<Item>) {
    this.#source = source;
  }

  /** Returns the stream itself, so a second loop does not start over. */
  [Symbol.asyncIterator](): this {
    return this;
  }

  /** Resolves to the next item, fetching a batch if necessary. Rejects with a `ClerkError` if that fails. */
  next(): Promise<IteratorResult<Item, undefined>> {
    if (this.#filling !== null || this.#ended) return this.#nextLater();
    if (this.#taken < this.#items.length)
      return Promise.resolve({ value: this.#items[this.#taken++]!, done: false });
    const value = this.#source.takeReady?.();
    return value === undefined ? this.#nextLater() : Promise.resolve({ value, done: false });
  }

  /** Ends the stream and cancels its requests. `for await` calls this when the loop exits early. */
  return(): Promise<IteratorResult<Item, undefined>> {
    this.#finish();
    return Promise.resolve({ value: undefined, done: true });
  }

  /** Collects all remaining items, within one `timeoutMs`. Use it only on finite streams. */
  async toArray(): Promise<Item[]> {
    const items: Item[] = [];
    this.#source.beginCollecting?.();
    // Drain whole batches, because `for await` would cost a microtask per item.
    for (;;) {
      while (this.#taken < this.#items.length) items.push(this.#items[this.#taken++]!);
      if (this.#ended) return items;
      await (this.#filling ??= this.#fill());
    }
  }

  async #nextLater(): Promise<IteratorResult<Item, undefined>> {
    while (this.#taken === this.#items.length) {
      if (this.#ended) return { value: undefined, done: true };
      await (this.#filling ??= this.#fill());
    }
    return { value: this.#items[this.#taken++]!, done: false };
  }

  async #fill(): Promise<void> {
    try {
      const items = await this.#source.next();
      if (items === null) this.#finish();
      else if (!this.#ended) this.#setItems(items);
    } catch (error) {
      // Suppress the error if the consumer has already called `return`.
      const isWanted = !this.#ended;
      this.#finish();
      if (isWanted) rethrow(error);
    } finally {
      this.#filling = null;
    }
  }

  #setItems(items: readonly Item[]): void {
    this.#items = items;
    this.#taken = 0;
  }

  #finish(): void {
    this.#setItems([]);
    if (this.#ended) return;
    this.#ended = true;
    this.#source.end();
  }
}

export function mapItems<From, To>(
  source: ItemSource<From>,
  map: (item: From) => To,
): ItemSource<To> {
  return {
    next: async () => (await source.next())?.map(map) ?? null,
    end: () => source.end(),
    beginCollecting: () => source.beginCollecting?.(),
  };
}
