import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import { SnapshotFormatError } from "../../../cluster/rawStateMachine.js";
import type { Op } from "../../../kvserver/state/cpp/boostOp.js";
import { KvStateMachine } from "../../../kvserver/state/kvStateMachine.js";
import {
  headerBytes,
  sessionHeadBytes,
  linkedHeadBytes,
} from "../../../kvserver/state/snapshotRecords.js";
import { restoreState } from "../../../kvserver/state/stateRestore.js";
import { snapshotState, chunkBytes } from "../../../kvserver/state/stateSnapshot.js";
import { replicated } from "../../../proto/limits.js";
import { bytes } from "../../support/bytes.js";
import { getSampleSize } from "../../support/thorough.js";
import { createCommand, stateDigest } from "../commands.js";

function apply(machine: KvStateMachine, fields: Partial<Op>): void {
  const defaults = { key: bytes("k"), clientId: bytes("client") };
  machine.apply(createCommand({ ...defaults, ...fields }), 1);
}

/** Creates a state with pairs of all sizes and both kinds of session, including reordered and rejected requests. */
function sample(): KvStateMachine {
  const machine = new KvStateMachine();
  const opened = { clientId: bytes("opened"), firstUnfinished: 1, logTimeMs: 1000 };
  apply(machine, { ...opened, operation: "OpenSession" });
  for (const [at, size] of [0, 1, 300, 16_384, 20_000, 70_000, 300_000].entries()) {
    const value = new Uint8Array(size).fill(size);
    apply(machine, { ...opened, key: bytes(`size${size}`), value, requestId: 1 + at * at });
  }
  for (let i = 0; i < 500; i++) {
    apply(machine, { clientId: bytes(`c${i % 50}`), key: bytes(`key${i}`), requestId: i - 5 });
  }
  const tooLarge = new Uint8Array(replicated.maxValueBytes + 1);
  apply(machine, { ...opened, value: tooLarge, requestId: 1000 });
  apply(machine, { clientId: bytes("c7"), value: tooLarge, requestId: 9000, logTimeMs: 2000 });
  return machine;
}

function chunksOf(machine: KvStateMachine): Uint8Array[] {
  return Array.from(snapshotState(machine), (chunk) => chunk.slice());
}

function cut(whole: Uint8Array, size: number): Uint8Array[] {
  const parts = [];
  for (let at = 0; at < whole.length; at += size) parts.push(whole.subarray(at, at + size));
  return parts;
}

describe("a state snapshot", () => {
  test("restores the same state", async () => {
    const machine = sample();
    const restored = await restoreState(chunksOf(machine));
    expect(stateDigest(restored)).toBe(stateDigest(machine));
    expect(restored.keyCount).toBe(machine.keyCount);
    expect(restored.sessionCount).toBe(51);
    expect(restored.logTimeMs).toBe(2000);
    expect(restored.get(bytes("size70000"))).toEqual(machine.get(bytes("size70000")));
  });

  test("restores the value of each key (the C++ server restores the key instead)", async () => {
    const machine = new KvStateMachine();
    apply(machine, { key: bytes("key"), value: bytes("value"), requestId: 1 });
    const restored = await restoreState(chunksOf(machine));
    expect(restored.get(bytes("key"))).toEqual(bytes("value"));
  });

  test("behaves like the original state after a restore", async () => {
    const machine = sample();
    const restored = await restoreState(chunksOf(machine));
    const later = replicated.maxSessionIdleMs + 1500;
    for (const each of [machine, restored]) {
      for (let id = 0; id < 120; id++) {
        const request = { clientId: bytes("opened"), requestId: id, firstUnfinished: 1 };
        apply(each, { ...request, key: bytes(`after${id}`) });
      }
      apply(each, { clientId: bytes("c1"), requestId: 10_000, logTimeMs: later });
    }
    expect(restored.sessionCount).toBe(machine.sessionCount);
    expect(stateDigest(restored)).toBe(stateDigest(machine));
  });

  test.each([1, 7, 1000, 1 << 30])("can be restored from chunks of %i bytes", async (size) => {
    const machine = new KvStateMachine();
    for (let i = 0; i < 20; i++) {
      apply(machine, {
        clientId: bytes(`c${i}`),
        key: bytes(`k${i}`),
        value: bytes("v"),
        requestId: 1,
      });
    }
    const whole = Buffer.concat(chunksOf(machine));
    const restored = await restoreState(cut(whole, size));
    expect(stateDigest(restored)).toBe(stateDigest(machine));
  });

  test("can be restored from two chunks split at any offset", async () => {
    const machine = new KvStateMachine();
    for (const key of ["a", "", "ccc"]) {
      apply(machine, { clientId: bytes("c"), key: bytes(key), value: bytes(key), requestId: 1 });
    }
    const whole = Buffer.concat(chunksOf(machine));
    for (let at = 0; at <= whole.length; at++) {
      const restored = await restoreState([whole.subarray(0, at), whole.subarray(at)]);
      expect(stateDigest(restored)).toBe(stateDigest(machine));
    }
  });

  test("may be empty", async () => {
    const restored = await restoreState(chunksOf(new KvStateMachine()));
    expect(stateDigest(restored)).toBe(stateDigest(new KvStateMachine()));
  });

  test("is split into chunks of bounded size", () => {
    const chunks = chunksOf(sample());
    expect(chunks.length).toBeGreaterThan(5);
    expect(Math.max(...chunks.map(({ length }) => length))).toBeLessThanOrEqual(chunkBytes);
    expect(new Set(chunks.map(({ buffer }) => buffer)).size).toBe(chunks.length);
  });

  test("is a point-in-time view, regardless of writes between chunks", () => {
    const write = fc.record({
      operation: fc.constantFrom("Put" as const, "Append" as const),
      key: fc.nat(40).map((n) => bytes(`key${n}`)),
      value: fc.constantFrom(10, 1000, 15_000, 40_000).map((n) => new Uint8Array(n).fill(n)),
      clientId: fc.nat(5).map((n) => bytes(`client${n}`)),
      requestId: fc.nat(100),
      logTimeMs: fc.nat(10_000),
    });
    const writes = fc.array(write, { minLength: 10, maxLength: 60 });
    fc.assert(
      fc.property(writes, writes, (before, during) => {
        const machine = new KvStateMachine();
        for (const fields of before) apply(machine, fields);
        const expected = Buffer.concat(chunksOf(machine));
        const snapshot = snapshotState(machine);
        const chunks: Uint8Array[] = [];
        for (const chunk of snapshot) {
          chunks.push(chunk.slice());
          const from = 5 * chunks.length;
          for (const fields of during.slice(from, from + 5)) apply(machine, fields);
        }
        expect(Buffer.concat(chunks).equals(expected)).toBe(true);
      }),
      { numRuns: getSampleSize(60) },
    );
  });

  test("holds the old value of a pair that is overwritten in place between two chunks", () => {
    const machine = new KvStateMachine();
    const fill = (byte: number): void => {
      for (let i = 0; i < 40; i++) {
        const value = new Uint8Array(15_000).fill(byte);
        apply(machine, { key: bytes(`key${i}`), value, clientId: bytes("") });
      }
    };
    fill(1);
    const expected = Buffer.concat(chunksOf(machine));
    const chunks: Uint8Array[] = [];
    for (const chunk of snapshotState(machine)) {
      chunks.push(chunk.slice());
      fill(1 + chunks.length);
    }
    expect(Buffer.concat(chunks).equals(expected)).toBe(true);
  });

  test("can be restored from a reused buffer", async () => {
    const machine = new KvStateMachine();
    for (let i = 0; i < 60; i++) apply(machine, { clientId: bytes(`client${i}`), requestId: i });
    const whole = Buffer.concat(chunksOf(machine));
    for (let size = 30; size < 50; size++) {
      const restored = await restoreState(inOneBuffer(whole, size));
      expect(stateDigest(restored)).toBe(stateDigest(machine));
    }
  });

  test("can be taken again after one was abandoned", () => {
    const machine = sample();
    const unused = snapshotState(machine);
    expect(() => snapshotState(machine)).toThrow(/already open/);
    unused.close();
    for (const chunk of snapshotState(machine)) {
      expect(chunk.length).toBeGreaterThan(0);
      break;
    }
    expect(stateDigest(machine)).toBe(stateDigest(sample()));
  });
});

async function* inOneBuffer(whole: Uint8Array, size: number): AsyncGenerator<Uint8Array> {
  const shared = new Uint8Array(size);
  for (const part of cut(whole, size)) {
    shared.set(part);
    yield shared.subarray(0, part.length);
    shared.fill(0xee);
  }
}

async function* failing(first: Uint8Array): AsyncGenerator<Uint8Array> {
  yield first;
  throw new Error("injected read error");
}

describe("a corrupt snapshot", () => {
  const valid = Buffer.concat(
    chunksOf(
      (() => {
        const machine = new KvStateMachine();
        apply(machine, { operation: "OpenSession", clientId: bytes("abc") });
        apply(machine, {
          clientId: bytes("d"),
          key: bytes("k1"),
          value: bytes("v1"),
          requestId: 1,
        });
        return machine;
      })(),
    ),
  );

  test("is rejected when truncated at any offset", async () => {
    for (let length = 0; length < valid.length; length++) {
      await expect(restoreState([valid.subarray(0, length)])).rejects.toThrow(SnapshotFormatError);
    }
  });

  test("is rejected with trailing bytes", async () => {
    const longer = Buffer.concat([valid, Buffer.from([0])]);
    await expect(restoreState([longer])).rejects.toThrow(/after the end/);
    await expect(restoreState([valid, Buffer.from([0])])).rejects.toThrow(/after the end/);
  });

  const pairAt = valid.length - (linkedHeadBytes + "k1v1".length);
  test.each([
    ["a wrong magic number", 0, [0x58], /not a key-value snapshot/],
    ["a later format", 8, [99], /format 99 .* newer release/],
    ["an earlier format", 8, [2], /pre-release build/],
    ["too many sessions", 24, [0xff, 0xff, 0xff], /session count/],
    ["a negative key count", 39, [0x80], /number|key count/],
    ["an empty client id", headerBytes, [0, 0], /client ID/],
    ["a key beyond the limit", pairAt, [0xff, 0xff, 0xff, 0x7f], /key's length/],
    ["a value beyond the limit", pairAt + 4, [0xff, 0xff, 0xff, 0xff], /value's length/],
    ["a version without its origin", pairAt + 40, [0], /history is missing/],
    ["an origin beyond the history", pairAt + 40, [0xff, 0xff], /history is missing/],
    ["an origin at another revision", pairAt + 16, [0x7f], /history is missing/],
  ])("is rejected with %s", async (_, at, patch, message) => {
    const corrupted = Buffer.from(valid);
    corrupted.set(patch, at);
    await expect(restoreState([corrupted])).rejects.toThrow(SnapshotFormatError);
    await expect(restoreState([corrupted])).rejects.toThrow(message);
  });

  test("is rejected with a duplicate key or session", async () => {
    const pair = valid.subarray(pairAt);
    const twoKeys = Buffer.concat([valid, pair]);
    twoKeys.writeUInt32LE(2, 32);
    await expect(restoreState([twoKeys])).rejects.toThrow(/duplicate key/);
    const session = valid.subarray(headerBytes, headerBytes + sessionHeadBytes + "abc".length);
    const twoSessions = Buffer.concat([
      valid.subarray(0, headerBytes),
      session,
      valid.subarray(headerBytes),
    ]);
    twoSessions.writeUInt32LE(3, 24);
    await expect(restoreState([twoSessions])).rejects.toThrow(/duplicate session/);
  });

  test("never throws anything but the typed error", async () => {
    await fc.assert(
      fc.asyncProperty(
        fc.array(fc.tuple(fc.nat(valid.length - 1), fc.nat(255)), { minLength: 1, maxLength: 4 }),
        async (patches) => {
          const corrupted = Buffer.from(valid);
          for (const [at, byte] of patches) corrupted[at] = byte;
          const outcome = await restoreState([corrupted]).catch((error: unknown) => error);
          const fine = outcome instanceof KvStateMachine || outcome instanceof SnapshotFormatError;
          expect(fine).toBe(true);
        },
      ),
      { numRuns: getSampleSize(300) },
    );
  });

  test("propagates errors from the chunk source", async () => {
    await expect(restoreState(failing(valid.subarray(0, 10)))).rejects.toThrow(
      "injected read error",
    );
  });
});
