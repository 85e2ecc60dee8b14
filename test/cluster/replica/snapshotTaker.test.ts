import { expect, test } from "vitest";
import {
  snapshotIsDue,
  SnapshotTaker,
  type LogSinceSnapshot,
} from "../../../cluster/replica/snapshotTaker.js";
import { kvDefaults } from "../../../kvserver/options.js";
import { restoreState } from "../../../kvserver/state/stateRestore.js";
import type { StateSnapshot } from "../../../kvserver/state/stateSnapshot.js";
import { silentLogger } from "../../../lib/logger.js";
import { Target } from "../../../proto/keyValue.js";
import type { Raft } from "../../../raft/raft.js";
import { createWrite, machineOfVersion2 } from "../../kvserver/commands.js";
import { bytes } from "../../support/bytes.js";

const options = { ...kvDefaults, snapshotLogBytes: 1_000 };

const MiB = 1024 * 1024;
const disk = { directory: "", reserveBytes: 0, resumeBytes: 0, isLow: false };

function isDue(log: Partial<LogSinceSnapshot>, stateBytes: number, freeBytes = Infinity): boolean {
  const since = { bytes: 0, writes: Infinity, snapshotBytes: stateBytes, ...log };
  return snapshotIsDue(since, stateBytes, { ...disk, freeBytes }, options);
}

test("a snapshot is due after snapshotLogBytes, and never if that is -1", () => {
  expect([999, 1_000].map((logBytes) => isDue({ bytes: logBytes }, 0))).toEqual([false, true]);
  const log = { bytes: 2 ** 50, writes: 1, snapshotBytes: 0 };
  const disabled = { ...options, snapshotLogBytes: -1 };
  expect(snapshotIsDue(log, 0, { ...disk, freeBytes: Infinity }, disabled)).toBe(false);
});

test("a snapshot is due once the log is as large as the previous one, or as a state that has shrunk", () => {
  expect(isDue({ bytes: MiB - 1, snapshotBytes: MiB }, 2 * MiB)).toBe(false);
  expect(isDue({ bytes: MiB, snapshotBytes: MiB }, 2 * MiB)).toBe(true);
  expect(isDue({ bytes: MiB, snapshotBytes: 100 * MiB }, MiB)).toBe(true);
});

test("a snapshot is due earlier if the log could use up the disk space for it", () => {
  expect(isDue({ bytes: MiB }, 2 * MiB, 4 * MiB)).toBe(false);
  expect(isDue({ bytes: MiB }, 2 * MiB, 4 * MiB - 1)).toBe(true);
  expect(isDue({ bytes: MiB - 1 }, 2 * MiB, 4 * MiB - 1)).toBe(false);
});

const due = (logMiB: number, stateMiB: number, writesPerMiB = 32): boolean =>
  isDue({ bytes: logMiB * MiB, writes: logMiB * writesPerMiB }, stateMiB * MiB);

test("with entries of 32 KiB or more, a small state waits for a log of twice its size", () => {
  expect([due(127, 64), due(128, 64), due(64, 64, 33)]).toEqual([false, true, true]);
  expect([due(255, 200), due(256, 200)]).toEqual([false, true]);
  expect([due(1_999, 2_000), due(2_000, 2_000)]).toEqual([false, true]);
});

interface Taken {
  readonly index: number;
  readonly state: Uint8Array;
  readonly trailing: number | undefined;
}

/** A state machine whose snapshots are kept in memory. */
class Node {
  readonly machine = machineOfVersion2();
  readonly taken: Taken[] = [];
  readonly log: Uint8Array[] = [];
  freeBytes = 2 ** 40;
  isLow = false;
  /** Added to the size of each command, to simulate a large log. */
  extraBytes = 0;
  readonly #taker: SnapshotTaker;

  constructor(provided = kvDefaults) {
    const raft: Pick<Raft, "snapshot"> = {
      snapshot: async (index, state, trailing) => {
        const chunks: Uint8Array[] = [];
        for await (const chunk of state) chunks.push(Buffer.from(chunk));
        this.taken.push({ index, state: Buffer.concat(chunks), trailing });
        return true;
      },
    };
    const space = () => ({ ...disk, freeBytes: this.freeBytes, isLow: this.isLow });
    const getStoredLog = () => ({
      bytes: Buffer.concat(this.log).length,
      entries: this.log.length,
    });
    const config = { raft, options: provided, log: silentLogger, space, getStoredLog };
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
      this.#taker.applied(entry.length + this.extraBytes, this.log.length, this.machine);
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

test("while a store grows, its snapshots add up to about twice its size at most", async () => {
  const node = new Node(options);
  const value = new Uint8Array(2_000);
  const add = (index: number): Uint8Array =>
    createWrite({ operations: [{ key: bytes(`key${index}`), value }] });
  await node.apply(add, () => node.taken.length === 8);
  const sizes = node.taken.map(({ state }) => state.length);
  expect(sizes.reduce((sum, size) => sum + size)).toBeLessThan(2.1 * sizes.at(-1)!);
  const { index, trailing } = node.taken.at(-1)!;
  expect(trailing! / index).toBeCloseTo(1 / 4, 1);
});

test("a backup delays the next snapshot for a bounded time", async () => {
  const node = new Node(options);
  node.extraBytes = 4 * MiB;
  const backup = node.snapshotForBackup()!;
  expect(node.snapshotForBackup()).toBeNull();
  await node.apply(put, () => node.log.length === 32);
  expect([backup.isOpen, node.taken.length]).toEqual([true, 0]);
  // The backup is never read.
  await node.apply(put, () => node.taken.length === 1);
  expect(backup.isOpen).toBe(false);
  await node.apply(put, () => node.snapshotForBackup() !== null);
});

test("a state whose size is underestimated is not snapshotted endlessly on a full disk", async () => {
  const node = new Node();
  node.isLow = true;
  node.machine.getSnapshotBytes = () => 1_000;
  await node.apply(put, () => node.log.length === 150);
  expect(node.taken).toHaveLength(2);
});
