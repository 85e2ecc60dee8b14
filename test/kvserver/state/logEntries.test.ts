import { expect, test } from "vitest";
import { storageExitCode } from "../../../cli/server/storageExitCode.js";
import { UnknownCommandError } from "../../../cluster/commandHead.js";
import { KvStateMachine } from "../../../kvserver/state/kvStateMachine.js";
import {
  encodeAccess,
  encodeSession,
  type SessionAction,
} from "../../../kvserver/state/log/entries.js";
import { unpackOutcome } from "../../../kvserver/state/packedOutcome.js";
import {
  OperationKind,
  Outcome,
  type KvOperation,
  type WriteRequest,
} from "../../../proto/keyValue.js";
import type { Init } from "../../../proto/keyValueCodecs.js";
import { bytes } from "../../support/bytes.js";
import { createLeaseEntry, createWrite, machineOfVersion2, stateDigest } from "../commands.js";

const put = (operation: Init<KvOperation>): Init<WriteRequest> => ({ operations: [operation] });

test("a replica stops on an unknown entry, because its peers have applied it", () => {
  const machine = machineOfVersion2();
  const before = stateDigest(machine);
  const newKind = Uint8Array.of(31, 0, 0, 0, 0, 0, 0);
  // An unknown WriteRequest field (15), as a later version might add.
  const newField = Uint8Array.from([...createWrite(put({ key: bytes("a") })), 0x78, 1]);
  const session = { credential: bytes(""), clientId: bytes("c") };
  const newAction = encodeSession({ ...session, action: 3 as SessionAction });
  for (const command of [newKind, newField, newAction])
    expect(() => machine.apply(command, 1)).toThrow(UnknownCommandError);
  expect(stateDigest(machine)).toBe(before);
  // A restart can't help, which the exit code tells a supervisor.
  expect(storageExitCode(new UnknownCommandError(1))).toBe(65);
});

const unknown = 99 as never;
const known = { key: bytes("a") };
const unknownParts: Record<string, Init<WriteRequest>> = {
  operation: { operations: [known, { ...known, kind: unknown }] },
  "operation in the branch that doesn't run": {
    operations: [known],
    otherwise: [{ kind: unknown }],
  },
  "nested operation": put({ kind: OperationKind.txn, txn: { operations: [{ kind: unknown }] } }),
  "comparison target": { compares: [{ ...known, target: unknown }], otherwise: [known] },
  relation: { compares: [{ ...known, relation: unknown }], otherwise: [known] },
  "sort order": put({ kind: OperationKind.read, read: { ...known, sortBy: unknown } }),
};

test.each(Object.entries(unknownParts))("a replica stops on an unknown %s", (_, request) => {
  const machine = machineOfVersion2();
  const before = stateDigest(machine);
  expect(() => machine.apply(createWrite(request), 1)).toThrow(UnknownCommandError);
  expect(stateDigest(machine)).toBe(before);
});

test("a key's TTL starts at the entry's wall time, even if that has gone backwards", () => {
  const machine = machineOfVersion2();
  machine.apply(createWrite(put({ key: bytes("a") }), 1000), 1);
  machine.apply(createWrite(put({ key: bytes("b"), ttlMs: 500 }), 0), 2);
  machine.apply(createLeaseEntry(499, []), 3);
  expect(machine.keyCount).toBe(2);
  machine.apply(createLeaseEntry(500, []), 4);
  expect(machine.keyCount).toBe(1);
});

test("an access change takes effect only at the expected revision", () => {
  const machine = new KvStateMachine();
  const [first, late] = [bytes("first"), bytes("late")];
  expect(unpackOutcome(machine.apply(encodeAccess(0, 0, first), 1))).toBe(Outcome.ok);
  expect(unpackOutcome(machine.apply(encodeAccess(0, 0, late), 2))).toBe(Outcome.comparedFalse);
  expect(machine.access).toEqual({ revision: 1, document: first });
});
