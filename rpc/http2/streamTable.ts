/** More places than clients have calls in flight on one connection. */
const maxSlots = 1024;

/**
 * The open streams of one connection, by id.
 *
 * A Map alone would do, but with thousands of short streams a second V8 keeps replacing its table, and the old
 * tables keep ended streams and their requests alive until the next full garbage collection. So a new stream gets
 * a place in a ring, and moves to the Map only if it is still open when a later stream needs that place.
 */
export class StreamTable<Stream extends { readonly id: number }> {
  /** Its length is a power of two. */
  #ring: (Stream | null)[] = [null];
  #inRing = 0;
  readonly #older = new Map<number, Stream>();

  get size(): number {
    return this.#inRing + this.#older.size;
  }

  get(id: number): Stream | undefined {
    const stream = this.#ring[this.#placeOf(id)];
    return stream?.id === id ? stream : this.#older.get(id);
  }

  add(stream: Stream): void {
    if (this.#inRing === this.#ring.length && this.#inRing < maxSlots) this.#grow();
    const place = this.#placeOf(stream.id);
    const before = this.#ring[place]!;
    if (before === null) this.#inRing++;
    else this.#older.set(before.id, before);
    this.#ring[place] = stream;
  }

  /** Does nothing for a stream that was deleted before. */
  delete(stream: Stream): void {
    const place = this.#placeOf(stream.id);
    if (this.#ring[place] !== stream) return void this.#older.delete(stream.id);
    this.#ring[place] = null;
    this.#inRing--;
  }

  /** A copy, so that streams may end while it is read. */
  all(): Stream[] {
    return [...this.#older.values(), ...this.#ring.filter((stream) => stream !== null)];
  }

  /** The ids of a client's streams are odd. */
  #placeOf(id: number): number {
    return (id >>> 1) & (this.#ring.length - 1);
  }

  #grow(): void {
    const full = this.#ring;
    this.#ring = Array.from({ length: 2 * full.length }, () => null);
    for (const stream of full) this.#ring[this.#placeOf(stream!.id)] = stream;
  }
}
