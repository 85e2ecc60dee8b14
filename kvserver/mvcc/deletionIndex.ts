import { randomInt } from "node:crypto";
import { findFirst } from "../../lib/binarySearch.js";
import { allocatePages } from "../../lib/systemMemory.js";
import { toEventId, type EventRing } from "./eventRing.js";
import type { Versions } from "./versions.js";

export const noNode = -1;

/** A direction in key order. It is also the field that holds a node's child on that side. */
export type Side = typeof left | typeof right;
export const left = 0;
export const right = 1;
const parentField = 2;
const priorityField = 3;
const eventField = 4;
/** The ID of the latest event in the node's subtree. */
const latestField = 5;
/** The deleted version. The event has it too, but reading it there would cost a search one more cache miss per level. */
const blockField = 6;
const intsPerNode = 7;

const pageShift = 12;
const nodesPerPage = 1 << pageShift;
const pageMask = nodesPerPage - 1;
const nodeMask = (1 << 30) - 1;
/** Node IDs start just below their limit, to expose wraparound bugs. */
const firstNode = nodeMask + 1 - nodesPerPage;

/**
 * The history's deletions, ordered by key and then by event. It lets a read of a past revision find the deleted keys of
 * its range without visiting any others.
 *
 * It is a treap (Seidel and Aragon, 1996): a search tree that is also a heap of random priorities, which keeps it
 * balanced. Each node knows the latest event in its subtree, so a search for the deletions from event `since` on skips
 * subtrees of older ones. Nodes are added and removed in event order, so they are stored in a queue of pages.
 */
export class DeletionIndex {
  readonly #events: EventRing;
  readonly #versions: Versions;
  readonly #pages: Int32Array[] = [];
  /** The first node of the first page. */
  #pagesBegin = firstNode;
  /** The nodes are [`#begin`, `#end`), modulo 2^30. */
  #begin = firstNode;
  #end = firstNode;
  #root = noNode;
  /** The state of a xorshift generator. Its seed is secret, so that clients can't unbalance the tree. */
  #random = randomInt(1, 2 ** 31);
  #addedCount = 0;

  constructor(events: EventRing, versions: Versions) {
    this.#events = events;
    this.#versions = versions;
  }

  /** The number of deletions that were ever added. */
  get addedCount(): number {
    return this.#addedCount;
  }

  get memoryBytes(): number {
    return this.#pages.length * nodesPerPage * intsPerNode * 4;
  }

  /** Returns the version that the node's event deleted. */
  block(node: number): number {
    return this.#get(node, blockField);
  }

  /** Returns a negative number if the node's key sorts before `key`. */
  compareKey(node: number, key: Uint8Array): number {
    return this.#versions.compareKey(this.block(node), key, 0);
  }

  /** Adds a deletion, which must be the latest event. */
  add(event: number): void {
    const block = this.#events.before(event);
    const key = this.#versions.key(block);
    const id = toEventId(event);
    const node = this.#allocate(id, block);
    if (!this.#attachAfterPrevious(node, key)) this.#attach(node, key);
    for (let above = node; above !== noNode; above = this.#get(above, parentField))
      this.#set(above, latestField, id);
    while (node !== this.#root && this.#outranks(node, this.#get(node, parentField)))
      this.#rotateUp(node);
    this.#addedCount++;
  }

  /** Called when the arena relocates the version that `event` deleted. */
  moved(event: number, block: number): void {
    const toNode = (position: number): number => (this.#begin + position) & nodeMask;
    const count = (this.#end - this.#begin) & nodeMask;
    const position = findFirst(0, count, (at) => this.#isSince(toNode(at), event));
    this.#set(toNode(position), blockField, block);
  }

  /** Removes the oldest deletion, whose event must still be in the ring. */
  shift(): void {
    const node = this.#begin;
    for (;;) {
      const low = this.#get(node, left);
      const high = this.#get(node, right);
      if (low === noNode || high === noNode) {
        this.#replace(node, low === noNode ? high : low);
        break;
      }
      this.#rotateUp(this.#outranks(low, high) ? low : high);
    }
    this.#begin = (node + 1) & nodeMask;
    if ((this.#begin & pageMask) !== 0) return;
    this.#pages.shift();
    this.#pagesBegin = this.#begin;
  }

  /**
   * Of the deletions from event `since` on, returns the first whose key is >= `key` (`right`), or the last whose key is
   * < `key` (`left`). A null key sorts after all others.
   */
  seek(key: Uint8Array | null, side: Side, since: number): number {
    let nearest = noNode;
    for (let node = this.#root; this.#hasAny(node, since);) {
      const toKey = key === null || this.compareKey(node, key) < 0 ? right : left;
      if (toKey !== side) nearest = node;
      node = this.#get(node, toKey);
    }
    if (nearest === noNode || this.#isSince(nearest, since)) return nearest;
    return this.step(nearest, side, since);
  }

  /** Returns the nearest deletion on one side of `from`, among those from event `since` on. */
  step(from: number, side: Side, since: number): number {
    for (let node = from; ;) {
      const child = this.#get(node, side);
      if (this.#hasAny(child, since)) return this.#findOutermost(child, opposite(side), since);
      let parent = this.#get(node, parentField);
      while (parent !== noNode && this.#get(parent, side) === node) {
        node = parent;
        parent = this.#get(node, parentField);
      }
      if (parent === noNode || this.#isSince(parent, since)) return parent;
      node = parent;
    }
  }

  /** The subtree must have a deletion from event `since` on. */
  #findOutermost(subtree: number, side: Side, since: number): number {
    for (let node = subtree; ;) {
      const child = this.#get(node, side);
      if (this.#hasAny(child, since)) node = child;
      else if (this.#isSince(node, since)) return node;
      else node = this.#get(node, opposite(side));
    }
  }

  #isSince(node: number, since: number): boolean {
    return this.#getEvent(node, eventField) >= since;
  }

  #hasAny(subtree: number, since: number): boolean {
    return subtree !== noNode && this.#getEvent(subtree, latestField) >= since;
  }

  // --- changing the tree

  #allocate(eventId: number, block: number): number {
    const node = this.#end;
    if ((node & pageMask) === 0) this.#pages.push(newPage());
    this.#end = (node + 1) & nodeMask;
    this.#random ^= this.#random << 13;
    this.#random ^= this.#random >>> 17;
    this.#random ^= this.#random << 5;
    this.#set(node, left, noNode);
    this.#set(node, right, noNode);
    this.#set(node, priorityField, this.#random);
    this.#set(node, eventField, eventId);
    this.#set(node, blockField, block);
    return node;
  }

  /** Spares a range delete the search for each key. Returns false unless the node directly follows the previous one. */
  #attachAfterPrevious(node: number, key: Uint8Array): boolean {
    const previous = (node - 1) & nodeMask;
    if (this.#root === noNode || this.compareKey(previous, key) > 0) return false;
    const next = this.step(previous, right, 0);
    if (next !== noNode && this.compareKey(next, key) <= 0) return false;
    if (this.#get(previous, right) === noNode) this.#link(previous, right, node);
    else this.#link(next, left, node);
    return true;
  }

  /** Makes the node a leaf, after all earlier deletions of its key. */
  #attach(node: number, key: Uint8Array): void {
    let parent = noNode;
    let side: Side = left;
    for (let child = this.#root; child !== noNode; child = this.#get(parent, side)) {
      parent = child;
      side = this.compareKey(parent, key) <= 0 ? right : left;
    }
    this.#link(parent, side, node);
  }

  #outranks(node: number, other: number): boolean {
    return this.#get(node, priorityField) > this.#get(other, priorityField);
  }

  /** Moves a node above its parent, and keeps the order. */
  #rotateUp(node: number): void {
    const parent = this.#get(node, parentField);
    const side = this.#get(parent, left) === node ? left : right;
    this.#replace(parent, node);
    this.#link(parent, side, this.#get(node, opposite(side)));
    this.#link(node, opposite(side), parent);
    this.#set(node, latestField, this.#get(parent, latestField));
    const latest = Math.max(
      this.#getEvent(parent, eventField),
      this.#getLatest(this.#get(parent, left)),
      this.#getLatest(this.#get(parent, right)),
    );
    this.#set(parent, latestField, toEventId(latest));
  }

  #getLatest(subtree: number): number {
    return subtree === noNode ? 0 : this.#getEvent(subtree, latestField);
  }

  /** Puts `subtree` where `node` is. */
  #replace(node: number, subtree: number): void {
    const parent = this.#get(node, parentField);
    const side = parent !== noNode && this.#get(parent, right) === node ? right : left;
    this.#link(parent, side, subtree);
  }

  /** Without a parent, `child` becomes the root. */
  #link(parent: number, side: Side, child: number): void {
    if (parent === noNode) this.#root = child;
    else this.#set(parent, side, child);
    if (child !== noNode) this.#set(child, parentField, parent);
  }

  // --- fields

  #getEvent(node: number, field: number): number {
    return this.#events.find(this.#get(node, field), this.#events.begin)!;
  }

  #get(node: number, field: number): number {
    return this.#getPage(node)[(node & pageMask) * intsPerNode + field]!;
  }

  #set(node: number, field: number, value: number): void {
    this.#getPage(node)[(node & pageMask) * intsPerNode + field] = value;
  }

  #getPage(node: number): Int32Array {
    return this.#pages[((node - this.#pagesBegin) & nodeMask) >> pageShift]!;
  }
}

function opposite(side: Side): Side {
  return side === left ? right : left;
}

function newPage(): Int32Array {
  const length = nodesPerPage * intsPerNode;
  return new Int32Array(allocatePages(4 * length), 0, length);
}
