import { expect, test } from "vitest";
import { kvDefaults } from "../../../kvserver/options.js";
import {
  snapshotIsDue,
  SnapshotTaker,
  type LogSinceSnapshot,
} from "../../../cluster/replica/snapshotTaker.js";
import type { StateSnapshot } from "../../../kvserver/state/stateSnapshot.js";
import { restoreState } from "../../../kvserver/state/stateRestore.js";
import { silentLogger } from "../../../lib/logger.js";
import { Target } from "../../../proto/keyValue.js";
import type { Raft } from "../../../raft/raft.js";
import { bytes, createWrite, machineOfVersion2 } from "../commands.js";

const options = { ...kvDefaults, snapshotLogBytes: 1_000 };

function small(logBytes: number): LogSinceSnapshot {
  return { bytes: logBytes, entries: logBytes / 10 };
}

test("a snapshot is due after snapshotLogBytes", () => {
  expect(snapshotIsDue(small(999), 0, options)).toBe(false);
  expect(snapshotIsDue(small(1_000), 0, options)).toBe(true);
  expect(snapshotIsDue(small(1_000), 2_000, options)).toBe(true);
});

test("a snapshot of a large state is due once the log reaches half the state size", () => {
  expect(snapshotIsDue(small(1_000), 1_000_000, options)).toBe(false);
  expect(snapshotIsDue(small(499_999), 1_000_000, options)).toBe(false);
  expect(snapshotIsDue(small(500_000), 1_000_000, options)).toBe(true);
});

test("no snapshot is due with snapshotLogBytes=-1", () => {
  expect(
    snapshotIsDue(small(Number.MAX_SAFE_INTEGER), 0, { ...options, snapshotLogBytes: -1 }),
  ).toBe(false);
});

test("with large values, a snapshot is due at twice the state size, within bounds", () => {
  const MiB = 1024 * 1024;
  const due = (logMiB: number, stateMiB: number): boolean =>
    snapshotIsDue({ bytes: logMiB * MiB, entries: logMiB }, stateMiB * MiB, kvDefaults);
  expect(due(15, 0)).toBe(false);
  expect(due(16, 8)).toBe(true);
  expect(due(127, 64)).toBe(false);
  expect(due(128, 64)).toBe(true);
  // Capped by maxSnapshotLogBytes.
  expect(due(255, 500)).toBe(false);
  expect(due(256, 500)).toBe(true);
  // At least half the state size.
  expect(due(999, 2_000)).toBe(false);
  expect(due(1_000, 2_000)).toBe(true);
});

test("values of 32 KiB or more count as large", () => {
  const state = 100_000_000;
  const log = 60_000_000;
  expect(snapshotIsDue({ bytes: log, entries: log / 32_000 }, state, options)).toBe(true);
  expect(snapshotIsDue({ bytes: log, entries: log / 33_000 }, state, options)).toBe(false);
});

const MiB = 1024 * 1024;
const disk = { directory: "", reserveBytes: 0, resumeBytes: 0, isLow: false };

interface Taken {
  readonly index: number;
  readonly state: Uint8Array;
}

/** A state machine whose snapshots are kept in memory. */
class Node {
  readonly machine = machineOfVersion2();
  readonly taken: Taken[] = [];
  readonly log: Uint8Array[] = [];
  freeBytes = 2 ** 40;
  readonly #taker: SnapshotTaker;

  constructor(provided = kvDefaults) {
    const raft: Pick<Raft, "snapshot"> = {
      snapshot: async (index, state) => {
        const chunks: Uint8Array[] = [];
        for await (const chunk of state) chunks.push(Buffer.from(chunk));
        this.taken.push({ index, state: Buffer.concat(chunks) });
        return true;
      },
    };
    const space = () => ({ ...disk, freeBytes: this.freeBytes });
    const config = { raft, options: provided, log: silentLogger, space };
    this.#taker = new SnapshotTaker(config);
  }

  snapshotForBackup(): StateSnapshot | null {
    return this.#taker.snapshotForBackup(this.machine) as StateSnapshot | null;
  }

  /** Applies entries until `done` returns true, yielding so that snapshots make progress. */
  async apply(command: (index: number) => Uint8Array, done: () => boolean): Promise<void> {
    while (!done()) {
      const entry = command(this.log.length + 1);
      this.log.push(entry);
      this.machine.apply(entry, this.log.length);
      this.#taker.applied(entry.length, this.log.length, this.machine);
      await new Promise(setImmediate);
    }
  }
}

function put(index: number): Uint8Array {
  const value = new Uint8Array(MiB / 64).fill(index);
  return createWrite({ operations: [{ key: bytes(`key${index % 10}`), value }] });
}

test("a snapshot includes the history, however large it is", async () => {
  const node = new Node();
  await node.apply(put, () => node.taken.length === 1);
  const [{ index, state }] = node.taken as [Taken];
  const restored = await restoreState([state]);
  for (const [i, entry] of node.log.slice(index).entries()) restored.apply(entry, index + i + 1);
  const { revision, historyBytes } = node.machine.data;
  expect(restored.data).toMatchObject({ revision, floor: 1, historyBytes });
});

test("a snapshot of many small keys waits until the disk has enough free space", async () => {
  const node = new Node({ ...options, snapshotLogBytes: 1 });
  node.freeBytes = 0;
  const keys = Array.from({ length: 1_000 }, (_, i) => ({ key: bytes(`small${i}`) }));
  const create = createWrite({ operations: keys });
  const compares = [{ key: bytes("small1"), target: Target.version, number: 0 }];
  const rejected = createWrite({ compares, operations: [{ value: new Uint8Array(MiB) }] });
  const getCommand = (index: number): Uint8Array => (index === 1 ? create : rejected);
  await node.apply(getCommand, () => node.log.length === 2);
  const { data } = node.machine;
  node.freeBytes = data.bytes + 1_000;
  await node.apply(getCommand, () => node.log.length === 4);
  expect(node.taken).toEqual([]);
  node.freeBytes = data.bytes + 200 * keys.length;
  await node.apply(getCommand, () => node.taken.length === 1);
  expect(node.taken[0]!.state.length).toBeGreaterThan(data.bytes + 1_000);
  expect(node.taken[0]!.state.length).toBeLessThan(node.freeBytes);
});

test("a backup delays the next snapshot for a bounded time", async () => {
  const node = new Node({ ...options, maxSnapshotLogBytes: MiB });
  const backup = node.snapshotForBackup()!;
  expect(node.snapshotForBackup()).toBeNull();
  await node.apply(put, () => node.log.length === 32);
  expect([backup.isOpen, node.taken.length]).toEqual([true, 0]);
  // The backup is never read.
  await node.apply(put, () => node.taken.length === 1);
  expect(backup.isOpen).toBe(false);
  await node.apply(put, () => node.snapshotForBackup() !== null);
});
