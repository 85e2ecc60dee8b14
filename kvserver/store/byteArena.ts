import { allocateBytes } from "./freshBytes.js";

/**
 * Memory for many small blocks of bytes, without an object for each. A million typed arrays would
 * take more memory than their content, and slow down every full garbage collection.
 *
 *     slab (256 KiB, one block size)    | block | block | free -> | block | free -> | ... unused |
 *     block                             | i32 owner | content |
 *     free block                        | i32 ~(offset / 16 of the next free block) |
 *     handle of a block               = slab number * 16384 + offset / 16
 *     handle of a large block         = -1 - position in `#large`
 *
 * The content begins 4 bytes after a multiple of 16, so numbers in it can be read as 32-bit and 64-bit
 * words.
 *
 * A block is at most 15 bytes or an eighth larger than requested. Content over 16 KiB gets memory of
 * its own (a large block).
 *
 * An empty slab goes back to the system. So that a few blocks can't keep many slabs alive, at least half
 * of the memory of each size class is in use, except for the slab being filled and the one being emptied.
 * When it is less, each release also moves some blocks out of a slab that is less than half full, and
 * `onMoved` tells the owner the new handle. Nothing moves while blocks are freed in the order in which
 * they were allocated, as those of the history are.
 */
const slabBytes = 262_144;
const unitShift = 4;
const slabShift = 14;
const unitMask = (1 << slabShift) - 1;
const noBlock = 0xffff;
const ownerBytes = 4;
const maxSlabBlockBytes = 16_384;
/** Longer content gets a large block, which is never moved. */
export const maxSlabContentBytes = maxSlabBlockBytes - ownerBytes;
/** Empty slabs kept for reuse; the rest goes back to the system. */
const maxIdleSlabs = 16;
/** Slabs that handles can name: 32 GiB. */
const slabsMaxOfHandles = 1 << (31 - slabShift);
/**
 * Blocks of a sparse slab that one release checks, to move those in use. Four would be enough to keep
 * up with the releases that make slabs sparse.
 */
const blocksPerRelease = 8;
/** The slab being filled and the one being emptied do not count for the use of the memory. */
const slabsExcepted = 2;

/** Tells the owner that was given to `allocate` the new handle of its block. */
export type OnMoved = (owner: number, handle: number) => void;

/** One piece of memory, seen in three ways. */
export interface Memory {
  /** The same as `bytes.buffer`. It is kept here because that getter is slow. */
  readonly buffer: ArrayBufferLike;
  readonly bytes: Uint8Array;
  readonly words: Int32Array;
  readonly doubles: Float64Array;
}

/** Not an object literal: V8 would give some slabs another layout, and compile again and again what uses them. */
class Slab implements Memory {
  readonly buffer: ArrayBufferLike;
  readonly bytes: Uint8Array;
  readonly words: Int32Array;
  readonly doubles: Float64Array;
  readonly id: number;
  sizeClass = 0;
  blockBytes = 0;
  used = 0;
  /** Blocks from this offset on were never used, or were moved to other slabs. */
  fresh = 0;
  /** Offset / 16 of the first free block. */
  free = noBlock;
  /** Neighbours in `#withRoom`. */
  previous: Slab | null = null;
  following: Slab | null = null;

  constructor(id: number) {
    const { buffer, bytes, words, doubles } = newMemory(slabBytes);
    this.buffer = buffer;
    this.bytes = bytes;
    this.words = words;
    this.doubles = doubles;
    this.id = id;
  }
}

export class ByteArena {
  readonly #onMoved: OnMoved;
  readonly #maxSlabs: number;
  readonly #slabs: (Slab | null)[] = [];
  readonly #slabIdsFree: number[] = [];
  readonly #idle: Slab[] = [];
  /** By size class: the slabs with room. Blocks are taken from the first one until it is full. */
  readonly #withRoom = emptyLists();
  /** By size class: the slab that is being emptied. */
  readonly #emptied = emptyLists();
  /** By size class: how many slabs there are, and how many of their blocks are in use. */
  readonly #slabCounts = new Int32Array(sizeClassCount);
  readonly #blocksUsed = new Float64Array(sizeClassCount);
  readonly #large: (Memory | null)[] = [];
  readonly #largeFree: number[] = [];
  #total = 0;

  /** @param maxSlabs most slabs; when all are in use, every new block is a large one. */
  constructor(onMoved: OnMoved, maxSlabs = slabsMaxOfHandles) {
    this.#onMoved = onMoved;
    this.#maxSlabs = maxSlabs;
  }

  /** Bytes taken from the system. */
  get memoryBytes(): number {
    return this.#total;
  }

  /** The part of `maxSlabs` that is in use, from 0 to 1. */
  get fullness(): number {
    const inUse = this.#slabs.length - this.#slabIdsFree.length - this.#idle.length;
    return inUse / this.#maxSlabs;
  }

  /**
   * A block for `size` bytes; its content is arbitrary.
   * @param owner what `onMoved` is told when the block moves, from 0 to 2^31 - 1.
   */
  allocate(size: number, owner: number): number {
    if (size > maxSlabContentBytes) return this.#allocateLarge(size);
    const sizeClass = sizeClassOf(size + ownerBytes);
    const slab = this.#withRoom[sizeClass] ?? this.#openSlab(sizeClass);
    if (slab === null) return this.#allocateLarge(size);
    const offset = takeBlock(slab);
    this.#blocksUsed[sizeClass]!++;
    slab.words[offset >> 2] = owner;
    if (!hasCapacity(slab)) this.#unlink(slab);
    return (slab.id << slabShift) | (offset >> unitShift);
  }

  /** Frees the block, and may move others. */
  release(handle: number): void {
    if (handle < 0) {
      this.#releaseLarge(-1 - handle);
      return;
    }
    const slab = this.#slabs[handle >>> slabShift]!;
    const { sizeClass } = slab;
    if (slab !== this.#emptied[sizeClass] && !hasCapacity(slab)) this.#link(slab);
    giveBlock(slab, handle & unitMask);
    this.#blocksUsed[sizeClass]!--;
    if (slab.used === 0) this.#closeSlab(slab);
    const emptied = this.#emptied[sizeClass] ?? this.#sparseSlab(sizeClass);
    if (emptied !== null) this.#moveSome(emptied);
  }

  /** Tells `onMoved` another owner from now on. */
  setOwner(handle: number, owner: number): void {
    this.memoryOf(handle).words[(this.offsetOf(handle) >> 2) - 1] = owner;
  }

  /** The memory that contains the block, from `offsetOf` on. */
  memoryOf(handle: number): Memory {
    return handle < 0 ? this.#large[-1 - handle]! : this.#slabs[handle >>> slabShift]!;
  }

  offsetOf(handle: number): number {
    return handle < 0 ? ownerBytes : ((handle & unitMask) << unitShift) + ownerBytes;
  }

  /**
   * Whether the block may be overwritten with content of `size` bytes, because a new block would have
   * the same size. A large block may not, so that views of it never change.
   */
  isOverwritable(handle: number, size: number): boolean {
    if (handle < 0 || size > maxSlabContentBytes) return false;
    return this.#slabs[handle >>> slabShift]!.sizeClass === sizeClassOf(size + ownerBytes);
  }

  /** How many bytes the block holds. */
  capacityOf(handle: number): number {
    if (handle < 0) return this.#large[-1 - handle]!.bytes.length - ownerBytes;
    return this.#slabs[handle >>> slabShift]!.blockBytes - ownerBytes;
  }

  #allocateLarge(size: number): number {
    const position = this.#largeFree.pop() ?? this.#large.length;
    const memory = newMemory((ownerBytes + size + 7) & ~7);
    this.#large[position] = memory;
    this.#total += memory.bytes.length;
    return -1 - position;
  }

  #releaseLarge(position: number): void {
    this.#total -= this.#large[position]!.bytes.length;
    this.#large[position] = null;
    this.#largeFree.push(position);
  }

  /** Begins to empty a slab if too little of the size class's memory is in use; otherwise null. */
  #sparseSlab(sizeClass: number): Slab | null {
    const needed = this.#blocksUsed[sizeClass]! * blockBytesOf(sizeClass);
    if (2 * needed >= (this.#slabCounts[sizeClass]! - slabsExcepted) * slabBytes) return null;
    let slab = this.#withRoom[sizeClass]?.following ?? null;
    while (slab !== null && !isSparse(slab)) slab = slab.following;
    if (slab === null) return null;
    this.#unlink(slab);
    this.#emptied[sizeClass] = slab;
    return slab;
  }

  /** Moves those of the last blocks of a slab that are in use to other slabs. */
  #moveSome(slab: Slab): void {
    for (let i = 0; i < blocksPerRelease && slab.used > 0; i++) {
      slab.fresh -= slab.blockBytes;
      const owner = slab.words[slab.fresh >> 2]!;
      if (owner >= 0) this.#moveBlock(slab, slab.fresh + ownerBytes, owner);
    }
    if (slab.used === 0) this.#closeSlab(slab);
  }

  #moveBlock(slab: Slab, offset: number, owner: number): void {
    const size = slab.blockBytes - ownerBytes;
    const handle = this.allocate(size, owner);
    const moved = slab.bytes.subarray(offset, offset + size);
    this.memoryOf(handle).bytes.set(moved, this.offsetOf(handle));
    slab.used--;
    this.#blocksUsed[slab.sizeClass]!--;
    this.#onMoved(owner, handle);
  }

  /** Null when all slabs are in use. */
  #openSlab(sizeClass: number): Slab | null {
    const slab = this.#idle.pop() ?? this.#newSlab();
    if (slab === null) return null;
    slab.sizeClass = sizeClass;
    slab.blockBytes = blockBytesOf(sizeClass);
    slab.fresh = 0;
    slab.free = noBlock;
    this.#slabCounts[sizeClass]!++;
    this.#link(slab);
    return slab;
  }

  #newSlab(): Slab | null {
    const id = this.#slabIdsFree.pop() ?? this.#slabs.length;
    if (id === this.#maxSlabs) return null;
    const slab = new Slab(id);
    this.#slabs[id] = slab;
    this.#total += slabBytes;
    return slab;
  }

  #closeSlab(slab: Slab): void {
    const { sizeClass } = slab;
    if (slab === this.#emptied[sizeClass]) this.#emptied[sizeClass] = null;
    else this.#unlink(slab);
    this.#slabCounts[sizeClass]!--;
    if (this.#idle.length < maxIdleSlabs) {
      this.#idle.push(slab);
      return;
    }
    this.#slabs[slab.id] = null;
    this.#slabIdsFree.push(slab.id);
    this.#total -= slabBytes;
  }

  /** Inserts after the first slab, which stays the first until it is full. */
  #link(slab: Slab): void {
    const first = this.#withRoom[slab.sizeClass]!;
    if (first === null) {
      this.#withRoom[slab.sizeClass] = slab;
      return;
    }
    slab.previous = first;
    slab.following = first.following;
    if (first.following !== null) first.following.previous = slab;
    first.following = slab;
  }

  #unlink(slab: Slab): void {
    const { previous, following } = slab;
    if (previous === null) this.#withRoom[slab.sizeClass] = following;
    else previous.following = following;
    if (following !== null) following.previous = previous;
    slab.previous = null;
    slab.following = null;
  }
}

function newMemory(length: number): Memory {
  const bytes = allocateBytes(length);
  const { buffer } = bytes;
  return { buffer, bytes, words: new Int32Array(buffer), doubles: new Float64Array(buffer) };
}

function emptyLists(): (Slab | null)[] {
  return Array.from({ length: sizeClassCount }, () => null);
}

function hasCapacity(slab: Slab): boolean {
  return slab.free !== noBlock || slab.fresh + slab.blockBytes <= slabBytes;
}

function isSparse(slab: Slab): boolean {
  return 2 * slab.used * slab.blockBytes < slab.fresh;
}

function takeBlock(slab: Slab): number {
  slab.used++;
  if (slab.free === noBlock) {
    const offset = slab.fresh;
    slab.fresh += slab.blockBytes;
    return offset;
  }
  const offset = slab.free << unitShift;
  slab.free = ~slab.words[offset >> 2]!;
  return offset;
}

function giveBlock(slab: Slab, unit: number): void {
  slab.used--;
  slab.words[unit << (unitShift - 2)] = ~slab.free;
  slab.free = unit;
}

/** Sizes 16, 32, ... 128, then eight steps to each doubling up to `maxSlabBlockBytes`. */
function sizeClassOf(size: number): number {
  if (size <= 128) return size === 0 ? 0 : (size - 1) >> 4;
  const doubling = 31 - Math.clz32(size - 1);
  return 8 * (doubling - 6) + (((size - 1) >> (doubling - 3)) & 7);
}

function blockBytesOf(sizeClass: number): number {
  if (sizeClass < 8) return (sizeClass + 1) << 4;
  const doubling = (sizeClass >> 3) + 6;
  return ((sizeClass & 7) + 9) << (doubling - 3);
}

const sizeClassCount = sizeClassOf(maxSlabBlockBytes) + 1;
