import { afterEach, expect, test, vi } from "vitest";
import { ByteArena } from "../../../kvserver/mvcc/byteArena.js";
import { RowPages } from "../../../kvserver/mvcc/rowPages.js";
import { SkipListNodes } from "../../../kvserver/mvcc/skipListNodes.js";
import { SkipListSpans } from "../../../kvserver/mvcc/skipListSpans.js";
import { Versions } from "../../../kvserver/mvcc/versions.js";
import { SkipList } from "../../../kvserver/skipList.js";
import { noBytes } from "../../../lib/bytes.js";
import { InvariantError, Invariants } from "../../../lib/invariant.js";
import { endOfKeys } from "../../../proto/keyValue.js";
import { bytes } from "../../support/bytes.js";
import { misownNextBlock } from "../../support/misownedBlock.js";
import { drainCursor } from "../../support/modelStore.js";
import { checkStructure } from "../../support/storeStructure.js";

/** Each test plants a bug in one part of the store, and expects an assertion instead of wrong data. */

afterEach(() => void vi.restoreAllMocks());

const wrongOwner = "a block has the wrong owner";
const outOfOrder = "the keys are out of order";
const everything = { key: noBytes, end: endOfKeys };
const [a, b, c, d] = [bytes("a"), bytes("b"), bytes("c"), bytes("d")];

/** Puts each key in a revision of its own, from 2. */
function createList(...keys: Uint8Array[]): SkipList {
  const list = new SkipList();
  list.enableRevisions();
  for (const key of keys) {
    list.put(key, key);
    list.commit();
  }
  return list;
}

test.each([
  ["small", 100],
  ["large", 100_000],
])("a %s block can't be used by another owner, or after its release", (_, size) => {
  const misuses = [
    (arena: ByteArena, handle: number) => arena.owned(handle, 8),
    (arena: ByteArena, handle: number) => arena.release(handle, 8),
    (arena: ByteArena, handle: number) => [arena.release(handle, 7), arena.owned(handle, 7)],
    (arena: ByteArena, handle: number) => [arena.release(handle, 7), arena.release(handle, 7)],
  ];
  for (const misuse of misuses) {
    const arena = new ByteArena(new Invariants(), () => {});
    const handle = arena.allocate(size, 7);
    expect(arena.owned(handle, 7)).toBe(handle);
    expect(() => misuse(arena, handle)).toThrow(wrongOwner);
  }
});

test("a block's old handle is invalid once the block has been relocated", () => {
  const moves: [owner: number, from: number][] = [];
  const handles: number[] = [];
  const arena = new ByteArena(new Invariants(), (owner, handle) => {
    moves.push([owner, handles[owner]!]);
    handles[owner] = handle;
  });
  for (let owner = 0; owner < 20_000; owner++) handles.push(arena.allocate(300, owner));
  for (let owner = 0; moves.length === 0; owner++)
    if (owner % 4 > 0) arena.release(handles[owner]!, owner);
  const [owner, from] = moves[0]!;
  expect(() => arena.owned(from, owner)).toThrow(wrongOwner);
});

test("a row can't be released twice", () => {
  const rows = new RowPages(new Invariants(), 7, 2);
  const ids = Array.from({ length: 200 }, () => rows.allocate());
  for (const id of ids.slice(1)) rows.release(id);
  expect(() => rows.release(ids[33]!)).toThrow("a row was released twice");
});

test("a key's latest version must belong to its node", () => {
  misownNextBlock();
  const list = createList(a);
  expect(() => list.get(a)).toThrow(wrongOwner);
});

const historyReads: Record<string, (list: SkipList) => unknown> = {
  "a past read": (list) => list.at(a, 2),
  "a past read of a deleted key": (list) => list.at(b, 3),
  "a watch": (list) => drainCursor(list.changes(3)),
  "a snapshot": (list) => drainCursor(list.snapshot().changes),
  "a compaction": (list) => [list.compact(6), list.freeCompacted(10)],
};

test.each(Object.entries(historyReads))(
  "%s finds an old version with the wrong owner",
  (_, read) => {
    const list = createList(a, b);
    vi.spyOn(Versions.prototype, "setOwner").mockImplementation(() => {});
    list.put(a, c);
    list.delete(b);
    list.commit();
    expect(() => read(list)).toThrow(wrongOwner);
  },
);

test("a change must lead to the version that it wrote", () => {
  const list = createList(a);
  vi.spyOn(Versions.prototype, "setEvent").mockImplementation(() => {});
  list.put(b, b);
  list.commit();
  expect(() => list.changes(2).next()).toThrow("a change in the history has lost its version");
});

test.each([
  ["first", () => 1],
  ["last", () => -1],
])("a search that is misled to the %s entry of a span fails", (_, compareEntry) => {
  const list = createList(a, b, d);
  vi.spyOn(SkipListSpans.prototype, "compareEntry").mockImplementation(compareEntry);
  expect(() => list.put(c, c)).toThrow(outOfOrder);
});

test("a deletion that is misled to another key fails", () => {
  const list = createList(a, b, c);
  vi.spyOn(SkipListSpans.prototype, "compareEntry").mockImplementation(() => 1);
  expect(() => list.delete(b)).toThrow(outOfOrder);
});

test.each([
  ["last", c],
  ["middle", b],
])("a reverse read fails if the %s node was left linked", (_, key) => {
  const list = createList(a, b, c);
  vi.spyOn(SkipListNodes.prototype, "removeAfter").mockImplementation(() => {});
  list.delete(key);
  expect(() => drainCursor(list.range(everything, list.commit(), true))).toThrow(outOfOrder);
});

test("after a failure, which is reported once, even intact keys are neither read nor written", () => {
  const list = createList(a);
  const failures: Error[] = [];
  list.invariants.onFailure = (error) => failures.push(error);
  misownNextBlock();
  list.put(b, b);
  list.commit();
  const cursor = list.range(everything, 3);
  const uses = [
    () => list.get(b),
    () => list.get(a),
    () => list.has(c),
    () => list.put(d, d),
    () => cursor.next(),
    () => list.countNow(everything, 10),
    () => list.changes(1).next(),
    () => list.snapshot(),
  ];
  for (const use of uses) expect(use).toThrow(InvariantError);
  expect(failures).toHaveLength(1);
});

test("a failure among the old values that a snapshot keeps is a failure of the store", () => {
  const list = createList(a);
  const { pairs } = list.snapshot();
  misownNextBlock();
  list.put(a, b);
  expect(() => drainCursor(pairs)).toThrow(wrongOwner);
  expect(() => list.get(a)).toThrow(wrongOwner);
});

test("the structure check finds a leak, which no assertion does", () => {
  const list = createList(a, a, a);
  checkStructure(list);
  vi.spyOn(ByteArena.prototype, "release").mockImplementation(() => {});
  list.compact(4);
  list.freeCompacted(10);
  expect(() => checkStructure(list)).toThrow("a block has leaked");
});
