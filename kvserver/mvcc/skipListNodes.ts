/**
 * Skip list nodes, one per key, stored as rows of 32-bit integers in typed arrays so that the garbage collector does
 * not have to trace them. A node keeps its ID for as long as its key exists.
 *
 *     row    | block | epoch | next |
 *
 * Node 0 is the head. As a link value, 0 marks the end of the list.
 */
const pageShift = 12;
const nodesPerPage = 1 << pageShift;
const rowMask = nodesPerPage - 1;

const blockField = 0;
const epochField = 1;
const nextField = 2;
const rowInts = 3;

export class SkipListNodes {
  readonly #pages = [new Int32Array(nodesPerPage * rowInts)];
  /** Head of the free list, or 0. It is linked through the rows, because growing a large array causes a pause. */
  #firstFree = 0;
  #nodesUsed = 1;

  /** Total allocated memory, in bytes. */
  get memoryBytes(): number {
    return this.#pages.length * nodesPerPage * rowInts * 4;
  }

  /** Creates a node and links it after `previous`. */
  insertAfter(previous: number): number {
    const node = this.#firstFree || this.#nodesUsed++;
    if (this.#firstFree !== 0) this.#firstFree = this.next(node);
    if (node >> pageShift === this.#pages.length)
      this.#pages.push(new Int32Array(nodesPerPage * rowInts));
    this.setEpoch(node, 0);
    this.#setField(node, nextField, this.next(previous));
    this.#setField(previous, nextField, node);
    return node;
  }

  /** Unlinks and frees the node that follows `previous`. */
  removeAfter(previous: number): void {
    const node = this.next(previous);
    this.#setField(previous, nextField, this.next(node));
    this.#setField(node, nextField, this.#firstFree);
    this.#firstFree = node;
  }

  next(node: number): number {
    return this.#field(node, nextField);
  }

  /** Returns the block of the key's latest version. */
  block(node: number): number {
    return this.#field(node, blockField);
  }

  setBlock(node: number, block: number): void {
    this.#setField(node, blockField, block);
  }

  /** Returns the snapshot epoch in which the node was last modified, or 0. Used for copy-on-write. */
  epoch(node: number): number {
    return this.#field(node, epochField);
  }

  setEpoch(node: number, epoch: number): void {
    this.#setField(node, epochField, epoch);
  }

  #field(node: number, field: number): number {
    return this.#pages[node >> pageShift]![(node & rowMask) * rowInts + field]!;
  }

  #setField(node: number, field: number, value: number): void {
    this.#pages[node >> pageShift]![(node & rowMask) * rowInts + field] = value;
  }
}
