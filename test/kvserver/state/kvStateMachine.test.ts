import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import { ArchiveError } from "../../../kvserver/state/cpp/boostArchive.js";
import { mixedNoop } from "../../../kvserver/state/cpp/opEntries.js";
import { KvStateMachine } from "../../../kvserver/state/kvStateMachine.js";
import { encodeWrite } from "../../../kvserver/state/log/entries.js";
import { unpackOutcome } from "../../../kvserver/state/packedOutcome.js";
import { Outcome } from "../../../proto/keyValue.js";
import { replicated } from "../../../proto/limits.js";
import { bytes } from "../../support/bytes.js";
import { createCommand, noLimits, stateDigest } from "../commands.js";

const command: typeof createCommand = (fields, codec) =>
  createCommand({ clientId: bytes("client"), ...fields }, codec);

const key = bytes("k");
const put = (requestId: number, value: string, codec?: "boost"): Uint8Array =>
  command({ key, value: bytes(value), requestId }, codec);
const append = (requestId: number, value: string): Uint8Array =>
  command({ operation: "Append", key, value: bytes(value), requestId });
const get = (requestId: number) => command({ operation: "Get", key, requestId }, "boost");

function text(machine: KvStateMachine): string | undefined {
  const value = machine.get(key);
  return value === undefined ? undefined : Buffer.from(value).toString();
}

describe("KvStateMachine", () => {
  test("Put sets a value and Append appends to it (the C++ original replaces it)", () => {
    const machine = new KvStateMachine();
    expect(unpackOutcome(machine.apply(append(1, "a"), 1))).toBe(Outcome.ok);
    machine.apply(append(2, "b"), 2);
    expect(text(machine)).toBe("ab");
    machine.apply(put(3, "c"), 3);
    machine.apply(append(4, "d"), 4);
    expect(text(machine)).toBe("cd");
    expect(machine.keyCount).toBe(1);
  });

  test("applies a retried request once, in either encoding", () => {
    const machine = new KvStateMachine();
    machine.apply(append(1, "a"), 1);
    machine.apply(append(1, "a"), 2);
    machine.apply(put(1, "z", "boost"), 3);
    expect(text(machine)).toBe("a");
    machine.apply(put(2, "z", "boost"), 4);
    expect(text(machine)).toBe("z");
    // Unlike an append, a plain put is not evaluated as a transaction.
    machine.apply(put(2, "y"), 5);
    expect(text(machine)).toBe("z");
  });

  test("keeps no reference to the command, whose memory may be reused", () => {
    const machine = new KvStateMachine();
    const entry = put(1, "value");
    machine.apply(entry, 1);
    entry.fill(0xee);
    expect(text(machine)).toBe("value");
    expect(unpackOutcome(machine.apply(put(1, "other"), 2))).toBe(Outcome.ok);
    expect(text(machine)).toBe("value");
  });

  test("a Get logged by a C++ leader sets the client's last RequestId, as it does on that leader", () => {
    const machine = new KvStateMachine();
    const steps: [Uint8Array, string][] = [
      [put(99, "first process", "boost"), "first process"],
      [get(100), "first process"],
      [put(100, "skipped", "boost"), "first process"],
      [put(1, "skipped", "boost"), "first process"],
      [get(2), "first process"],
      [put(3, "second process", "boost"), "second process"],
      [put(3, "retry", "boost"), "second process"],
    ];
    for (const [i, [entry, value]] of steps.entries()) {
      machine.apply(entry, i + 1);
      expect(text(machine)).toBe(value);
    }
  });

  test("the Get that starts a term in a mixed cluster is a no-op", () => {
    const machine = new KvStateMachine();
    machine.apply(put(1, "v"), 1);
    const before = stateDigest(machine);
    machine.apply(mixedNoop, 2);
    expect(stateDigest(machine)).toBe(before);
  });

  test("an Append replaces the value only if a C++ leader logged it", () => {
    const machine = new KvStateMachine();
    const fields = { operation: "Append", key } as const;
    machine.apply(put(1, "a", "boost"), 1);
    machine.apply(command({ ...fields, value: bytes("b"), requestId: 2 }, "boost"), 2);
    expect(text(machine)).toBe("b");
    machine.apply(
      command({ ...fields, value: bytes("c"), requestId: 3, logTimeMs: 1 }, "boost"),
      3,
    );
    expect(text(machine)).toBe("bc");
  });

  test("an unknown operation from a C++ leader is a no-op", () => {
    const machine = new KvStateMachine();
    const noop = bytes("22 serialization::archive 18 0 0 4 Noop 0  0  1 c 5");
    expect(unpackOutcome(machine.apply(noop, 1))).toBe(Outcome.ok);
    expect(stateDigest(machine)).toBe(stateDigest(new KvStateMachine()));
  });

  test("the empty command of a new leader is a no-op", () => {
    const machine = new KvStateMachine();
    machine.onUndecodable = () => expect.unreachable();
    expect(unpackOutcome(machine.apply(new Uint8Array(0), 1))).toBe(Outcome.ok);
  });

  test("an undecodable command is a no-op and is reported once", () => {
    const machine = new KvStateMachine();
    const reports: [number, unknown][] = [];
    machine.onUndecodable = (index, error) => reports.push([index, error]);
    const before = stateDigest(machine);
    machine.apply(bytes("22 rubbish"), 7);
    machine.apply(bytes("2"), 8);
    expect(stateDigest(machine)).toBe(before);
    expect(reports).toEqual([[7, expect.any(ArchiveError)]]);
  });

  test("a command from a newer version stops the node, because its peers apply it", () => {
    const machine = new KvStateMachine();
    const unknownKind = Uint8Array.of(31, 0, 0, 0, 0, 0, 0);
    const unknownField = encodeWrite(Uint8Array.of(0x78, 1), bytes(""), noLimits);
    for (const newer of [unknownKind, unknownField])
      expect(() => machine.apply(newer, 7)).toThrow(/entry 7: .* newer version/);
  });

  test("rejects a value above the limit, and a retry gets the same result", () => {
    const machine = new KvStateMachine();
    const half = new Uint8Array(replicated.maxValueBytes / 2).fill(1);
    const grow = (requestId: number): Uint8Array =>
      command({ operation: "Append", key, value: half, requestId });
    machine.apply(grow(1), 1);
    machine.apply(grow(2), 2);
    expect(unpackOutcome(machine.apply(append(3, "x"), 3))).toBe(Outcome.valueTooLarge);
    expect(machine.get(key)?.length).toBe(replicated.maxValueBytes);
    machine.apply(put(2, "duplicate"), 4);
    expect(unpackOutcome(machine.apply(append(3, "x"), 5))).toBe(Outcome.valueTooLarge);
    expect(unpackOutcome(machine.sessions.lookup(bytes("client"), 3, 0)!)).toBe(
      Outcome.valueTooLarge,
    );

    machine.apply(put(4, "small"), 6);
    const huge = command({
      key,
      value: new Uint8Array(replicated.maxValueBytes + 1),
      requestId: 5,
    });
    expect(unpackOutcome(machine.apply(huge, 7))).toBe(Outcome.valueTooLarge);
    expect(text(machine)).toBe("small");
  });

  test("rejects requests in a session that was not opened", () => {
    const machine = new KvStateMachine();
    const request = command({ key, value: bytes("v"), requestId: 1, firstUnfinished: 1 });
    expect(unpackOutcome(machine.apply(request, 1))).toBe(Outcome.sessionExpired);
    expect(text(machine)).toBeUndefined();
    expect(machine.sessions.lookup(bytes("client"), 1, 1)).toBeNull();
    machine.apply(command({ operation: "OpenSession", logTimeMs: 5 }), 2);
    expect(unpackOutcome(machine.apply(request, 3))).toBe(Outcome.ok);
    expect(unpackOutcome(machine.sessions.lookup(bytes("client"), 1, 1)!)).toBe(Outcome.ok);
    expect(text(machine)).toBe("v");
    expect([machine.sessionCount, machine.logTimeMs]).toEqual([1, 5]);
  });

  test("sessions expire by log time", () => {
    const machine = new KvStateMachine();
    machine.apply(command({ operation: "OpenSession", logTimeMs: 1 }), 1);
    const other = { clientId: bytes("other"), requestId: 1 };
    machine.apply(command({ ...other, logTimeMs: replicated.maxSessionIdleMs + 1 }), 2);
    expect(machine.sessionCount).toBe(2);
    machine.apply(command({ ...other, logTimeMs: replicated.maxSessionIdleMs + 2 }), 3);
    expect(machine.sessionCount).toBe(1);
  });

  test("the same commands produce the same state, regardless of interleaved reads", () => {
    const anyCommand = fc.oneof(
      fc.uint8Array({ maxLength: 12 }).map((rest) => Uint8Array.of(0x32, ...rest)),
      fc
        .record({
          operation: fc.constantFrom("Put" as const, "Append" as const, "OpenSession", "Get"),
          key: fc.uint8Array({ maxLength: 1 }),
          value: fc.uint8Array({ maxLength: 20 }),
          clientId: fc.constantFrom(bytes("a"), bytes("b"), bytes("")),
          requestId: fc.nat(10),
          firstUnfinished: fc.nat(3),
          logTimeMs: fc.nat(2 * replicated.maxSessionIdleMs),
        })
        .map((fields) => command(fields)),
    );
    fc.assert(
      fc.property(fc.array(anyCommand, { maxLength: 60 }), (commands) => {
        const [one, other] = [new KvStateMachine(), new KvStateMachine()];
        const responses = commands.map((entry, i) => {
          one.get(entry);
          one.sessions.lookup(bytes("a"), i, 0);
          return [one.apply(entry, i + 1), other.apply(entry, i + 1)];
        });
        for (const [first, second] of responses) expect(first).toEqual(second);
        expect(stateDigest(one)).toBe(stateDigest(other));
      }),
    );
  });
});
