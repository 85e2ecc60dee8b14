import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import { decodeWrite } from "../../../kvserver/op/entries.js";
import { encodeLeaseEntry } from "../../../kvserver/op/leaseEntry.js";
import { unpackOutcome, unpackRevision } from "../../../kvserver/state/packedOutcome.js";
import { readResults } from "../../../kvserver/state/results.js";
import type { KvStateMachine } from "../../../kvserver/state/stateMachine.js";
import { restoreState } from "../../../kvserver/state/stateRestore.js";
import { snapshotState } from "../../../kvserver/state/stateSnapshot.js";
import { noBytes } from "../../../lib/bytes.js";
import {
  endOfKeys,
  OperationKind,
  Outcome,
  Relation,
  Target,
  type Compare,
  type KvOperation,
  type WriteRequest,
} from "../../../proto/keyValue.js";
import type { Init } from "../../../proto/keyValueCodecs.js";
import { replicated } from "../../../proto/limits.js";
import { bytes, createWrite, decodedResults, machineOfVersion2, stateDigest } from "../commands.js";
import { isInRange, drainCursor } from "../../support/modelStore.js";
import { countCompares } from "../../support/countCompares.js";
import { StateModel } from "./stateModel.js";
import { getSampleSize } from "../../support/thorough.js";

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
      // Slightly lagging watches can still continue.
      expect(drainCursor(state.data.changes(1), ({ now }) => now.modRevision)).toEqual([2, 3, 4]);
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

  test("may not write a key that it deletes with its lease", () => {
    const machine = machineOfVersion2();
    const lease = bytes("lease");
    const key = bytes("a");
    write(machine, operations({ kind: grant, lease, ttlMs: 1000 }, { kind: put, key, lease }));
    const before = stateDigest(machine);
    const steps: Init<KvOperation>[] = [
      { kind: put, key, lease },
      { kind: put, key, keepLease: true },
      { kind: append, key, value: bytes("x") },
    ];
    for (const step of steps)
      expect(write(machine, operations(step, { kind: revoke, lease }))).toBe(Outcome.leaseNotFound);
    expect(stateDigest(machine)).toBe(before);
  });

  test("may not compare or delete more keys than the per-entry limit", () => {
    const machine = machineOfVersion2();
    const lease = bytes("lease");
    write(machine, operations({ kind: grant, lease, ttlMs: 1000 }));
    for (let i = 0; i <= replicated.maxKeysPerWrite; i++)
      machine.data.put(bytes(`k${i}`), noBytes, machine.leases.find(lease));
    machine.data.commit();
    const version = { ...everything, target: Target.version, relation: Relation.greater };
    const tooMany: Init<WriteRequest>[] = [
      operations({ kind: remove, ...everything }),
      operations({ kind: revoke, lease }),
      { compares: [version], operations: [], otherwise: [] },
    ];
    for (const request of tooMany) expect(write(machine, request)).toBe(Outcome.tooManyKeys);
    expect(machine.keyCount).toBe(replicated.maxKeysPerWrite + 1);
    write(machine, operations({ kind: remove, key: bytes("k0") }));
    expect(write(machine, tooMany[0]!)).toBe(Outcome.ok);
    expect(machine.keyCount).toBe(0);
  });
});

const nameOf = (i: number): Uint8Array => bytes(`k${String(i).padStart(4, "0")}`);

test("deletes many ranges and counts the keys of each without rescanning all changes", () => {
  const machine = machineOfVersion2();
  for (let i = 0; i < 4000; i++) machine.data.put(nameOf(i), noBytes);
  machine.data.commit();
  const ranges = Array.from({ length: 800 }, (_, i) => ({
    kind: remove,
    key: nameOf(5 * i),
    end: nameOf(5 * i + 4),
  }));
  const singles = Array.from({ length: 200 }, (_, i) => ({ kind: remove, key: nameOf(5 * i + 4) }));
  const firstBefore = { ...everything, limit: 1 };
  const reads = Array.from({ length: 24 }, () => ({
    kind: read,
    previous: true,
    read: firstBefore,
  }));
  const command = createWrite(operations(...ranges, ...singles, ...reads));
  const compares = countCompares();
  const packed = machine.apply(command, 1);
  const options = { maxBytes: 1 << 20, timeMs: 0 };
  const reading = readResults(machine, decodeWrite(command), packed, options);
  let results = reading.next();
  while (results === undefined) results = reading.next();
  expect(compares()).toBeLessThan(60_000);
  const counts = decodedResults(results!).map(({ count, entries }) => count + entries.length);
  expect(counts).toEqual([...ranges.map(() => 4), ...singles.map(() => 1), ...reads.map(() => 1)]);
  expect(machine.keyCount).toBe(600);
});

test("a lease is limited to the number of keys that one entry can expire", () => {
  const machine = machineOfVersion2();
  const lease = bytes("lease");
  write(machine, operations({ kind: grant, lease, ttlMs: 1000 }));
  const some = replicated.maxRequestItems;
  let keys = 0;
  let outcome: Outcome = Outcome.ok;
  while (outcome === Outcome.ok) {
    const puts = Array.from({ length: some }, () => ({ key: bytes(`k${keys++}`), lease }));
    outcome = write(machine, { operations: puts });
  }
  expect([outcome, machine.keyCount]).toEqual([Outcome.tooManyKeys, replicated.maxKeysPerLease]);
  expect(write(machine, operations({ key: bytes("k0"), lease }))).toBe(Outcome.ok);
  expect(write(machine, operations({ kind: revoke, lease }))).toBe(Outcome.ok);
  expect(machine.keyCount).toBe(0);
});

const anyKey = fc.constantFrom("a", "b", "c", "d", "").map(bytes);
const anyEnd = fc.oneof(fc.constant(noBytes), fc.constantFrom("b", "d", "\0").map(bytes));
const anyValue = fc.constantFrom("", "1", "-7", "07", "x", "9007199254740991").map(bytes);
const anyLease = fc.constantFrom("", "L", "M").map(bytes);
const leaseOfSome = fc.constantFrom("L", "M").map(bytes);
const anyTtl = fc.constantFrom(0, 100, 200);

const anyCompare: fc.Arbitrary<Compare> = fc.record({
  key: anyKey,
  end: anyEnd,
  target: fc.constantFrom(...Object.values(Target)),
  relation: fc.constantFrom(...Object.values(Relation)),
  number: fc.nat(6),
  value: fc.oneof(anyValue, anyLease),
});

const anyOperation = fc
  .record({
    kind: fc.constantFrom(
      put,
      put,
      ...Object.values(OperationKind).filter((kind) => kind !== forget),
    ),
    key: anyKey,
    end: anyEnd,
    value: anyValue,
    lease: anyLease,
    ttlMs: anyTtl,
    keepValue: fc.boolean(),
    keepLease: fc.boolean(),
    number: fc.constantFrom(1, -1, 5),
    read: fc.constant(null),
    previous: fc.boolean(),
  })
  .chain((operation) =>
    operation.kind === grant || operation.kind === revoke
      ? leaseOfSome.map((lease) => ({ ...operation, lease }))
      : fc.constant(operation),
  );

/** Filters out steps that the service rejects: a second write to a key or a second change to a lease. */
function withoutConflicts(steps: KvOperation[]): KvOperation[] {
  const names = ["a", "b", "c", "d", ""];
  const taken = new Set<string>();
  return steps.filter(({ kind, key, end, lease }) => {
    const isOfLease = kind === grant || kind === revoke;
    const touched = isOfLease
      ? [`lease ${textOf(lease)}`]
      : names.filter((name) =>
          isInRange(bytes(name), { key, end: kind === remove ? end : noBytes }),
        );
    if (touched.some((name) => taken.has(name))) return false;
    for (const name of touched) taken.add(name);
    return true;
  });
}

const anySteps = fc.array(anyOperation, { maxLength: 4 }).map(withoutConflicts);
const anyWrite = fc.record({
  compares: fc.array(anyCompare, { maxLength: 2 }),
  operations: anySteps,
  otherwise: anySteps,
});
const anyEntry = fc.oneof(
  { weight: 8, arbitrary: anyWrite.map((request) => ({ kind: "write" as const, request })) },
  {
    weight: 2,
    arbitrary: fc
      .record({ leases: fc.subarray(["L", "M"]), laterMs: fc.nat(150) })
      .map((expire) => ({ kind: "expire" as const, ...expire })),
  },
  { weight: 1, arbitrary: fc.constant({ kind: "restore" as const }) },
);

test("transactions, leases and restored snapshots match the reference model", async () => {
  const property = fc.asyncProperty(fc.array(anyEntry, { maxLength: 40 }), async (entries) => {
    let machine = machineOfVersion2();
    const model = new StateModel();
    for (const entry of entries) {
      let [found, expected]: [unknown, unknown] = [null, null];
      if (entry.kind === "restore") {
        const chunks = Array.from(snapshotState(machine), (chunk) => chunk.slice());
        const restored = await restoreState(chunks);
        [found, expected] = [stateDigest(restored), stateDigest(machine)];
        machine = restored;
      } else if (entry.kind === "expire") {
        const timeMs = model.timeMs + entry.laterMs;
        machine.apply(encodeLeaseEntry(timeMs, entry.leases.map(bytes)), 1);
        model.renewAndExpire(entry.leases, timeMs);
      } else {
        const request = { clientId: noBytes, requestId: 0, firstUnfinished: 0, ...entry.request };
        const packed = machine.apply(createWrite(request, model.timeMs), 1);
        found = unpackOutcome(packed);
        expected = model.write(request);
      }
      expect(found).toEqual(expected);
      expect(stateOf(machine)).toEqual([model.revision, model.pairs, model.leases]);
    }
  });
  await fc.assert(property, { numRuns: getSampleSize(300) });
});

function stateOf({ data, leases }: KvStateMachine): unknown {
  const pairs = [...data.entries()].map((found) => {
    const { createRevision: created, modRevision: modified, version, lease } = found;
    const id = textOf(leases.getId(lease));
    const deadlineMs = lease !== 0 && id === "" ? leases.deadlineMs(lease) : 0;
    const value = textOf(found.value);
    return [textOf(found.key), { value, created, modified, version, lease: id, deadlineMs }];
  });
  return [
    data.revision,
    pairs,
    [...leases.allShared()].map((lease) => textOf(leases.getId(lease))),
  ];
}
