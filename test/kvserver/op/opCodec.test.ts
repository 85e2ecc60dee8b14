import { join } from "node:path";
import * as fc from "fast-check";
import protobuf from "protobufjs";
import { describe, expect, test } from "vitest";
import { maxCommandBytes } from "../../../kvserver/cpp/boostOp.js";
import { OpCodecError, type Op } from "../../../kvserver/op/op.js";
import { decodeOp, encodeOp } from "../../../kvserver/op/opCodec.js";
import { operations } from "../../../proto/operations.js";
import { createOp } from "../commands.js";

const proto = join(import.meta.dirname, "../../../proto/kvServerRPC.proto");
const reference = (await protobuf.load(proto)).lookupType("raftKVRpcProctoc.Op");

const someBytes = fc.uint8Array({ maxLength: 300 });
const safeInteger = fc.oneof(
  fc.maxSafeInteger(),
  fc.constantFrom(0, 1, 127, 128, 2 ** 28 - 1, 2 ** 28, 2 ** 31, 2 ** 32 - 1, 2 ** 32, 2 ** 35),
  fc.constantFrom(2 ** 49, Number.MAX_SAFE_INTEGER, -1, -(2 ** 32), Number.MIN_SAFE_INTEGER),
);
const anyOp: fc.Arbitrary<Op> = fc.record({
  operation: fc.constantFrom("Put" as const, "Append" as const, "Get" as const, "OpenSession"),
  key: someBytes,
  value: someBytes,
  clientId: someBytes,
  owner: someBytes,
  requestId: safeInteger,
  firstUnfinished: safeInteger,
  logTimeMs: safeInteger,
});

const sample = createOp({
  key: Uint8Array.of(1),
  value: Uint8Array.of(2, 3),
  clientId: Uint8Array.of(4),
  requestId: 5,
  firstUnfinished: 6,
  logTimeMs: 7,
});

/** Converts an op to a protobufjs message, with integers as decimal strings and empty fields omitted. */
function toMessage(op: Op): protobuf.Message {
  const all = {
    Operation: operations.indexOf(op.operation),
    Key: Buffer.from(op.key),
    Value: Buffer.from(op.value),
    ClientId: Buffer.from(op.clientId),
    RequestId: String(op.requestId),
    FirstUnfinished: String(op.firstUnfinished),
    LogTimeMs: String(op.logTimeMs),
    Owner: Buffer.from(op.owner),
  };
  const provided = Object.entries(all).filter(
    ([, value]) => value !== "0" && !(Buffer.isBuffer(value) && value.length === 0),
  );
  return reference.fromObject(Object.fromEntries(provided));
}

/** Normalizes the byte arrays so that `toEqual` can compare ops. */
function plain(op: Op): Op {
  const { operation, requestId, firstUnfinished, logTimeMs } = op;
  const [key, value, clientId, owner] = [op.key, op.value, op.clientId, op.owner].map((each) =>
    Uint8Array.from(each),
  ) as [Uint8Array, Uint8Array, Uint8Array, Uint8Array];
  return { operation, key, value, clientId, owner, requestId, firstUnfinished, logTimeMs };
}

test("each operation has its number in Op.Kind", () => {
  const { values } = reference.lookupEnum("Kind");
  const constants = operations.map((name) =>
    name.replace(/(?<=[a-z])(?=[A-Z])/, "_").toUpperCase(),
  );
  expect(Object.entries(values)).toEqual([
    ["NONE", 0],
    ...constants.slice(1).map((constant, i) => [constant, i + 1]),
  ]);
});

describe("the compact encoding", () => {
  test("matches the protobuf encoding of Op byte for byte", () => {
    fc.assert(
      fc.property(anyOp, (op) => {
        const expected = reference.encode(toMessage(op)).finish();
        expect(Buffer.from(encodeOp(op, "compact"))).toEqual(Buffer.from(expected));
      }),
    );
  });

  test("decodes the output of protobufjs", () => {
    fc.assert(
      fc.property(anyOp, (op) => {
        expect(plain(decodeOp(reference.encode(toMessage(op)).finish()))).toEqual(op);
      }),
    );
  });

  test("skips fields that a later version may add, in any order", () => {
    const later = protobuf.parse(`syntax = "proto3"; message Op {
      fixed64 a = 200; int32 Operation = 1; string b = 12; fixed32 c = 13; uint64 d = 14; }`).root;
    const type = later.lookupType("Op");
    const extra = type.encode({ a: 1, b: "text", c: 2, d: "18446744073709551615" }).finish();
    const command = Buffer.concat([extra, encodeOp(sample, "compact"), extra]);
    expect(plain(decodeOp(command))).toEqual(sample);
  });

  test("returns bytes that no later command reuses", () => {
    const first = encodeOp(sample, "compact");
    const copy = Buffer.from(first);
    encodeOp({ ...sample, value: new Uint8Array(100).fill(9) }, "compact");
    expect(Buffer.from(first)).toEqual(copy);
  });

  test.each([
    ["a truncated field", [0x08, 1, 0x12, 5, 1]],
    ["a truncated length", [0x08, 1, 0x12, 0x80]],
    ["no operation", [0x12, 1, 1]],
    ["an unknown operation", [0x08, 9]],
    ["field number 0", [0x08, 1, 0x00]],
    ["a group", [0x08, 1, 0x0b]],
    ["a varint of eleven bytes", [0x08, 1, 0x28, ...Array.from({ length: 10 }, () => 0xff), 1]],
    ["an unsafe integer", [0x08, 1, 0x28, ...Array.from({ length: 8 }, () => 0xff), 0x7f]],
    ["an oversized length", [0x08, 1, 0x12, 0xff, 0xff, 0xff, 0xff, 0x7f]],
  ])("rejects a command with %s", (_, bytes) => {
    expect(() => decodeOp(Uint8Array.from(bytes))).toThrow(OpCodecError);
  });

  test.each([1.5, Number.NaN, 2 ** 53, Number.POSITIVE_INFINITY])("does not encode %d", (bad) => {
    expect(() => encodeOp({ ...sample, requestId: bad }, "compact")).toThrow(OpCodecError);
    expect(() => encodeOp({ ...sample, logTimeMs: bad }, "boost")).toThrow(OpCodecError);
  });
});

test("rejects a command that is too long for C++ nodes only in the Boost encoding", () => {
  const rest = encodeOp({ ...sample, value: new Uint8Array(10_000) }, "boost").length - 10_000;
  const largest = { ...sample, value: new Uint8Array(maxCommandBytes - rest) };
  expect(encodeOp(largest, "boost")).toHaveLength(maxCommandBytes);
  const larger = { ...sample, value: new Uint8Array(maxCommandBytes - rest + 1) };
  expect(() => encodeOp(larger, "boost")).toThrow(
    /59501 bytes, but C\+\+ nodes accept at most 59500/,
  );
  expect(() => encodeOp(larger, "compact")).not.toThrow();
});

describe("both encodings", () => {
  test("are distinguished by their first byte and decode to the same op", () => {
    const small = anyOp.map((op) => ({
      ...op,
      requestId: Math.trunc(op.requestId / 2 ** 23) + 0,
      firstUnfinished: Math.abs(op.firstUnfinished),
      logTimeMs: Math.abs(op.logTimeMs),
      owner: new Uint8Array(0),
    }));
    fc.assert(
      fc.property(small, (op) => {
        expect(plain(decodeOp(encodeOp(op, "compact")))).toEqual(op);
        expect(plain(decodeOp(encodeOp(op, "boost")))).toEqual(op);
      }),
    );
  });

  test("decode arbitrary bytes to an operation or throw the typed error", () => {
    const start = fc.constantFrom("", "2", "22 ", "22 serialization::archive 18 0 0 ", "\x08\x01");
    fc.assert(
      fc.property(start, fc.uint8Array({ maxLength: 60 }), (head, tail) => {
        const command = Buffer.concat([Buffer.from(head, "latin1"), tail]);
        let error: unknown = null;
        try {
          decodeOp(command);
        } catch (caught) {
          error = caught;
        }
        expect(error === null || error instanceof OpCodecError).toBe(true);
      }),
      { numRuns: 500 },
    );
  });
});
