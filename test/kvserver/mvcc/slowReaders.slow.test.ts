import { expect, test } from "vitest";
import type { Cursor, Version } from "../../../kvserver/mvcc/versionedStore.js";
import { SkipList } from "../../../kvserver/skipList.js";
import { endOfKeys, type Range } from "../../../proto/keyValue.js";
import { latin1Bytes } from "../../support/bytes.js";
import { Prng } from "../../support/prng.js";
import { getSampleSize } from "../../support/thorough.js";

const textOf = (value: Uint8Array): string => Buffer.from(value).toString("latin1");
const keyOf = (n: number): string => `key${String(n).padStart(4, "0")}`;
const keys = 1_500;
const revisions = 12_000;
const maxHistoryBytes = 8_000_000;
/** Value lengths keep changing, so that size classes become sparse and their blocks are moved. */
const lengths = [3_000, 7_000, 2_000, 10_000, 5_000];
const writesOfOneLength = 1_000;

/** Incrementally reads a point-in-time view of the store. */
interface Reader {
  /** Returns false when done. */
  read(): boolean;
  check(): void;
}

/** The value is represented by its unique prefix and its length. */
type Pair = readonly [key: string, value: string];

class BusyStore {
  readonly list = new SkipList(null, maxHistoryBytes);
  /** The expected pairs at selected past revisions. */
  readonly past = new Map<number, readonly Pair[]>();
  readonly #pairs = new Map<string, string>();
  readonly #prng: Prng;

  constructor(prng: Prng) {
    this.#prng = prng;
    this.list.enableRevisions();
  }

  get pairs(): Pair[] {
    return [...this.#pairs].toSorted(([a], [b]) => (a < b ? -1 : 1));
  }

  write(): void {
    const name = this.key();
    const { revision } = this.list;
    if (this.#prng.chance(0.3)) {
      this.list.delete(latin1Bytes(name));
      this.#pairs.delete(name);
    } else {
      const length = lengths[Math.floor(revision / writesOfOneLength) % lengths.length]!;
      const value = latin1Bytes(`${name}@${revision}`.padEnd(length + this.#prng.int(0, 40), "."));
      this.list.put(latin1Bytes(name), value);
      this.#pairs.set(name, describe(value));
    }
    if (this.list.commit() % 100 === 0) this.past.set(this.list.revision, this.pairs);
  }

  key(): string {
    return keyOf(this.#prng.int(0, keys - 1));
  }
}

function pairOf({ key, value }: Version): Pair {
  return [textOf(key), describe(value)];
}

function describe(value: Uint8Array): string {
  return `${textOf(value.subarray(0, 20))}*${value.length}`;
}

/** Consumes up to `max` items. Returns false when the cursor is exhausted. */
function take<T>(cursor: Cursor<T>, max: number, use: (item: T) => void): boolean {
  for (let i = 0; i < max; i++) {
    const next = cursor.next();
    if (next === null) return false;
    if (next !== undefined) use(next);
  }
  return true;
}

/** Reads a range at a pinned revision. Half of the readers start at a revision that is about to be evicted. */
function rangeReader({ list, past }: BusyStore, prng: Prng, range: Range): Reader {
  const retained = [...past.keys()].filter((at) => at >= list.floor);
  const revision = prng.chance(0.5) ? retained[0]! : prng.pick(retained);
  const release = list.pin(revision);
  const [from, end] = [range.key, range.end].map(textOf) as [string, string];
  const expected = past
    .get(revision)!
    .filter(([key]) => key >= from && (end === "\0" || key < end));
  const reverse = prng.chance(0.5);
  if (reverse) expected.reverse();
  const cursor = list.range(range, revision, reverse);
  const found: Pair[] = [];
  return {
    read: () => take(cursor, 5, (version) => found.push(pairOf(version))),
    check() {
      release();
      expect(found.join("\n")).toBe(expected.join("\n"));
    },
  };
}

/** Restores a second store from a snapshot, slowly enough that compaction overtakes it. */
function snapshotReader({ list, pairs }: BusyStore): Reader {
  const snapshot = list.snapshot();
  const changes = changesOf(list);
  const restored = new SkipList(null, maxHistoryBytes);
  restored.restoreHistory(snapshot);
  let round = 0;
  return {
    read: () =>
      take(snapshot.changes, round++ % 2, (change) => restored.restoreChange(change)) ||
      take(snapshot.pairs, 2, (pair) => restored.restorePair(pair)),
    check() {
      snapshot.close();
      expect([...restored.entries()].map(pairOf).join("\n")).toBe(pairs.join("\n"));
      expect(changesOf(restored)).toBe(changes);
    },
  };
}

function changesOf(list: SkipList): string {
  const changes: unknown[] = [];
  take(list.changes(list.floor), Infinity, ({ now, before }) => {
    changes.push([now.modRevision, now.version, pairOf(now), before && pairOf(before)]);
  });
  return changes.join("\n");
}

test("slow readers see a consistent view while the store's memory is compacted", () => {
  const done = { range: 0, snapshot: 0 };
  for (let seed = 1; seed <= getSampleSize(3); seed++) {
    const prng = new Prng(seed);
    const store = new BusyStore(prng);
    let range: Reader | null = null;
    let snapshot: Reader | null = null;
    for (let revision = 0; revision < revisions; revision++) {
      store.write();
      if (revision < keys) continue;
      const end = prng.chance(0.5) ? endOfKeys : latin1Bytes(store.key());
      range ??= rangeReader(store, prng, { key: latin1Bytes(store.key()), end });
      if (!range.read()) {
        range.check();
        range = null;
        done.range++;
      }
      snapshot ??= snapshotReader(store);
      if (!snapshot.read()) {
        snapshot.check();
        snapshot = null;
        done.snapshot++;
      }
    }
  }
  expect(done.range).toBeGreaterThan(getSampleSize(50));
  expect(done.snapshot).toBeGreaterThan(getSampleSize(3));
});
