/** Tests that a restart replays about as much as it loads, whenever the node is killed. */

import { setImmediate } from "node:timers/promises";
import { expect, onTestFinished, test } from "vitest";
import { SnapshotTaker } from "../../../cluster/replica/snapshotTaker.js";
import { kvDefaults } from "../../../kvserver/options.js";
import { KiB } from "../../../lib/bytes.js";
import { realEnvironment } from "../../../lib/environment.js";
import { silentLogger } from "../../../lib/logger.js";
import { Snapshots } from "../../../raft/driver/snapshots.js";
import { raftDefaults } from "../../../raft/options.js";
import { createWrite, machineOfVersion2 } from "../../kvserver/commands.js";
import { open, save } from "../../raft/persister/support.js";
import { bytes } from "../../support/bytes.js";
import { MemoryDisk } from "../../support/memoryDisk.js";

async function openSnapshots(disk: MemoryDisk, now: () => number, snapshotBufferBytes: number) {
  const options = { segmentBytes: 1024 * KiB, snapshotBufferBytes, snapshotSyncBytes: 1 };
  const persister = await open(disk, options);
  onTestFinished(() => persister.close());
  const environment = { ...realEnvironment, now };
  return {
    persister,
    snapshots: new Snapshots(persister, raftDefaults, environment, silentLogger),
  };
}

test.each([
  { load: "new keys", keyCount: Infinity },
  { load: "overwrites", keyCount: 1_000 },
])(
  "under a load of $load, the log never gets much larger than the snapshot",
  async ({ keyCount }) => {
    const disk = new MemoryDisk();
    const { persister, snapshots } = await openSnapshots(disk, () => 0, 4 * KiB);
    // As on a saturated node, the snapshot completes one write for each batch of the log.
    const snapshotSyncs: (() => void)[] = [];
    disk.defer = (task, path) =>
      path.includes("snapshot") ? snapshotSyncs.push(task) : queueMicrotask(task);
    const machine = machineOfVersion2();
    const taker = new SnapshotTaker({
      raft: {
        snapshot: async (index, state) =>
          (await snapshots.take({ index, term: 1 }, state, () => true)) !== null,
      },
      options: { ...kvDefaults, snapshotLogBytes: 512 * KiB },
      log: silentLogger,
      getStoredLog: () => ({ bytes: 1, entries: 1 }),
      space: () => persister.space,
    });

    const logEnds = [0];
    const replayedPerLoaded = new Map<number, number>();
    for (let index = 1; index <= 600; index++) {
      const operations = Array.from({ length: 100 }, (_, i) => ({
        key: bytes(`key${(100 * index + i) % keyCount}`),
        value: new Uint8Array(128),
      }));
      const command = createWrite({ operations });
      await save(persister, { entries: [{ index, term: 1, command }] });
      logEnds.push(logEnds.at(-1)! + command.length);
      machine.apply(command, index);
      taker.applied(command.length, index, machine);
      snapshotSyncs.shift()?.();
      await setImmediate();
      const snapshot = await persister.openSnapshot();
      if (snapshot === null) continue;
      const { meta, size } = snapshot;
      replayedPerLoaded.set(meta.index, (logEnds[index]! - logEnds[meta.index]!) / size);
      await snapshot.close();
    }
    disk.defer = queueMicrotask;
    snapshotSyncs.shift()?.();
    await snapshots.close();

    expect(Math.max(...replayedPerLoaded.values())).toBeLessThan(1.4);
    expect(replayedPerLoaded.size).toBeGreaterThanOrEqual(3);
  },
);

test("serializing a snapshot yields to the event loop, however large its writes are", async () => {
  let nowMs = 0;
  const { snapshots } = await openSnapshots(new MemoryDisk(), () => nowMs, 1024 * KiB);
  const stallsMs: Promise<number>[] = [];
  async function* serialize(): AsyncGenerator<Uint8Array> {
    while (nowMs < 100) {
      const startMs = nowMs++;
      stallsMs.push(setImmediate().then(() => nowMs - startMs));
      yield new Uint8Array(KiB);
    }
  }
  await snapshots.take({ index: 1, term: 1 }, serialize(), () => true);
  expect(Math.max(...(await Promise.all(stallsMs)))).toBeLessThanOrEqual(20);
});
