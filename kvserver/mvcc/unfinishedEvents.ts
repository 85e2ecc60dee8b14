import { ByteArena } from "./byteArena.js";
import { ByteHash } from "./byteHash.js";
import { HashIndex } from "./hashIndex.js";

/** A block is `i32 event ID | i32 key length | key`. */
const headBytes = 8;
/** As a handle, this value never occurs. */
const reservedBit = 1 << 31;

/**
 * While a history is restored: the events whose new version has not been loaded yet, by key. There can be millions, so
 * they are kept outside the JavaScript heap. Memory is freed only when the whole object is dropped.
 */
export class UnfinishedEvents {
  readonly #arena = new ByteArena(() => {});
  readonly #index = new HashIndex();
  readonly #hasher = new ByteHash();
  #size = 0;

  get size(): number {
    return this.#size;
  }

  /** @param key must not be present. */
  add(key: Uint8Array, eventId: number): void {
    const block = this.#arena.allocate(headBytes + key.length, 0);
    const { bytes, words } = this.#arena.getMemory(block);
    const offset = this.#arena.getOffset(block);
    words[offset >> 2] = eventId;
    words[(offset >> 2) + 1] = key.length;
    bytes.set(key, offset + headBytes);
    // The index reserves 0, which is a valid handle.
    this.#index.add(this.#hasher.hash(key), block ^ reservedBit);
    this.#size++;
  }

  /** Removes the key and returns its event's ID, or null if the key is not present. */
  take(key: Uint8Array): number | null {
    const hash = this.#hasher.hash(key);
    for (let id = this.#index.first(hash); id !== 0; id = this.#index.next()) {
      const { bytes, words } = this.#arena.getMemory(id ^ reservedBit);
      const offset = this.#arena.getOffset(id ^ reservedBit);
      if (words[(offset >> 2) + 1] !== key.length) continue;
      let same = 0;
      while (same < key.length && bytes[offset + headBytes + same] === key[same]) same++;
      if (same < key.length) continue;
      this.#index.remove(hash, id);
      this.#size--;
      return words[offset >> 2]!;
    }
    return null;
  }
}
