import { describe, expect, test } from "vitest";
import type { KvStateMachine } from "../../../kvserver/state/kvStateMachine.js";
import { unpackOutcome, unpackRevision } from "../../../kvserver/state/packedOutcome.js";
import { Output } from "../../../kvserver/state/results.js";
import { restoreState } from "../../../kvserver/state/stateRestore.js";
import { snapshotState } from "../../../kvserver/state/stateSnapshot.js";
import { noBytes } from "../../../lib/bytes.js";
import {
  endOfKeys,
  OperationKind,
  Outcome,
  Relation,
  Target,
  type KvOperation,
  type WriteRequest,
} from "../../../proto/keyValue.js";
import { writeResultEntry, type Init } from "../../../proto/keyValueCodecs.js";
import { replicated } from "../../../proto/limits.js";
import { toReceivedWrite } from "../../../proto/writeRequestCodec.js";
import { bytes } from "../../support/bytes.js";
import { countCompares } from "../../support/countCompares.js";
import { drainCursor } from "../../support/modelStore.js";
import {
  createWrite,
  decodedResults,
  evaluate,
  machineOfVersion2,
  stateDigest,
} from "../commands.js";

const { put, append, add, delete: remove, grant, revoke, compact: forget, read } = OperationKind;
const everything = { key: noBytes, end: endOfKeys };

function write(machine: KvStateMachine, request: Init<WriteRequest>, timeMs = 0): Outcome {
  return unpackOutcome(machine.apply(createWrite(request, timeMs), 1));
}

const operations = (...all: Init<KvOperation>[]): Init<WriteRequest> => ({ operations: all });

const compactBefore = (number: number): Init<WriteRequest> => operations({ kind: forget, number });

function pairsOf(machine: KvStateMachine): Record<string, string> {
  const pairs = [...machine.data.entries()].map(({ key, value }) => [key, value].map(textOf));
  return Object.fromEntries(pairs) as Record<string, string>;
}

const textOf = (value: Uint8Array): string => Buffer.from(value).toString("latin1");

describe("a transaction", () => {
  test("is atomic", () => {
    const machine = machineOfVersion2();
    write(machine, operations({ kind: put, key: bytes("text"), value: bytes("x") }));
    const before = stateDigest(machine);
    const first = { kind: put, key: bytes("a"), value: bytes("1") };
    const rejected: [Init<KvOperation>, Outcome][] = [
      [{ kind: add, key: bytes("text"), number: 1 }, Outcome.notANumber],
      [{ kind: put, key: bytes("b"), lease: bytes("none") }, Outcome.leaseNotFound],
      [
        { kind: append, key: bytes("text"), value: new Uint8Array(replicated.maxValueBytes) },
        Outcome.valueTooLarge,
      ],
    ];
    for (const [last, outcome] of rejected) {
      expect(
        write(machine, operations(first, { kind: grant, lease: bytes("new"), ttlMs: 5 }, last)),
      ).toBe(outcome);
      expect(stateDigest(machine)).toBe(before);
    }
  });

  test("does not add to a value that is not an exact integer", () => {
    const machine = machineOfVersion2();
    const key = bytes("sum");
    const lessFive = operations({ kind: add, key, number: -5 });
    const store = operations({ kind: put, key, value: bytes("9007199254740993") });
    write(machine, store);
    expect(write(machine, lessFive)).toBe(Outcome.notANumber);
    write(machine, operations({ kind: put, key, value: bytes("9007199254740991") }));
    expect(write(machine, lessFive)).toBe(Outcome.ok);
    expect(pairsOf(machine)).toEqual({ sum: "9007199254740986" });
  });

  test("assigns one revision to all its changes, and none if nothing changes", () => {
    const machine = machineOfVersion2();
    const both = operations({ kind: put, key: bytes("a") }, { kind: put, key: bytes("b") });
    expect(unpackRevision(machine.apply(createWrite(both), 1))).toBe(2);
    const missing = operations({ kind: remove, key: bytes("c") });
    expect(unpackRevision(machine.apply(createWrite(missing), 2))).toBe(2);
    expect([...machine.data.entries()].map(({ modRevision }) => modRevision)).toEqual([2, 2]);
  });

  test("sees the writes of the previous entry", () => {
    const machine = machineOfVersion2();
    const compares = [
      { key: bytes("a"), target: Target.version, relation: Relation.equal, number: 0 },
    ];
    const create = { compares, operations: [{ kind: put, key: bytes("a") }] };
    expect(write(machine, create)).toBe(Outcome.ok);
    expect(write(machine, create)).toBe(Outcome.comparedFalse);
  });

  test("has the same outcome when retried, regardless of later changes", () => {
    const machine = machineOfVersion2();
    machine.sessions.open(bytes("client"));
    const compares = [{ key: bytes("a"), target: Target.version }];
    const create = { compares, operations: [{ kind: append, key: bytes("a"), value: bytes("1") }] };
    const session = { clientId: bytes("client"), firstUnfinished: 1 };
    const first = [1, 2].map((requestId) =>
      machine.apply(createWrite({ ...session, requestId, ...create }), 1),
    );
    expect(first.map((packed) => [unpackOutcome(packed), unpackRevision(packed)])).toEqual([
      [Outcome.ok, 2],
      [Outcome.comparedFalse, 2],
    ]);
    write(machine, operations({ kind: remove, key: bytes("a") }));
    const before = stateDigest(machine);
    const again = [1, 2].map((requestId) =>
      machine.apply(createWrite({ ...session, requestId, ...create }), 1),
    );
    expect(again).toEqual(first);
    expect(stateDigest(machine)).toBe(before);
  });

  test("has no results when retried, rather than wrong ones, if they depend on past leases", async () => {
    const [key, lease] = [bytes("a"), bytes("lease")];
    const txn = { compares: [{ key, target: Target.lease, value: lease }], operations: [{ key }] };
    const requests = [
      operations({ kind: revoke, lease }, { kind: read, read: { key } }),
      operations({ kind: OperationKind.txn, txn }),
    ];
    for (const request of requests) {
      const machine = machineOfVersion2();
      write(machine, operations({ kind: grant, lease, ttlMs: 1000 }, { key, lease }));
      write(machine, request);
      const restored = await restoreState(snapshotState(machine));
      const again = evaluate(restored, toReceivedWrite(request), 2, true);
      expect(again).toEqual({ outcome: Outcome.compacted, results: [] });
    }
  });

  test("compacts the history up to a revision, but not twice", async () => {
    const machine = machineOfVersion2();
    for (const text of ["1", "2", "3"])
      write(machine, operations({ kind: put, key: bytes("a"), value: bytes(text) }));
    expect(write(machine, compactBefore(5))).toBe(Outcome.futureRevision);
    expect(write(machine, compactBefore(3))).toBe(Outcome.ok);
    expect([machine.data.floor, machine.data.revision]).toEqual([3, 4]);
    const restored = await restoreState(snapshotState(machine));
    for (const state of [machine, restored]) {
      expect(write(state, compactBefore(3))).toBe(Outcome.compacted);
      expect([state.data.floor, state.data.compactedRevision]).toEqual([3, 3]);
      expect(textOf(state.data.at(bytes("a"), 3)!.value)).toBe("2");
      // As in etcd, a watch can start at the compacted revision.
      expect(drainCursor(state.data.changes(2), ({ now }) => now.modRevision)).toEqual([3, 4]);
    }
  });

  test("may grant and use a lease, and a key that it detaches survives the lease", () => {
    const machine = machineOfVersion2();
    const lease = bytes("lease");
    const granted = { kind: grant, lease, ttlMs: 1000 };
    write(
      machine,
      operations(
        granted,
        { kind: put, key: bytes("a"), lease },
        { kind: put, key: bytes("b"), lease },
      ),
    );
    write(machine, operations({ kind: revoke, lease }, { kind: put, key: bytes("b") }));
    expect(pairsOf(machine)).toEqual({ b: "" });
  });

  test("deletes the keys that it attached to a lease before revoking it", () => {
    const machine = machineOfVersion2();
    const [lease, key] = [bytes("lease"), bytes("a")];
    const steps: Init<KvOperation>[] = [
      { kind: put, key: bytes("b"), lease },
      { kind: put, key, keepLease: true },
      { kind: append, key, value: bytes("x") },
    ];
    for (const step of steps) {
      write(machine, operations({ kind: grant, lease, ttlMs: 1000 }, { kind: put, key, lease }));
      expect(write(machine, operations(step, { kind: revoke, lease }))).toBe(Outcome.ok);
      expect(pairsOf(machine)).toEqual({});
    }
  });

  test("may not visit more keys, or return more bytes, than the limits in its entry", () => {
    const lease = bytes("lease");
    const version = { ...everything, target: Target.version, relation: Relation.greater };
    const requests: [Init<WriteRequest>, Outcome][] = [
      [operations({ kind: remove, ...everything }), Outcome.tooManyKeys],
      [operations({ kind: revoke, lease }), Outcome.tooManyKeys],
      [{ compares: [version], operations: [{ key: bytes("a") }] }, Outcome.tooManyKeys],
      [operations({ kind: remove, key: nameOf(0), previous: true }), Outcome.resultTooLarge],
    ];
    for (const [request, outcome] of requests) {
      const machine = machineOfVersion2();
      const puts = Array.from({ length: 100 }, (_, i) => ({ key: nameOf(i), lease }));
      write(machine, operations({ kind: grant, lease, ttlMs: 1000 }, ...puts));
      const before = stateDigest(machine);
      const tight = createWrite(request, 0, { maxKeys: 99, maxBytes: 10 });
      expect(unpackOutcome(machine.apply(tight, 1))).toBe(outcome);
      expect(stateDigest(machine)).toBe(before);
      const enough = createWrite(request, 0, { maxKeys: 110, maxBytes: 100 });
      expect(unpackOutcome(machine.apply(enough, 1))).toBe(Outcome.ok);
    }
  });
});

const nameOf = (i: number): Uint8Array => bytes(`k${String(i).padStart(4, "0")}`);

test("deletes many ranges and counts the keys of each, in steps of bounded work", () => {
  const machine = machineOfVersion2();
  for (let i = 0; i < 4000; i++) machine.data.put(nameOf(i), noBytes);
  machine.data.commit();
  const ranges = Array.from({ length: 800 }, (_, i) => ({
    kind: remove,
    key: nameOf(5 * i),
    end: nameOf(5 * i + 4),
  }));
  const singles = Array.from({ length: 200 }, (_, i) => ({ kind: remove, key: nameOf(5 * i + 4) }));
  const reads = Array.from({ length: 24 }, () => ({
    kind: read,
    read: { ...everything, limit: 1, revision: machine.data.revision },
  }));
  const output = new Output(writeResultEntry, () => true);
  const compares = countCompares();
  const job = machine.begin(createWrite(operations(...ranges, ...singles, ...reads)), 1, output);
  const totals = [0, ...Array.from(job as Iterable<void>, compares), compares()];
  expect(Math.max(...totals.map((total, i) => total - (totals[i - 1] ?? 0)))).toBeLessThan(5_000);
  const counts = decodedResults(output.results!).map(
    ({ count, entries }) => count + entries.length,
  );
  expect(counts).toEqual([...ranges.map(() => 4), ...singles.map(() => 1), ...reads.map(() => 1)]);
  expect(machine.keyCount).toBe(600);
});

test("a lease may have more keys than one entry expires, and is revoked in steps", () => {
  const machine = machineOfVersion2();
  const lease = bytes("lease");
  write(machine, operations({ kind: grant, lease, ttlMs: 1000 }));
  for (let batch = 0; batch < 10; batch++) {
    const puts = Array.from({ length: 1000 }, (_, i) => ({ key: nameOf(1000 * batch + i), lease }));
    expect(write(machine, { operations: puts })).toBe(Outcome.ok);
  }
  const job = machine.begin(createWrite(operations({ kind: revoke, lease })), 1, null);
  expect(Array.from(job as Iterable<void>).length).toBeGreaterThan(30);
  expect(machine.keyCount).toBe(0);
});

describe("PUT_NEXT", () => {
  const next = { kind: OperationKind.putNext, key: bytes("f"), value: bytes("new") };
  const resetCounter = { kind: put, key: bytes("f"), value: bytes("0") };

  test("fails if the counter was lowered, even though its own key is free", () => {
    const machine = machineOfVersion2();
    const first = { kind: remove, key: bytes("f0000000000000001#") };
    write(machine, operations(next, next, first, resetCounter));
    expect(write(machine, operations(next))).toBe(Outcome.notANumber);
    expect(pairsOf(machine)).toEqual({ f: "0", "f0000000000000002#": "new" });
  });

  test("never replaces an entry of its own transaction", () => {
    const machine = machineOfVersion2();
    expect(write(machine, operations(next, resetCounter, next))).toBe(Outcome.notANumber);
    expect(pairsOf(machine)).toEqual({});
  });
});
