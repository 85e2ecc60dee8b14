/**
 * Injects an error into each disk call of a recovery: startup must fail and report the cause. A later recovery returns
 * exactly the acknowledged data, even if the power fails soon after it. `npm run soak -- storage` tries every call; `npm
 * test` tries a sample.
 */

import assert from "node:assert/strict";
import { beforeAll, expect, test } from "vitest";
import { StorageError } from "../../../../lib/files/storageError.js";
import type { HardState } from "../../../../raft/core/types.js";
import { WalPersister } from "../../../../raft/persister/walPersister.js";
import { type Fault, FaultyDisk } from "../../../support/faultyDisk.js";
import type { MemoryDisk } from "../../../support/memoryDisk.js";
import { Prng } from "../../../support/prng.js";
import { isThorough } from "../../../support/thorough.js";
import { directory, save } from "../support.js";
import { exactly, openAndCheck } from "./checkState.js";
import { aftermaths, failures, getErrorCode, shortWrites, trying } from "./failures.js";
import { type RecoveryCase, recoveryCases } from "./recoveryCases.js";
import { openOptions, type Guarantees } from "./workload.js";

const isFull = process.env["STORAGE_PROOF"] === "full";
const stateStride = isFull ? 1 : isThorough ? 499 : 1_499;
/** Sampling interval for calls. */
const callStride = isFull ? 1 : 17;
const timeoutMs = isFull ? 1_800_000 : 300_000;

let cases: readonly RecoveryCase[];

beforeAll(async () => {
  cases = await recoveryCases(stateStride);
}, timeoutMs);

function openOn(faulty: FaultyDisk): Promise<unknown> {
  const options = { ...openOptions(true), fs: faulty.mount() };
  return WalPersister.open(directory, options).catch((error: unknown) => error);
}

/** Opens the directory, and saves a vote and then an entry, with a power failure after each. */
async function goOn(disk: MemoryDisk, promised: Guarantees): Promise<void> {
  const { recovered } = await openAndCheck(disk.mount(), promised);
  const untouched = disk.copy();
  untouched.crash(() => false);
  await openAndCheck(untouched.mount(), exactly(recovered));
  disk.kill();
  const grown = await openAndCheck(disk.mount(), exactly(recovered));
  const { snapshot, entries } = recovered;
  // Use the shortest record, because a torn record may start right after it.
  const hardState: HardState = { term: recovered.hardState.term + 1, votedFor: 2 };
  await save(grown, { hardState });
  disk.crash(() => false);
  const voted = await openAndCheck(disk.mount(), exactly({ hardState, snapshot, entries }));
  const index = (entries.at(-1)?.index ?? snapshot?.index ?? 0) + 1;
  const next = { index, term: hardState.term, command: new Uint8Array(24) };
  await save(voted, { entries: [next] });
  disk.crash(() => false);
  await openAndCheck(disk.mount(), exactly({ hardState, snapshot, entries: [...entries, next] }));
}

/** @returns false when the fault had no effect. */
async function tryFailure(
  { disk: original, promised }: RecoveryCase,
  fault: Fault,
  at: number,
  aftermath: (disk: MemoryDisk, random: Prng) => void,
): Promise<boolean> {
  const random = new Prng(at);
  const disk = original.copy();
  const faulty = new FaultyDisk(disk, fault, at);
  faulty.keepsUnsynced = () => random.chance(0.3);
  const error = await openOn(faulty);
  if (faulty.faultedCall === null) return false;
  assert.ok(error instanceof StorageError, `expected a StorageError: ${String(error)}`);
  assert.equal(error.code, getErrorCode(fault));
  aftermath(disk, random);
  await goOn(disk, promised);
  return true;
}

async function tryShortWrite(
  { disk: original, promised }: RecoveryCase,
  fault: Fault,
  at: number,
): Promise<boolean> {
  const disk = original.copy();
  const faulty = new FaultyDisk(disk, fault, at);
  const opened = await openOn(faulty);
  if (faulty.faultedCall === null) return false;
  assert.ok(opened instanceof WalPersister, `failed to open: ${String(opened)}`);
  disk.kill();
  await goOn(disk, promised);
  return true;
}

test.each(Object.entries(failures))(
  "survives a failure of each disk call during recovery: %s",
  async (name, fault) => {
    let calls = 0;
    let states = 0;
    let next = 0;
    for (const each of cases) {
      calls += each.calls.length;
      for (const [after, aftermath] of Object.entries(aftermaths)) {
        for (let at = next++ % callStride; at < each.calls.length; at += callStride) {
          const what = `${each.name}; ${name}, call ${at} (${each.calls[at]}), ${after}`;
          if (await trying(what, () => tryFailure(each, fault, at, aftermath))) states++;
        }
      }
    }
    console.log(`${cases.length} recovery paths, ${calls} calls: ${states} states`);
    expect(states).toBeGreaterThan(isFull ? 500 : 0);
  },
  timeoutMs,
);

test(
  "survives a short write at each call during recovery",
  async () => {
    let states = 0;
    for (const each of cases) {
      for (const [name, fault] of Object.entries(shortWrites)) {
        const end = fault.lasts ? 1 : each.calls.length;
        for (let at = 0; at < end; at++) {
          const what = `${each.name}; ${name}, call ${at}`;
          if (await trying(what, () => tryShortWrite(each, fault, at))) states++;
        }
      }
    }
    console.log(`short writes during recovery: ${states} states`);
    expect(states).toBeGreaterThan(isFull ? 100 : 20);
  },
  timeoutMs,
);
