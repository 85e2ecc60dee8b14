/**
 * Skip list nodes, stored as rows of 32-bit integers in typed arrays so that the garbage collector does not have to
 * trace them. A row fills one cache line and holds everything a search needs: the key prefix and the links for the
 * lowest four levels. One node in 256 is taller and stores its remaining links in a tower.
 *
 *     row    | key's first 28 bytes | block | key length | next free | epoch | next * 4 | tower |
 *     tower  | links | next at level 4 | next at level 5 | ...
 *
 * Node 0 is the head. As a link value, 0 marks the end of the list.
 */
const rowShift = 4;
const nodesPerPageShift = 12;
const nodesPerPage = 1 << nodesPerPageShift;
const rowMask = nodesPerPage - 1;
const towerPageShift = 12;
const towerPageInts = 1 << towerPageShift;
const towerMask = towerPageInts - 1;

/** Height of the head node, sufficient for 4^16 nodes. */
export const maxLevels = 16;
/** Length of the inline key prefix, in 32-bit words. */
export const prefixInts = 7;
export const prefixBytes = 4 * prefixInts;

const blockField = 7;
const keyLengthField = 8;
const nextFreeField = 9;
const epochField = 10;
const nextField = 11;
const towerField = 15;
const levelsInRow = towerField - nextField;

export class SkipListNodes {
  readonly #pages: Int32Array[] = [];
  readonly #towerPages: Int32Array[] = [];
  /** Head of the free list, or 0. It is linked through the rows, because growing a large array causes a pause. */
  #firstFree = 0;
  /** Free lists of towers, indexed by link count. */
  readonly #towersFree: number[][] = Array.from({ length: maxLevels }, () => []);
  #nodesUsed = 0;
  /** Next free offset in the tower pages. Offset 0 is reserved for nodes without a tower. */
  #towerEnd = 1;

  constructor() {
    this.create(maxLevels);
  }

  /** Total allocated memory, in bytes. */
  get memoryBytes(): number {
    const nodes = this.#pages.length * (nodesPerPage << (rowShift + 2));
    return nodes + this.#towerPages.length * towerPageInts * 4;
  }

  /** Allocates a zero-initialized node with `height` levels. */
  create(height: number): number {
    const node = this.#firstFree || this.#nodesUsed++;
    if (this.#firstFree !== 0) this.#firstFree = this.#field(node, nextFreeField);
    if (node >> nodesPerPageShift === this.#pages.length) {
      this.#pages.push(new Int32Array(nodesPerPage << rowShift));
    }
    const row = getRowOffset(node);
    const page = this.#getPage(node);
    page.fill(0, row, row + (1 << rowShift));
    if (height > levelsInRow) page[row + towerField] = this.#createTower(height - levelsInRow);
    return node;
  }

  destroy(node: number): void {
    const tower = this.#field(node, towerField);
    if (tower !== 0) this.#towersFree[this.#towerInt(tower)]?.push(tower);
    this.#setField(node, nextFreeField, this.#firstFree);
    this.#firstFree = node;
  }

  next(node: number): number {
    return this.#field(node, nextField);
  }

  /** Returns the node's successor on `level`, which must be below the node's height. */
  nextAt(node: number, level: number): number {
    if (level < levelsInRow) return this.#field(node, nextField + level);
    return this.#towerInt(this.#field(node, towerField) + 1 + level - levelsInRow);
  }

  setNextAt(node: number, level: number, next: number): void {
    if (level < levelsInRow) {
      this.#setField(node, nextField + level, next);
      return;
    }
    const at = this.#field(node, towerField) + 1 + level - levelsInRow;
    this.#towerPages[at >> towerPageShift]![at & towerMask] = next;
  }

  setPrefix(node: number, prefix: Int32Array): void {
    this.#getPage(node).set(prefix, getRowOffset(node));
  }

  /** Returns a negative number if the node's key prefix sorts before `prefix`. */
  comparePrefix(node: number, prefix: Int32Array): number {
    const page = this.#getPage(node);
    const row = getRowOffset(node);
    for (let i = 0; i < prefixInts; i++) {
      const own = page[row + i]!;
      const other = prefix[i]!;
      if (own !== other) return own < other ? -1 : 1;
    }
    return 0;
  }

  /** Returns the block of the key's latest version. */
  block(node: number): number {
    return this.#field(node, blockField);
  }

  setBlock(node: number, block: number): void {
    this.#setField(node, blockField, block);
  }

  keyLength(node: number): number {
    return this.#field(node, keyLengthField);
  }

  setKeyLength(node: number, length: number): void {
    this.#setField(node, keyLengthField, length);
  }

  /** Returns the snapshot epoch in which the node was last modified, or 0. Used for copy-on-write. */
  epoch(node: number): number {
    return this.#field(node, epochField);
  }

  setEpoch(node: number, epoch: number): void {
    this.#setField(node, epochField, epoch);
  }

  #getPage(node: number): Int32Array {
    return this.#pages[node >> nodesPerPageShift]!;
  }

  #field(node: number, field: number): number {
    return this.#getPage(node)[getRowOffset(node) + field]!;
  }

  #setField(node: number, field: number, value: number): void {
    this.#getPage(node)[getRowOffset(node) + field] = value;
  }

  #towerInt(at: number): number {
    return this.#towerPages[at >> towerPageShift]![at & towerMask]!;
  }

  #createTower(links: number): number {
    const tower = this.#towersFree[links]?.pop() ?? this.#reserveTower(links + 1);
    const page = this.#towerPages[tower >> towerPageShift]!;
    const at = tower & towerMask;
    page[at] = links;
    page.fill(0, at + 1, at + 1 + links);
    return tower;
  }

  /** Reserves space for a tower, starting a new page if it does not fit in the current one. */
  #reserveTower(ints: number): number {
    const left = towerPageInts - (this.#towerEnd & towerMask);
    if (ints > left) this.#towerEnd += left;
    const tower = this.#towerEnd;
    if (tower >> towerPageShift === this.#towerPages.length) {
      this.#towerPages.push(new Int32Array(towerPageInts));
    }
    this.#towerEnd += ints;
    return tower;
  }
}

/**
 * Fills `prefix` with the key's leading bytes, zero-padded. The words are encoded so that signed integer comparison
 * matches lexicographic byte order.
 */
export function readPrefix(key: Uint8Array, prefix: Int32Array): void {
  for (let i = 0; i < prefixInts; i++) {
    const at = 4 * i;
    const word = at + 4 <= key.length ? wordAt(key, at) : lastWord(key, at);
    prefix[i] = word ^ 0x80000000;
  }
}

function wordAt(key: Uint8Array, at: number): number {
  return (key[at]! << 24) | (key[at + 1]! << 16) | (key[at + 2]! << 8) | key[at + 3]!;
}

function lastWord(key: Uint8Array, from: number): number {
  let word = 0;
  for (let at = from; at < key.length; at++) word |= key[at]! << (24 - 8 * (at - from));
  return word;
}

function getRowOffset(node: number): number {
  return (node & rowMask) << rowShift;
}
