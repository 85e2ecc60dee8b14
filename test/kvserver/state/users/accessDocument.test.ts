/** Tests users and roles in snapshots. The state machine treats the access document as opaque. */

import { expect, test } from "vitest";
import { SnapshotFormatError } from "../../../../cluster/rawStateMachine.js";
import type { KvStateMachine } from "../../../../kvserver/state/kvStateMachine.js";
import { encodeAccess } from "../../../../kvserver/state/log/entries.js";
import { restoreState } from "../../../../kvserver/state/stateRestore.js";
import { snapshotState } from "../../../../kvserver/state/stateSnapshot.js";
import { replicated } from "../../../../proto/limits.js";
import { bytes } from "../../../support/bytes.js";
import { createWrite, machineOfVersion2, stateDigest } from "../../commands.js";

const headerBytes = 120;

function machineWith(...documents: readonly Uint8Array[]): KvStateMachine {
  const machine = machineOfVersion2();
  machine.apply(createWrite({ operations: [{ key: bytes("k"), value: bytes("v") }] }), 1);
  for (const [revision, document] of documents.entries())
    machine.apply(encodeAccess(1000, revision, document), 2 + revision);
  return machine;
}

function snapshotOf(machine: KvStateMachine): Buffer {
  return Buffer.concat(Array.from(snapshotState(machine), (chunk) => chunk.slice()));
}

test.each([
  ["one", [bytes("users")]],
  ["the second", [bytes("users"), bytes("others")]],
  ["the largest", [new Uint8Array(replicated.maxAccessBytes).fill(9)]],
  ["an empty one, which still counts as a change", [bytes("users"), new Uint8Array(0)]],
])("a snapshot restores the access document: %s", async (_name, documents) => {
  const machine = machineWith(...documents);
  const restored = await restoreState([snapshotOf(machine)]);
  const { revision, document } = restored.access;
  expect(revision).toBe(documents.length);
  // `toEqual` would take seconds for the largest document.
  expect(Buffer.compare(document, documents.at(-1)!)).toBe(0);
  expect(stateDigest(restored)).toBe(stateDigest(machine));
});

test("a corrupt or truncated record is rejected", async () => {
  const valid = snapshotOf(machineWith(bytes("users")));
  for (let length = headerBytes; length < valid.length; length++)
    await expect(restoreState([valid.subarray(0, length)])).rejects.toThrow(SnapshotFormatError);
  const tooLong = Buffer.from(valid);
  tooLong.writeUInt32LE(replicated.maxAccessBytes + 1, headerBytes + 8);
  await expect(restoreState([tooLong])).rejects.toThrow(/the access document size/);
});
