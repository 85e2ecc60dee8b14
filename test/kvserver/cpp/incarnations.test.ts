import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import {
  getClientIdLength,
  findIncarnations,
  incarnationName,
  incarnationSuffixBytes,
  maxStampableId,
  stampedId,
} from "../../../kvserver/cpp/incarnations.js";
import { Outcome } from "../../../proto/keyValue.js";
import type { Op } from "../../../kvserver/cpp/boostOp.js";
import { packOutcome } from "../../../kvserver/state/packedOutcome.js";
import { Sessions } from "../../../kvserver/state/sessions.js";
import { replicated } from "../../../proto/limits.js";
import { bytes, createOp } from "../commands.js";

const text = (value: Uint8Array): string => Buffer.from(value).toString("latin1");

describe("an incarnation name", () => {
  test("consists of the ClientId, the server and a counter", () => {
    expect(text(incarnationName(bytes("clerk"), 35, 36))).toBe("clerk#0000000000z.000010");
  });

  test("preserves a ClientId with arbitrary bytes", () => {
    fc.assert(
      fc.property(
        fc.uint8Array({ maxLength: replicated.maxClientIdBytes }),
        fc.maxSafeNat(),
        fc.nat(36 ** 6 - 1),
        (clientId, term, count) => {
          const name = incarnationName(clientId, term, count);
          expect(name.length).toBe(clientId.length + incarnationSuffixBytes);
          expect(getClientIdLength(name)).toBe(clientId.length);
          expect(name.subarray(0, clientId.length)).toEqual(clientId);
        },
      ),
    );
  });

  test("does not exceed the maximum session name length", () => {
    const { maxClientIdBytes, maxSessionNameBytes } = replicated;
    expect(maxSessionNameBytes).toBe(maxClientIdBytes + incarnationSuffixBytes);
  });

  test.each(["", "clerk", "171463691516816927778469308861804289383"])(
    "is never a ClientId of a C++ clerk: '%s'",
    (clientId) => expect(getClientIdLength(bytes(clientId))).toBe(-1),
  );
});

const op = createOp({ key: bytes("k"), value: bytes("v"), clientId: bytes("c"), requestId: 7 });

describe("a stamped RequestId", () => {
  test("is the same for a retry, and differs for other content", () => {
    expect(stampedId({ ...op, logTimeMs: 5, clientId: bytes("d") })).toBe(stampedId(op));
    const others: Partial<Op>[] = [
      { operation: "Append" },
      { key: bytes("j") },
      { value: bytes("w") },
      { key: bytes("kv"), value: bytes("") },
      { requestId: 8 },
    ];
    for (const other of others) expect(stampedId({ ...op, ...other })).not.toBe(stampedId(op));
  });

  test("increases with the RequestId and is always a safe integer", () => {
    fc.assert(
      fc.property(
        fc.integer({ min: 1, max: maxStampableId }),
        fc.uint8Array(),
        fc.uint8Array(),
        (requestId, one, other) => {
          const later = stampedId({ ...op, requestId, value: one });
          expect(Number.isSafeInteger(later)).toBe(true);
          expect(later).toBeGreaterThan(
            stampedId({ ...op, requestId: requestId - 1, value: other }),
          );
        },
      ),
    );
  });
});

describe("incarnation sessions", () => {
  const clerk = bytes("clerk");
  const first = incarnationName(clerk, 1, 1);
  const second = incarnationName(clerk, 1, 2);
  const applied = packOutcome(Outcome.ok, 1);
  const write = (requestId: number): Op => ({ ...op, clientId: clerk, requestId });
  const stamp = (requestId: number): number => stampedId(write(requestId));
  const found = (sessions: Sessions, id: number): string[] =>
    findIncarnations(sessions, write(id)).map(text).toSorted();

  test("are found by their last request only", () => {
    const sessions = new Sessions();
    sessions.admit(first, stamp(5), 0);
    sessions.admit(second, stamp(5), 0);
    sessions.admit(incarnationName(bytes("other"), 1, 3), stamp(5), 0);
    expect(found(sessions, 5)).toEqual([text(first), text(second)]);
    sessions.admit(first, stamp(6), 0);
    sessions.admit(first, stamp(6), 0);
    expect(found(sessions, 5)).toEqual([text(second)]);
    expect(found(sessions, 6)).toEqual([text(first)]);
    expect(found(sessions, 7)).toEqual([]);
  });

  test("are removed when closed", () => {
    const sessions = new Sessions();
    sessions.admit(first, stamp(5), 0);
    sessions.admit(second, stamp(5), 0);
    sessions.close(first);
    sessions.close(first);
    expect(found(sessions, 5)).toEqual([text(second)]);
    expect(sessions.size).toBe(1);
  });

  test("are restored from a snapshot", () => {
    const sessions = new Sessions();
    sessions.admit(first, stamp(5), 0);
    sessions.record(applied);
    const restored = new Sessions();
    for (const record of sessions.snapshot()) restored.restore(record);
    expect(found(restored, 5)).toEqual([text(first)]);
    expect(restored.admit(first, stamp(5), 0)).toBe(applied);
  });

  test("do not include sessions that clients opened or named themselves", () => {
    const sessions = new Sessions();
    sessions.open(first);
    sessions.admit(first, stamp(1), stamp(1));
    sessions.admit(clerk, stamp(1), 0);
    expect(found(sessions, 1)).toEqual([]);
  });
});
