/** A Python reader, written solely from docs/reference/storage.md, must agree with the production code. */

import { execFile } from "node:child_process";
import { createHash } from "node:crypto";
import { readFileSync } from "node:fs";
import { cp, readdir, readFile, rm, writeFile } from "node:fs/promises";
import path from "node:path";
import { beforeEach, describe, expect, it } from "vitest";
import { StorageError } from "../../../../lib/files/storageError.js";
import { WalPersister } from "../../../../raft/persister/walPersister.js";
import { Prng } from "../../../support/prng.js";
import { tempDir } from "../../../support/tempDir.js";
import { getSampleSize } from "../../../support/thorough.js";
import { hasTool } from "../../../support/tools.js";
import { entries, entry, save, writeSnapshot } from "../support.js";

const hasPython = hasTool("python3");

const reader = path.join(import.meta.dirname, "reader.py");
const segmentBytes = 4096;

interface Reading {
  readonly nodeId: number;
  readonly term: number;
  readonly votedFor: number;
  readonly joining: boolean;
  readonly snapshot: {
    index: number;
    term: number;
    cluster: { version: number; id: string } | null;
    bytes?: number;
    sha256?: string;
  } | null;
  /** Index, term, command, type. */
  readonly entries: [number, number, string, number][];
  readonly commitHint: { index: number; term: number } | null;
  readonly torn: { file: string; offset: number } | null;
  readonly problem: { code: string; file: string; offset: number | null } | null;
}

let dir: string;

beforeEach(() => void (dir = tempDir()));

function open(directory = dir): Promise<WalPersister> {
  return WalPersister.open(directory, { nodeId: 3, segmentBytes });
}

function readByPage(directory = dir): Promise<Reading> {
  return new Promise((resolve, reject) => {
    const options = { maxBuffer: 64 * 1024 * 1024 };
    execFile("python3", ["-B", reader, directory], options, (error, stdout) => {
      if (stdout === "") reject(error ?? new Error("the reader printed nothing"));
      else resolve(JSON.parse(stdout) as Reading);
    });
  });
}

/** Strips the snapshot's content, which recovery does not load. */
function brief(reading: Reading): Reading {
  const { index = 0, term = 0, cluster = null } = reading.snapshot ?? {};
  return reading.snapshot ? { ...reading, snapshot: { index, term, cluster } } : reading;
}

/** Runs the production recovery on a copy of the directory, because recovery modifies files. */
async function recovered(): Promise<Partial<Reading>> {
  const copy = tempDir();
  await cp(dir, copy, { recursive: true });
  const persister = await open(copy);
  const { hardState, snapshot, entries: found, commitHint = null } = persister.recovered;
  await persister.close();
  const { version, id = "" } = snapshot?.clusterVersion ?? {};
  const cluster = version === undefined ? null : { version, id: Buffer.from(id).toString("hex") };
  return {
    nodeId: 3,
    term: hardState.term,
    votedFor: hardState.votedFor,
    joining: hardState.joining === true,
    snapshot: snapshot && { index: snapshot.index, term: snapshot.term, cluster },
    entries: found.map(({ index, term, command, type = 0 }) => [
      index,
      term,
      Buffer.from(command).toString("hex"),
      type,
    ]),
    commitHint,
    problem: null,
  };
}

function isLeft(name: string): boolean {
  return !name.endsWith(".tmp") && !name.includes("lock.");
}

/** Closes the persister, but leaves the files as if the process had been killed. */
async function leave(persister: WalPersister): Promise<void> {
  const left = `${dir}-left`;
  await cp(dir, left, { recursive: true, filter: isLeft });
  await persister.close();
  await rm(dir, { recursive: true });
  await cp(left, dir, { recursive: true });
  await rm(left, { recursive: true });
}

async function append(
  persister: WalPersister,
  from: number,
  to: number,
  term: number,
): Promise<void> {
  for (let index = from; index <= to; index += 5) {
    const batch = entries(index, Math.min(index + 4, to), term);
    const commands = batch.map((one) => ({
      ...one,
      command: Buffer.alloc(index * 2, `${index} `),
    }));
    await save(persister, { entries: commands });
  }
}

/** Runs a workload with elections, log conflicts, several segments, a snapshot and compaction. */
async function live(persister: WalPersister): Promise<Buffer> {
  await save(persister, { hardState: { term: 1, votedFor: 0 } });
  await append(persister, 1, 40, 1);
  await save(persister, { hardState: { term: 2, votedFor: -1, joining: true } });
  await save(persister, { entries: [entry(30, 2, Buffer.alloc(5_000, 1)), entry(31, 2, "")] });
  await append(persister, 32, 90, 2);
  await save(persister, { hardState: { term: 2, votedFor: 2 } });
  const state = Buffer.alloc(150_000, "some state ");
  await writeSnapshot(persister, { index: 60, term: 2 }, state);
  await persister.compact({ index: 60, term: 2 }, 50);
  await save(persister, { hardState: { term: 5, votedFor: 1 }, entries: entries(91, 120, 5) });
  return state;
}

async function segments(): Promise<string[]> {
  return (await readdir(dir)).filter((name) => name.endsWith(".log")).toSorted();
}

function hasRecords(name: string): boolean {
  return readFileSync(path.join(dir, name))
    .subarray(128)
    .some((byte) => byte !== 0);
}

async function corrupt(name: string, change: (bytes: Buffer) => void): Promise<void> {
  const file = path.join(dir, name);
  const bytes = await readFile(file);
  change(bytes);
  await writeFile(file, bytes);
}

/** Returns the problem that the Python reader must report for this error. */
function getExpectedProblem(
  { code, message }: StorageError,
  { problem }: Reading,
): Reading["problem"] {
  const { file = "no file", offset = null } = problem ?? {};
  const isNamed = message.includes(file) && (!offset || message.includes(`${offset}`));
  return { code, file: isNamed ? file : message, offset };
}

describe.runIf(hasPython)("a reader written from the documentation", () => {
  it("recovers the same state", async () => {
    const persister = await open();
    expect(await readByPage()).toMatchObject({ term: 0, votedFor: -1, entries: [] });
    const state = await live(persister);
    const commitHint = { index: 110, term: 5 };
    persister.saveCommitHint(commitHint);
    await persister.close();
    const reading = await readByPage();
    expect(brief(reading)).toEqual(expect.objectContaining(await recovered()));
    expect(reading).toMatchObject({ term: 5, votedFor: 1, joining: false, commitHint, torn: null });
    expect(reading.snapshot).toEqual({
      index: 60,
      term: 2,
      cluster: null,
      bytes: state.length,
      sha256: createHash("sha256").update(state).digest("hex"),
    });
    expect(reading.entries.at(-1)!.slice(0, 2)).toEqual([120, 5]);
    expect(await segments()).not.toContain("wal-0000000000000001.log");
  });

  it("reads a log that was reset for a received snapshot", async () => {
    const persister = await open();
    await live(persister);
    await writeSnapshot(persister, { index: 500, term: 7 }, Buffer.from("far ahead"), "received");
    await persister.resetLog({ index: 500, term: 7 });
    await save(persister, { entries: entries(501, 503, 7) });
    await persister.close();
    const reading = await readByPage();
    expect(brief(reading)).toEqual(expect.objectContaining(await recovered()));
    expect(reading.entries.map(([index]) => index)).toEqual([501, 502, 503]);
  });

  it("reads Raft's internal entries and a snapshot's cluster metadata", async () => {
    const persister = await open();
    const typed = { ...entry(3), type: 1 };
    await save(persister, { entries: [...entries(1, 2), typed, ...entries(4, 9)] });
    const clusterVersion = { version: 2, id: Buffer.from("0123456789abcdef") };
    const meta = { index: 5, term: 1, clusterVersion };
    await writeSnapshot(persister, meta, Buffer.alloc(70_000, "a state "));
    await persister.close();
    const reading = await readByPage();
    expect(brief(reading)).toEqual(expect.objectContaining(await recovered()));
    expect(reading.entries.map(([, , , type]) => type)).toEqual([0, 0, 1, 0, 0, 0, 0, 0, 0]);
    const cluster = { version: 2, id: clusterVersion.id.toString("hex") };
    expect(reading.snapshot).toMatchObject({ index: 5, cluster, bytes: 70_000 });
  });

  it("detects the same torn write", async () => {
    const persister = await open();
    await live(persister);
    await leave(persister);
    const whole = await readByPage();
    const name = (await segments()).findLast((file) => hasRecords(file))!;
    let end = 0;
    await corrupt(name, (bytes) => {
      end = (bytes.findLastIndex((byte) => byte !== 0) + 8) & ~7;
      bytes.write("a piece of a batch", end + 16);
    });
    const reading = await readByPage();
    expect(reading).toEqual({ ...whole, torn: { file: name, offset: end } });
    expect(brief(reading)).toEqual(expect.objectContaining(await recovered()));
  });

  it("discards the same corrupt last batch", async () => {
    const persister = await open();
    await live(persister);
    await leave(persister);
    const name = (await segments()).findLast((file) => hasRecords(file))!;
    await corrupt(name, (bytes) => {
      // Clear the segment's mark, which is not written after every batch.
      bytes.fill(0, 64, 128);
      bytes[bytes.findLastIndex((byte) => byte !== 0)]! ^= 0x40;
    });
    const reading = await readByPage();
    expect(reading.torn?.file).toBe(name);
    expect(reading.entries.at(-1)![0]).toBe(90);
    expect(brief(reading)).toEqual(expect.objectContaining(await recovered()));
  });

  it("reports the same corruption at the same offset", async () => {
    const persister = await open();
    await live(persister);
    await persister.close();
    const files = (await readdir(dir)).toSorted();
    const prng = new Prng(20261124);
    const whole = `${dir}-whole`;
    await cp(dir, whole, { recursive: true });
    let rejections = 0;
    for (let round = 0; round < getSampleSize(16); round++) {
      const name = files[prng.int(0, files.length - 1)]!;
      await corrupt(name, (bytes) => {
        const used = bytes.findLastIndex((byte) => byte !== 0);
        bytes[prng.int(0, used)]! ^= 1 << prng.int(0, 7);
      });
      const reading = await readByPage();
      const outcome = await recovered().catch((thrown: unknown) => thrown);
      const rejected = outcome instanceof StorageError;
      const same = rejected
        ? { problem: getExpectedProblem(outcome, reading) }
        : (outcome as object);
      expect(brief(reading)).toEqual(expect.objectContaining(same));
      if (rejected) rejections++;
      await cp(path.join(whole, name), path.join(dir, name));
    }
    await rm(whole, { recursive: true });
    expect(rejections).toBeGreaterThan(getSampleSize(5) - 1);
  });
});
