/** Maximum ring size, above the typical number of in-flight calls per connection. */
const maxSlots = 1024;

/**
 * The open streams of one connection, indexed by ID.
 *
 * With thousands of short streams per second, V8 keeps rehashing a Map, and the old tables retain closed streams and
 * their requests until the next full garbage collection. New streams therefore go into a ring buffer, and move to the
 * Map only if they are still open when a later stream needs their slot.
 */
export class StreamTable<Stream extends { readonly id: number }> {
  /** Ring buffer whose length is a power of two. */
  #ring: (Stream | null)[] = [null];
  #inRing = 0;
  readonly #older = new Map<number, Stream>();

  get size(): number {
    return this.#inRing + this.#older.size;
  }

  get(id: number): Stream | undefined {
    const stream = this.#ring[this.#getSlot(id)];
    return stream?.id === id ? stream : this.#older.get(id);
  }

  add(stream: Stream): void {
    if (this.#inRing === this.#ring.length && this.#inRing < maxSlots) this.#grow();
    const slot = this.#getSlot(stream.id);
    const before = this.#ring[slot]!;
    if (before === null) this.#inRing++;
    else this.#older.set(before.id, before);
    this.#ring[slot] = stream;
  }

  /** No-op if the stream was already deleted. */
  delete(stream: Stream): void {
    const slot = this.#getSlot(stream.id);
    if (this.#ring[slot] !== stream) return void this.#older.delete(stream.id);
    this.#ring[slot] = null;
    this.#inRing--;
  }

  /** Returns a copy, so streams may be deleted during iteration. */
  all(): Stream[] {
    return [...this.#older.values(), ...this.#ring.filter((stream) => stream !== null)];
  }

  /** Client stream IDs are odd, so the lowest bit is dropped. */
  #getSlot(id: number): number {
    return (id >>> 1) & (this.#ring.length - 1);
  }

  #grow(): void {
    const full = this.#ring;
    this.#ring = Array.from({ length: 2 * full.length }, () => null);
    for (const stream of full) this.#ring[this.#getSlot(stream!.id)] = stream;
  }
}
