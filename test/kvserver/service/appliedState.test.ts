import { expect, test } from "vitest";
import { createKvFactory } from "../../../kvserver/kvServer.js";
import { kvDefaults } from "../../../kvserver/options.js";
import { realEnvironment } from "../../../lib/environment.js";
import { silentLogger } from "../../../lib/logger.js";
import { AppliedState } from "../../../cluster/replica/appliedState.js";
import { KvStateMachine } from "../../../kvserver/state/stateMachine.js";
import { snapshotState } from "../../../kvserver/state/stateSnapshot.js";
import type { ApplyMsg, CommandMsg } from "../../../raft/applyMsg.js";
import type { SnapshotReader } from "../../../raft/persister/persister.js";
import { bytes, createCommand, createWrite } from "../commands.js";

function put(key: string): Uint8Array {
  return createCommand({ key: bytes(key), value: bytes("1") });
}

function command(index: number, key: string): CommandMsg {
  return {
    commandValid: true,
    snapshotValid: false,
    command: put(key),
    commandIndex: index,
    commandTerm: 1,
  };
}

/** Creates a snapshot at index 9 that contains `keys`. `onRead` is called on each read. */
function snapshot(keys: readonly string[], onRead: () => void): ApplyMsg {
  const machine = new KvStateMachine();
  keys.forEach((key, i) => machine.apply(put(key), i + 1));
  const content = Buffer.concat([...snapshotState(machine)]);
  const reader: SnapshotReader = {
    meta: { index: 9, term: 1 },
    size: content.length,
    read: async (offset, length) => {
      onRead();
      return content.subarray(offset, offset + length);
    },
    close: async () => {},
  };
  return {
    commandValid: false,
    snapshotValid: true,
    snapshotIndex: 9,
    snapshotTerm: 1,
    open: async () => reader,
  };
}

const hasCapacity = {
  directory: "",
  freeBytes: Infinity,
  reserveBytes: 0,
  resumeBytes: 0,
  isLow: false,
};

function appliedState(): AppliedState<KvStateMachine> {
  return new AppliedState({
    raft: { condInstallSnapshot: () => true, snapshot: async () => true },
    options: kvDefaults,
    log: silentLogger,
    environment: realEnvironment,
    proposals: { take: () => undefined, applied() {}, installing() {} },
    factory: createKvFactory(),
    onProgress() {},
    onCheck() {},
    space: () => hasCapacity,
    clock: { reached() {} },
  });
}

test("a Get during snapshot installation waits for the new state", async () => {
  const state = appliedState();
  await state.apply([command(1, "a"), command(2, "b")]);
  const served: number[] = [];
  const read = (): void => state.whenApplied(2, () => served.push(state.machine.keyCount));
  read();
  await state.apply([snapshot(["x", "y", "z"], read)]);
  expect(served.length).toBeGreaterThan(1);
  expect(new Set(served)).toEqual(new Set([2, 3]));
});

test("the old state is freed before the new one is read, because memory may not hold both", async () => {
  const state = appliedState();
  await state.apply([command(1, "a"), command(2, "b")]);
  expect(state.machine.keyCount).toBe(2);
  const seen: number[] = [];
  const served: string[] = [];
  state.whenApplied(10, () => served.push(`${state.machine.keyCount} keys`));
  const messages = [
    snapshot(["x", "y", "z"], () => seen.push(state.machine.keyCount)),
    command(10, "last"),
  ];
  await state.apply(messages);
  expect(seen).not.toEqual([]);
  expect(new Set(seen)).toEqual(new Set([0]));
  expect(state.lastApplied).toBe(10);
  expect(served).toEqual(["4 keys"]);
});

test("no backup is opened while an entry is partly applied", async () => {
  const state = appliedState();
  const operations = Array.from({ length: 1000 }, (_, i) => ({ key: bytes(`${i}`) }));
  const applying = state.apply([{ ...command(1, ""), command: createWrite({ operations }) }]);
  expect(state.snapshotForBackup()).toBeNull();
  await applying;
  expect(state.snapshotForBackup()).toMatchObject({ meta: { index: 1 } });
});
