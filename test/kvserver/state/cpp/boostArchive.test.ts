import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import { ArchiveError } from "../../../../kvserver/state/cpp/boostArchive.js";
import {
  startOpArchive,
  decodeBoostOp,
  encodeBoostOp,
} from "../../../../kvserver/state/cpp/boostOp.js";
import { bytes } from "../../../support/bytes.js";
import { readOriginalRaftState, readOriginalSnapshot } from "../../../support/cpp/originalFiles.js";
import { fromHex, toHex, vectors } from "../../../system/interop/vectorFiles.js";
import { createOp } from "../../commands.js";

const latin1 = (from: Uint8Array): string => Buffer.from(from).toString("latin1");

interface OpVector {
  name: string;
  operationHex: string;
  keyHex: string;
  valueHex: string;
  clientIdHex: string;
  requestId: number;
  hex: string;
}

const known = new Set(["Put", "Append", "Get", "OpenSession"]);

describe("an operation in a Boost archive", () => {
  test.each(vectors<OpVector>("ops"))("$name", (vector) => {
    const fields = {
      key: fromHex(vector.keyHex),
      value: fromHex(vector.valueHex),
      clientId: fromHex(vector.clientIdHex),
      requestId: vector.requestId,
    };
    const written = startOpArchive(fromHex(vector.operationHex), fields, 18).finish();
    expect(toHex(written)).toBe(vector.hex);

    const op = decodeBoostOp(fromHex(vector.hex));
    const name = latin1(fromHex(vector.operationHex));
    expect(op.operation).toBe(known.has(name) ? name : "Unknown");
    expect(toHex(op.key)).toBe(vector.keyHex);
    expect(toHex(op.value)).toBe(vector.valueHex);
    expect(toHex(op.clientId)).toBe(vector.clientIdHex);
    expect(op).toMatchObject({ requestId: vector.requestId, firstUnfinished: 0, logTimeMs: 0 });
  });

  const fields = { key: bytes("x"), value: bytes("499"), clientId: bytes("c") };
  const put = createOp({ ...fields, requestId: 1 });

  test("is written in the lowest version", () => {
    expect(latin1(encodeBoostOp(put))).toBe(
      "22 serialization::archive 0 0 0 3 Put 1 x 3 499 1 c 1",
    );
  });

  test("has its session numbers and log time after the part that C++ nodes read", () => {
    const command = encodeBoostOp({ ...put, firstUnfinished: 4, logTimeMs: 1234 });
    expect(latin1(command)).toBe(
      "22 serialization::archive 0 0 0 3 Put 1 x 3 499 1 c 1 session 4 1234",
    );
    expect(decodeBoostOp(command)).toMatchObject({
      firstUnfinished: 4,
      logTimeMs: 1234,
      requestId: 1,
    });
  });

  test.each([" session 4", " session 4 x", " session 99999999999999999 1", " sessions 4 1"])(
    "ignores%s after it, as C++ nodes do",
    (rubbish) => {
      const command = Buffer.concat([encodeBoostOp(put), bytes(rubbish)]);
      expect(decodeBoostOp(command)).toMatchObject({ firstUnfinished: 0, logTimeMs: 0 });
    },
  );

  test.each([2 ** 31, -(2 ** 31) - 1])("can't have the RequestId %d", (requestId) => {
    expect(() => encodeBoostOp({ ...put, requestId })).toThrow(ArchiveError);
  });
});

interface ReaderVector {
  kind: "op" | "snapshot" | "raftnode";
  name: string;
  hex: string;
  cppResult: string;
}

/** Parses a vector and formats the outcome like the vector's expected value. */
function read({ kind, hex }: ReaderVector): string {
  const archive = fromHex(hex);
  if (kind === "op") {
    const op = decodeBoostOp(archive);
    const id = `client=${latin1(op.clientId)} rid=${op.requestId}`;
    return `ok: op=${op.operation} key=${latin1(op.key)} value=${latin1(op.value)} ${id}`;
  }
  if (kind === "raftnode") {
    const state = readOriginalRaftState(archive);
    return `ok: term=${state.term} logs=${state.entries.length}`;
  }
  const { pairs, lastRequests } = readOriginalSnapshot(archive);
  const keys = pairs.map(({ key }) => `[${latin1(key)}=${latin1(key)}]`);
  // The C++ map stores these clients in reverse order.
  const ids = lastRequests.map(({ clientId, requestId }) => `${latin1(clientId)}=${requestId}`);
  return ["ok:", ...keys, "ids:", ...ids.toReversed()].join(" ");
}

const readerVectors = vectors<ReaderVector>("reader");

describe("the archive reader", () => {
  const accepted = readerVectors.filter(({ cppResult }) => cppResult.startsWith("ok"));
  const rejected = readerVectors.filter(({ cppResult }) => !cppResult.startsWith("ok"));

  test("has vectors of both kinds", () => {
    expect(accepted.length).toBeGreaterThan(20);
    expect(rejected.length).toBeGreaterThan(20);
  });

  test.each(accepted)("accepts $kind: $name", (vector) => {
    expect(read(vector)).toBe(vector.cppResult);
  });

  test.each(rejected)("rejects $kind: $name", (vector) => {
    const typed = ArchiveError;
    expect(() => read(vector)).toThrow(typed);
  });

  test("rejects a truncated final string", () => {
    const whole = bytes("22 serialization::archive 18 0 0 1 2 0 0 0 0 1 0 4 abcd");
    expect(readOriginalRaftState(whole).entries).toEqual([bytes("abcd")]);
    expect(() => readOriginalRaftState(whole.subarray(0, -1))).toThrow(ArchiveError);
  });

  test("rejects a count with missing items, without allocating memory for them", () => {
    const text = "22 serialization::archive 18 0 0 1 2 0 0 0 0 2147483647 0 1 x";
    expect(() => readOriginalRaftState(bytes(text))).toThrow(ArchiveError);
  });
});

const createPut = (length: number) => createOp({ value: new Uint8Array(length) });

test("a command that is too long for C++ nodes is rejected, unless the limit is lifted", () => {
  const largest = 59_500 - (encodeBoostOp(createPut(10_000)).length - 10_000);
  expect(encodeBoostOp(createPut(largest))).toHaveLength(59_500);
  expect(() => encodeBoostOp(createPut(largest + 1))).toThrow(
    /59501 bytes, but C\+\+ nodes accept/,
  );
  expect(encodeBoostOp(createPut(largest + 1), { maxBytes: Infinity })).toHaveLength(59_501);
});

test("arbitrary bytes decode to an op or throw the typed error", () => {
  const start = fc.constantFrom("", "2", "22 ", "22 serialization::archive 18 0 0 ");
  fc.assert(
    fc.property(start, fc.uint8Array({ maxLength: 60 }), (head, tail) => {
      try {
        decodeBoostOp(Buffer.concat([bytes(head), tail]));
      } catch (error) {
        if (!(error instanceof ArchiveError)) throw error;
      }
    }),
  );
});
