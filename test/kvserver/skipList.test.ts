import * as fc from "fast-check";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { ByteHash } from "../../kvserver/mvcc/byteHash.js";
import type { Cursor, SavedVersion, Version } from "../../kvserver/mvcc/versionedStore.js";
import { Versions } from "../../kvserver/mvcc/versions.js";
import { SkipList } from "../../kvserver/skipList.js";
import { noBytes, toLatin1 } from "../../lib/bytes.js";
import { endOfKeys } from "../../proto/keyValue.js";
import { bytes } from "../support/bytes.js";
import { drainCursor } from "../support/modelStore.js";
import { Prng } from "../support/prng.js";
import { getSampleSize } from "../support/thorough.js";

const hex = (value: Uint8Array): string => Buffer.from(value).toString("hex");
const hexOrNone = (value?: Uint8Array): string | undefined => value && hex(value);

/** Includes empty keys, and long keys that differ only in the last byte or a trailing zero. */
const keyBytes = fc.oneof(
  fc.uint8Array({ maxLength: 3 }),
  fc
    .tuple(
      fc.constantFrom("", "a", "p".repeat(19), "p".repeat(20), "p".repeat(200)),
      fc.constantFrom("", "\0", "a", "b"),
    )
    .map(([start, end]) => bytes(start + end)),
);
/** Sizes around the thresholds at which the storage strategy changes. */
const valueBytes = fc
  .tuple(fc.constantFrom(0, 1, 8, 15, 16, 17, 100, 130, 200, 300, 16_384, 17_000), fc.nat(255))
  .map(([length, fill]) => new Uint8Array(length).fill(fill));

/** Creates a list with deterministic hashes, so that failures are reproducible. */
function seededList(seed: number): SkipList {
  const key = Buffer.alloc(8);
  key.writeInt32LE(seed);
  return new SkipList(null, 0, new ByteHash(key));
}

type Write =
  | { kind: "put" | "append"; key: Uint8Array; value: Uint8Array }
  | { kind: "delete"; key: Uint8Array };
type Read = { kind: "read"; count: number };

function writes(keys: fc.Arbitrary<Uint8Array>): fc.Arbitrary<Write> {
  const kind = fc.constantFrom("put" as const, "append" as const);
  return fc.oneof(
    { weight: 2, arbitrary: fc.record({ kind, key: keys, value: valueBytes }) },
    { weight: 1, arbitrary: fc.record({ kind: fc.constant("delete" as const), key: keys }) },
  );
}

const step = writes(keyBytes);
/** Few keys, so that each is written, deleted and rewritten during a snapshot. */
const write = writes(fc.nat(11).map((n) => bytes(`key${n}`)));
const writeOrRead: fc.Arbitrary<Write | Read> = fc.oneof(
  { weight: 3, arbitrary: write },
  { weight: 1, arbitrary: fc.record({ kind: fc.constant("read" as const), count: fc.nat(3) }) },
);

/** Reference implementation based on a plain map. */
class Model {
  readonly #pairs = new Map<string, Uint8Array>();

  /** Applies the step to the list and the model, and returns the actual and expected results. */
  apply(list: SkipList, action: Write): [unknown, unknown] {
    if (action.kind === "put") {
      const isNew = !this.#pairs.has(hex(action.key));
      this.#pairs.set(hex(action.key), action.value);
      return [list.put(action.key, action.value), isNew];
    }
    if (action.kind === "append") {
      const old = this.#pairs.get(hex(action.key)) ?? new Uint8Array(0);
      this.#pairs.set(hex(action.key), Buffer.concat([old, action.value]));
      return [list.append(action.key, action.value, 1 << 20), true];
    }
    return [list.delete(action.key), this.#pairs.delete(hex(action.key))];
  }

  sorted(): [string, string][] {
    return [...this.#pairs]
      .map(([key, value]): [string, string] => [key, hex(value)])
      .sort(([a], [b]) => Buffer.compare(Buffer.from(a, "hex"), Buffer.from(b, "hex")));
  }

  get(key: Uint8Array): Uint8Array | undefined {
    return this.#pairs.get(hex(key));
  }

  get bytes(): number {
    return [...this.#pairs].reduce((sum, [key, value]) => sum + key.length / 2 + value.length, 0);
  }
}

function readSome(
  snapshot: Cursor<SavedVersion>,
  count: number,
  into: [string, string][],
): boolean {
  for (let i = 0; i < count; i++) {
    const pair = snapshot.next();
    if (pair === null) return false;
    if (pair !== undefined) into.push([hex(pair.key), hex(pair.value)]);
  }
  return true;
}

function pairsOf(list: SkipList, from?: Uint8Array): [string, string][] {
  return [...list.entries(from)].map(({ key, value }) => [hex(key), hex(value)]);
}

const keyOf = (i: number): Uint8Array => bytes(`user:${(i * 7919) % 50_021}`);

describe("SkipList", () => {
  test("behaves as a sorted map", () => {
    fc.assert(
      fc.property(fc.array(step, { maxLength: 80 }), fc.integer(), (steps, seed) => {
        const list = seededList(seed);
        const model = new Model();
        for (const action of steps) {
          const [actual, expected] = model.apply(list, action);
          expect(actual).toBe(expected);
          expect(hexOrNone(list.get(action.key))).toBe(hexOrNone(model.get(action.key)));
        }
        expect(pairsOf(list)).toEqual(model.sorted());
        expect(list.size).toBe(model.sorted().length);
        expect(list.bytes).toBe(model.bytes);
      }),
    );
  });

  test("iterates from the first key at or after the given one", () => {
    fc.assert(
      fc.property(fc.array(keyBytes), keyBytes, (keys, from) => {
        const list = new SkipList();
        for (const key of keys) list.put(key, bytes("v"));
        const expected = [...new Set(keys.map(hex))]
          .filter((key) => Buffer.compare(Buffer.from(key, "hex"), from) >= 0)
          .sort((a, b) => Buffer.compare(Buffer.from(a, "hex"), Buffer.from(b, "hex")));
        expect(pairsOf(list, from).map(([key]) => key)).toEqual(expected);
      }),
    );
  });

  test("orders keys by their bytes, not as text", () => {
    const list = new SkipList();
    const keys = [[0xff], [0x7f], [0x80], [], [0x00], [0x7f, 0x00], [0x80, 0x01]];
    for (const key of keys) list.put(Uint8Array.from(key), bytes("v"));
    expect(pairsOf(list).map(([key]) => key)).toEqual(["", "00", "7f", "7f00", "80", "8001", "ff"]);
  });

  test("stores copies of keys and values", () => {
    const list = new SkipList();
    const shared = bytes("keyvalue");
    list.put(shared.subarray(0, 3), shared.subarray(3));
    shared.fill(0);
    expect(list.get(bytes("key"))).toEqual(bytes("value"));
  });

  test.each([10, 5_000, 100_000])("a value that was read never changes (%i bytes)", (length) => {
    const list = new SkipList();
    const value = new Uint8Array(length).fill(1);
    list.put(bytes("k"), value);
    list.append(bytes("k"), value, 1 << 20);
    const read = list.get(bytes("k"));
    list.append(bytes("k"), bytes("tail"), 1 << 20);
    list.put(bytes("k"), new Uint8Array(2 * length).fill(2));
    list.put(bytes("k"), new Uint8Array(length).fill(3));
    list.delete(bytes("k"));
    list.put(bytes("k"), new Uint8Array(2 * length).fill(4));
    expect(read && Buffer.from(read).equals(Buffer.alloc(2 * length, 1))).toBe(true);
  });

  test("rejects an append beyond the limit without side effects", () => {
    const list = new SkipList();
    expect(list.append(bytes("k"), bytes("12345"), 4)).toBe(false);
    expect(list.size).toBe(0);
    expect(list.append(bytes("k"), bytes("1234"), 4)).toBe(true);
    expect(list.append(bytes("k"), bytes("5"), 4)).toBe(false);
    expect(list.get(bytes("k"))).toEqual(bytes("1234"));
  });

  test("many appends to a long value are fast and need little memory", () => {
    const list = new SkipList();
    const before = list.memoryBytes;
    const part = bytes("0123456789".repeat(4));
    for (let i = 0; i < 50_000; i++) list.append(bytes("k"), part, 1 << 24);
    expect(list.get(bytes("k"))?.length).toBe(2_000_000);
    expect(list.memoryBytes - before).toBeLessThan(2_000_000 * 1.5);
  });

  test("the memory of deleted keys is reused for other sizes", () => {
    const list = new SkipList();
    const fill = (size: number): void => {
      for (let i = 0; i < 20_000; i++) list.put(bytes(`key${i}`), new Uint8Array(size));
    };
    fill(100);
    const once = list.memoryBytes;
    for (let i = 0; i < 20_000; i++) list.delete(bytes(`key${i}`));
    expect(list.size).toBe(0);
    expect(list.bytes).toBe(0);
    fill(90);
    fill(40);
    fill(100);
    expect(list.memoryBytes).toBeLessThan(once * 1.3);
  });

  test("a few remaining keys don't pin all memory of their size class", () => {
    const list = new SkipList();
    const fill = (size: number, except: (i: number) => boolean): void => {
      for (let i = 0; i < 5_000; i++) {
        if (!except(i)) list.put(bytes(`key${i}`), new Uint8Array(size));
      }
    };
    fill(8_000, () => false);
    fill(5_600, (i) => i % 31 === 0);
    fill(3_900, (i) => i % 31 === 0 || i % 45 === 0);
    fill(100, (i) => i % 31 === 0 || i % 45 === 0 || i % 64 === 0);
    const slabsKept = 16 + 3 * 4;
    expect(list.memoryBytes).toBeLessThan(2 * list.bytes + slabsKept * 262_144);
  });

  test("finds each of 50,000 keys", () => {
    const list = new SkipList();
    for (let i = 0; i < 50_021; i++) list.put(keyOf(i), bytes(String(i)));
    expect(list.size).toBe(50_021);
    const lost = [];
    for (let i = 0; i < 50_021; i++) {
      if (Buffer.compare(list.peek(keyOf(i)) ?? bytes(""), bytes(String(i))) !== 0) lost.push(i);
    }
    expect(lost).toEqual([]);
    const disordered = [];
    let before = bytes("");
    for (const { key } of list.entries()) {
      if (Buffer.compare(before, key) >= 0) disordered.push(key);
      before = key;
    }
    expect(disordered).toEqual([]);
  });
});

const toKey = (prefix: string, n: number): Uint8Array => bytes(prefix + String(n).padStart(6, "0"));

describe("SkipList levels", () => {
  // Enough keys for three levels. With the long prefix, every comparison has to read the stored key.
  test.each(["", "p".repeat(17), "p".repeat(40)])(
    "stay ordered while spans are split, merged and emptied (prefix %j)",
    (prefix) => {
      const keyCount = 4_000;
      const random = new Prng(prefix.length);
      const list = new SkipList();
      const present = new Set<number>();
      const toNumber = ({ key }: Version): number => Number(toLatin1(key).slice(prefix.length));
      for (let round = 0; round < getSampleSize(24); round++) {
        const isInserting = round % 2 === 0;
        const stride = round === 0 ? 1 : random.pick([1, keyCount - 1, 1_237]);
        const first = round === 0 ? 0 : random.int(0, keyCount);
        for (let i = 0, count = round < 2 ? keyCount : random.int(0, keyCount); i < count; i++) {
          const n = (first + i * stride) % keyCount;
          if (isInserting) list.put(toKey(prefix, n), noBytes);
          else list.delete(toKey(prefix, n));
          if (isInserting) present.add(n);
          else present.delete(n);
        }
        const sorted = [...present].sort((a, b) => a - b);
        expect([...list.entries()].map(toNumber).join()).toBe(sorted.join());
        const reversed = drainCursor(
          list.range({ key: noBytes, end: endOfKeys }, 1, true),
          toNumber,
        );
        expect(reversed.toReversed().join()).toBe(sorted.join());
        const found = sorted.map((n) => toNumber(list.entries(toKey(prefix, n)).next().value!));
        expect(found.join()).toBe(sorted.join());
      }
    },
  );

  test.each([1, 4_095, 1_237])(
    "keep searches short for any insertion order (stride %i)",
    (stride) => {
      const keys = Array.from({ length: 4_096 }, (_, i) =>
        toKey("p".repeat(40), (i * stride) % 4_096),
      );
      const list = new SkipList();
      for (const key of keys) list.put(key, noBytes);
      const compared = vi.spyOn(Versions.prototype, "compareKey");
      onTestFinished(() => compared.mockRestore());
      for (const key of keys.slice(0, 200)) {
        compared.mockClear();
        list.entries(key).next();
        expect(compared.mock.calls.length).toBeGreaterThan(0);
        expect(compared.mock.calls.length).toBeLessThan(16);
      }
    },
  );

  test("are released with their keys, as are the nodes and the index", () => {
    const list = new SkipList();
    const fillAndEmpty = (keyCount: number): number => {
      for (let n = 0; n < keyCount; n++) list.put(toKey("", n), noBytes);
      for (let n = 0; n < keyCount; n++) list.delete(toKey("", n));
      expect(list.size).toBe(0);
      return list.memoryBytes;
    };
    // The first round fills the cache of empty slabs.
    const cachedBytes = fillAndEmpty(70_000);
    expect(fillAndEmpty(140_000)).toBeLessThan(cachedBytes + 100_000);
  });

  test("do not keep a span for each survivor of a queue", () => {
    const list = new SkipList();
    const keyCount = 100_000;
    for (let n = 0; n < keyCount; n++) {
      list.put(toKey("", n), noBytes);
      if (n >= 100 && n % 32 !== 0) list.delete(toKey("", n - 100));
    }
    expect(list.memoryBytes).toBeLessThan(1_500_000);
  });
});

describe("SkipList.snapshot", () => {
  test("reads a point-in-time view while the list changes", () => {
    fc.assert(
      fc.property(fc.array(write), fc.array(writeOrRead), fc.integer(), (before, during, seed) => {
        const list = seededList(seed);
        const model = new Model();
        // Two rounds, because the first snapshot leaves marks in the list.
        for (let round = 0; round < 2; round++) {
          for (const action of before) model.apply(list, action);
          const expected = model.sorted();
          const snapshot = list.snapshot(false);
          const read: [string, string][] = [];
          for (const action of during) {
            if (action.kind === "read") readSome(snapshot.pairs, action.count, read);
            else model.apply(list, action);
          }
          while (readSome(snapshot.pairs, 1, read));
          snapshot.close();
          expect(read).toEqual(expected);
          expect(snapshot.pairCount).toBe(expected.length);
          expect(pairsOf(list)).toEqual(model.sorted());
        }
      }),
      { numRuns: getSampleSize(200) },
    );
  });

  test("only one can be open at a time", () => {
    const list = new SkipList();
    list.put(bytes("k"), bytes("v"));
    const first = list.snapshot(false);
    expect(() => list.snapshot(false)).toThrow(/already open/);
    first.close();
    first.close();
    expect(first.pairs.next()).toBeNull();
    const second = list.snapshot(false);
    expect(second.pairs.next()).toMatchObject({ key: bytes("k"), value: bytes("v") });
  });

  test("next skips a limited number of new keys in one call", () => {
    const list = new SkipList();
    list.put(bytes("a"), bytes("old"));
    list.put(bytes("z"), bytes("old"));
    const slices = list.snapshot(false).pairs;
    expect(slices.next()?.key).toEqual(bytes("a"));
    for (let i = 0; i < 10_000; i++) list.put(bytes(`b${i}`), bytes("new"));
    for (let i = 0; i < 10_000; i++) list.put(bytes(`zz${i}`), bytes("new"));
    expect(slices.next()?.key).toEqual(bytes("z"));
    expect(slices.next()).toBeUndefined();
    expect(slices.next()).toBeUndefined();
    expect(slices.next()).toBeNull();
  });
});
