/** Directories left by crashes, I/O errors and corruption: one for each recovery path. */

import { WalPersister } from "../../../../raft/persister/walPersister.js";
import { type Fault, FaultyDisk } from "../../../support/faultyDisk.js";
import { MemoryDisk } from "../../../support/memoryDisk.js";
import { Prng } from "../../../support/prng.js";
import { directory, flip, readRecords, segmentPath } from "../support.js";
import { DiskImage } from "./crashStates.js";
import { aftermaths, failures } from "./failures.js";
import { StorageWorkload, runWorkload, openOptions, type Guarantees, record } from "./workload.js";

export interface RecoveryCase {
  readonly name: string;
  /** Each trial starts from a copy of this disk. */
  readonly disk: MemoryDisk;
  readonly promised: Guarantees;
  /** The disk calls made during recovery, in order. */
  readonly calls: readonly string[];
}

type Found = Omit<RecoveryCase, "calls">;
/** Builds a directory lazily, because sampling skips most of them. */
type Source = () => Promise<Found> | Found;

/** @param stride the sampling interval for directories. */
export async function recoveryCases(stride: number): Promise<RecoveryCase[]> {
  const ways = new Map<string, RecoveryCase>();
  const look = async (source: Source): Promise<void> => {
    const found = await source();
    const calls = await recoveryOf(found.disk);
    const way = calls.join("\n");
    if (!ways.has(way)) ways.set(way, { ...found, calls });
  };
  await look(corruptSnapshot);
  await look(tornWithWholeRecord);
  let met = 0;
  for await (const source of lives()) {
    if (met++ % stride === 0) await look(source);
  }
  return [...ways.values()];
}

async function* lives(): AsyncGenerator<Source> {
  for (const waits of [true, false]) {
    yield* crashed(waits);
    yield* failed(waits);
  }
}

async function recoveryOf(disk: MemoryDisk): Promise<readonly string[]> {
  const faulty = new FaultyDisk(disk.copy());
  await WalPersister.open(directory, { ...openOptions(true), fs: faulty.mount() });
  return [...faulty.calls];
}

/** Yields the states that a power failure can leave at any point of a workload. */
async function* crashed(waits: boolean): AsyncGenerator<Source> {
  const trace = await record(waits, runWorkload);
  const image = new DiskImage();
  const random = new Prng(1);
  for (const [at, { operation }] of trace.entries()) {
    image.apply(operation);
    const { promised } = trace[at + 1] ?? trace[at]!;
    let state = 0;
    for (const { files } of image.crashed(random)) {
      const name = `crashed after operation ${at}, state ${state++}`;
      yield () => ({ name, disk: new MemoryDisk(files), promised });
    }
  }
}

/** Yields the states that each failed call can leave. */
async function* failed(waits: boolean): AsyncGenerator<Source> {
  const { calls } = await dieAt(waits, null, -1);
  for (const [how, fault] of Object.entries(failures)) {
    for (const [after, aftermath] of Object.entries(aftermaths)) {
      for (let at = 0; at < calls; at++) {
        yield async () => {
          const { disk, promised } = await dieAt(waits, fault, at);
          aftermath(disk, new Prng(at));
          return { name: `${how}, call ${at}, ${after}`, disk, promised };
        };
      }
    }
  }
}

async function dieAt(
  waits: boolean,
  fault: Fault | null,
  at: number,
): Promise<Omit<Found, "name"> & { calls: number }> {
  const disk = new MemoryDisk();
  const faulty = new FaultyDisk(disk, fault, at);
  const workload = new StorageWorkload(waits, { directory, mount: () => faulty.mount() });
  await runWorkload(workload).catch(() => {});
  await workload.close().catch(() => {});
  return { disk, promised: workload.promised, calls: faulty.calls.length };
}

/** The newest snapshot is corrupt, but the log still covers all of its entries. */
async function corruptSnapshot(): Promise<Found> {
  const { disk, workload } = await createWorkload();
  await workload.save({ term: 1, votedFor: 1 }, workload.entries(1, 1, [5, 5, 5]));
  await workload.snapshot({ index: 2, term: 1 }, "local");
  disk.kill();
  disk.edit(`${directory}/snapshot-1-2`, (bytes) => flip(bytes, 100));
  const promised = { ...workload.promised, snapshots: [null] };
  return { name: "a corrupt snapshot", disk, promised };
}

/** The disk kept the later records of the last batch, and lost the first. */
async function tornWithWholeRecord(): Promise<Found> {
  const { disk, workload } = await createWorkload();
  await workload.save({ term: 1, votedFor: 1 }, workload.entries(1, 1, [5, 5, 5]));
  const { promised } = workload;
  const { end } = readRecords(disk, 1).at(-1)!;
  await workload.save({ term: 2, votedFor: 0 }, workload.entries(4, 2, [5, 5]));
  disk.kill();
  disk.edit(segmentPath(1), (bytes) => bytes.fill(0, end, end + 8));
  return { name: "the later part of a batch", disk, promised };
}

async function createWorkload(): Promise<{ disk: MemoryDisk; workload: StorageWorkload }> {
  const disk = new MemoryDisk();
  const workload = new StorageWorkload(true, { directory, mount: () => disk.mount() });
  await workload.open();
  return { disk, workload };
}
