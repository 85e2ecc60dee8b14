import fc from "fast-check";
import { expect, test } from "vitest";
import {
  batchKind,
  countBatchWrites,
  decodeWrite,
  decodeWrites,
  encodeWrite,
  getRequestOffset,
} from "../../../../kvserver/state/log/entries.js";
import { decodePlainPut } from "../../../../kvserver/state/log/plainPut.js";
import { OperationKind } from "../../../../proto/keyValue.js";
import { bytes } from "../../../support/bytes.js";
import { emptyPut } from "../../../support/linearizability/revisions/handMade.js";
import { getSampleSize } from "../../../support/thorough.js";
import { createWrite } from "../../commands.js";

const ids = { clientId: bytes("client"), requestId: 300, firstUnfinished: 299 };
const pair = { key: bytes("key"), value: new Uint8Array(500).fill(7) };

test("parses a put as encoded by a Clerk", () => {
  const command = createWrite({ ...ids, operations: [{ kind: OperationKind.put, ...pair }] });
  expect(decodePlainPut(command)).toEqual({ ...ids, ...pair });
});

test("parses a put without a session", () => {
  expect(decodePlainPut(createWrite({ operations: [pair] }))).toMatchObject(pair);
});

test.each([
  { operations: [{ kind: OperationKind.append, ...pair }] },
  { operations: [{ ...pair, ttlMs: 1 }] },
  { operations: [{ ...pair }, { ...pair }] },
  { operations: [{ ...pair }], otherwise: [{ ...pair }] },
  { compares: [{ key: pair.key }], operations: [{ ...pair }] },
  { operations: [{ ...pair, mustExist: true }] },
])("falls back to the general decoder for %j", (request) => {
  expect(decodePlainPut(createWrite({ ...ids, ...request }))).toBeNull();
});

/** A valid command with random bytes changed, inserted or removed. */
const corrupted = fc
  .array(fc.tuple(fc.nat(50), fc.nat(1), fc.array(fc.nat(255), { maxLength: 3 })), { maxLength: 3 })
  .map((changes) => {
    const valid = createWrite({ ...ids, operations: [{ ...pair, value: bytes("value") }] });
    const [command, start] = [[...valid], getRequestOffset(valid)];
    for (const [at, removed, added] of changes) command.splice(start + at, removed, ...added);
    return Uint8Array.from(command);
  });

test("the fast path always agrees with the general decoder", () => {
  fc.assert(
    fc.property(corrupted, (command) => {
      const put = decodePlainPut(command);
      if (put === null) return;
      const { key, value, ...session } = put;
      const { operations, compares, otherwise, ...others } = decodeWrite(command);
      expect(others).toMatchObject(session);
      expect([compares, otherwise]).toEqual([[], []]);
      expect(operations).toEqual([{ ...emptyPut, key, value }]);
    }),
    { numRuns: getSampleSize(2_000) },
  );
});

const encode = (request: number[], kind?: number) =>
  encodeWrite(Uint8Array.from(request), bytes(""), { maxKeys: 1, maxBytes: 1 }, kind);

test("no fast path throws or disagrees on a padded varint that the decoder accepts", () => {
  const verdicts = new Set<boolean>();
  for (let padded = 0; padded < 8; padded++)
    for (let padding = 0; padding < 10; padding++)
      for (const lastByte of [0, 0x10]) {
        let position = 0;
        const varint = (value: number): number[] =>
          position++ === padded
            ? [value | 0x80, ...Array<number>(padding).fill(0x80), lastByte]
            : [value];
        const field = (number: number, body: number[]) => [
          ...varint(8 * number + 2),
          ...varint(body.length),
          ...body,
        ];
        const write = field(5, [...field(2, [1]), ...field(3, [2])]);
        const batch = encode(field(1, write), batchKind);
        let operation;
        try {
          operation = decodeWrites(batch)[0]!.operations[0]!;
        } catch {
          verdicts.add(false);
          continue;
        }
        verdicts.add(true);
        expect(countBatchWrites(batch)).toBe(1);
        const { key, value } = decodePlainPut(encode(write)) ?? operation;
        expect([key, value]).toEqual([operation.key, operation.value]);
      }
  expect(verdicts.size).toBe(2);
});
