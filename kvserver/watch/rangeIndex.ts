import { equalBytes, toLatin1 } from "../../lib/bytes.js";
import { endOfKeys, type Range } from "../../proto/keyValue.js";

/** Sorts after every Latin-1 string. */
const afterAllKeys = "\u0100";

/** A range in a `RangeIndex`. Bounds are Latin-1 strings, which sort like the keys. */
export interface IndexedRange<Item> {
  readonly start: string;
  /** Exclusive. */
  readonly end: string;
  /** Orders ranges with the same start. */
  readonly id: number;
  readonly item: Item;
  left: Tree<Item>;
  right: Tree<Item>;
  height: number;
  /** The greatest `end` in this subtree. */
  maxEnd: string;
}

type Tree<Item> = IndexedRange<Item> | null;

/** An interval tree (AVL). `add` and `remove` take logarithmic time, and so does `find` per match. */
export class RangeIndex<Item> {
  #root: Tree<Item> = null;
  #nextId = 0;

  /** Returns the handle for `remove`. */
  add(range: Range, item: Item): IndexedRange<Item> {
    const start = toLatin1(range.key);
    let end = range.end.length === 0 ? `${start}\0` : toLatin1(range.end);
    if (equalBytes(range.end, endOfKeys)) end = afterAllKeys;
    const id = this.#nextId++;
    const node = { start, end, id, item, left: null, right: null, height: 1, maxEnd: end };
    this.#root = insert(this.#root, node);
    return node;
  }

  remove(node: IndexedRange<Item>): void {
    this.#root = remove(this.#root!, node);
  }

  /** Calls `visit` once for each range that contains the key. */
  find(key: Uint8Array, visit: (item: Item) => void): void {
    find(this.#root, toLatin1(key), visit);
  }
}

function find<Item>(tree: Tree<Item>, key: string, visit: (item: Item) => void): void {
  for (let node = tree; node !== null && key < node.maxEnd; node = node.right) {
    find(node.left, key, visit);
    if (key < node.start) return;
    if (key < node.end) visit(node.item);
  }
}

function isBefore<Item>(a: IndexedRange<Item>, b: IndexedRange<Item>): boolean {
  return a.start === b.start ? a.id < b.id : a.start < b.start;
}

function insert<Item>(tree: Tree<Item>, node: IndexedRange<Item>): IndexedRange<Item> {
  if (tree === null) return node;
  if (isBefore(node, tree)) tree.left = insert(tree.left, node);
  else tree.right = insert(tree.right, node);
  return balance(tree);
}

function remove<Item>(tree: IndexedRange<Item>, node: IndexedRange<Item>): Tree<Item> {
  if (tree !== node) {
    if (isBefore(node, tree)) tree.left = remove(tree.left!, node);
    else tree.right = remove(tree.right!, node);
    return balance(tree);
  }
  if (node.right === null) return node.left;
  let next = node.right;
  while (next.left !== null) next = next.left;
  next.right = remove(node.right, next);
  next.left = node.left;
  return balance(next);
}

function balance<Item>(node: IndexedRange<Item>): IndexedRange<Item> {
  const tilt = getHeight(node.left) - getHeight(node.right);
  if (Math.abs(tilt) <= 1) return update(node);
  const [high, low] = tilt > 0 ? (["left", "right"] as const) : (["right", "left"] as const);
  const child = node[high]!;
  if (getHeight(child[low]) > getHeight(child[high])) node[high] = lift(child, low);
  return lift(node, high);
}

/** Rotates the child on `side` into the place of `node`. */
function lift<Item>(node: IndexedRange<Item>, side: "left" | "right"): IndexedRange<Item> {
  const other = side === "left" ? "right" : "left";
  const child = node[side]!;
  node[side] = child[other];
  child[other] = update(node);
  return update(child);
}

function update<Item>(node: IndexedRange<Item>): IndexedRange<Item> {
  const { left, right, end } = node;
  node.height = 1 + Math.max(getHeight(left), getHeight(right));
  node.maxEnd = left !== null && left.maxEnd > end ? left.maxEnd : end;
  if (right !== null && right.maxEnd > node.maxEnd) node.maxEnd = right.maxEnd;
  return node;
}

function getHeight<Item>(tree: Tree<Item>): number {
  return tree?.height ?? 0;
}
