import { afterEach, beforeEach, expect, test } from "vitest";
import { realEnvironment } from "../../../lib/environment.js";
import { silentLogger } from "../../../lib/logger.js";
import type { RaftLog } from "../../../raft/core/raftLog.js";
import type { InstallSnapshot } from "../../../raft/core/types.js";
import { SnapshotReceiver } from "../../../raft/driver/snapshotReceiver.js";
import type { WalPersister } from "../../../raft/persister/walPersister.js";
import { MemoryDisk } from "../../support/memoryDisk.js";
import { open, readSnapshot } from "../persister/support.js";

const withoutLeader = { term: 0, currentLeader: -1, log: { commitIndex: 0 } as RaftLog };

/** Tests snapshot reception on a follower, including out-of-order chunks. */

const timeoutMs = 1_000;

let persister: WalPersister;
let receiver: SnapshotReceiver;
let now: number;

beforeEach(async () => {
  now = 0;
  persister = await open(new MemoryDisk());
  const environment = { ...realEnvironment, now: () => now };
  receiver = new SnapshotReceiver(persister, environment, timeoutMs, silentLogger);
});

afterEach(async () => {
  await receiver.close();
  await persister.close();
});

/** Returns the two-byte chunk of "abcdef" at `offset`, from the leader of term 2. */
function chunk(offset: number, other: Partial<InstallSnapshot> = {}): InstallSnapshot {
  const whole = "abcdef";
  return {
    type: "InstallSnapshot",
    term: 2,
    from: 0,
    lastIncludedIndex: 10,
    lastIncludedTerm: 1,
    offset,
    totalSize: whole.length,
    done: offset + 2 === whole.length,
    data: Buffer.from(whole.slice(offset, offset + 2)),
    ...other,
  };
}

function stored(nextOffset: number, complete = false): object {
  return { stored: true, nextOffset, complete };
}

function rejected(nextOffset: number): object {
  return { stored: false, nextOffset, complete: false };
}

async function snapshot(): Promise<string> {
  return Buffer.from((await readSnapshot(persister)) ?? []).toString();
}

test("assembles in-order chunks into a snapshot", async () => {
  expect(await receiver.receive(chunk(0))).toEqual(stored(2));
  expect(await receiver.receive(chunk(2))).toEqual(stored(4));
  expect(await receiver.receive(chunk(4))).toEqual(stored(6, true));
  expect(await snapshot()).toBe("abcdef");
});

test("rejects duplicate and out-of-order chunks", async () => {
  await receiver.receive(chunk(0));
  expect(await receiver.receive(chunk(0))).toEqual(rejected(2));
  expect(await receiver.receive(chunk(4))).toEqual(rejected(2));
  await receiver.receive(chunk(2));
  expect(await receiver.receive(chunk(2))).toEqual(rejected(4));
  expect(await receiver.receive(chunk(4))).toEqual(stored(6, true));
  expect(await snapshot()).toBe("abcdef");
});

test("stores concurrently received chunks in order", async () => {
  const results = await Promise.all([0, 2, 4].map((offset) => receiver.receive(chunk(offset))));
  expect(results).toEqual([stored(2), stored(4), stored(6, true)]);
  expect(await snapshot()).toBe("abcdef");
});

test("rejects a chunk beyond the announced size", async () => {
  await receiver.receive(chunk(0));
  expect(await receiver.receive(chunk(2, { data: Buffer.alloc(5) }))).toEqual(rejected(2));
});

test("a premature last chunk aborts the transfer", async () => {
  await receiver.receive(chunk(0));
  expect(await receiver.receive(chunk(2, { done: true }))).toEqual(rejected(0));
  expect(await snapshot()).toBe("");
  expect(await receiver.receive(chunk(0))).toEqual(stored(2));
});

test.each([
  ["from another leader", { from: 2, term: 3 }],
  ["of another snapshot", { lastIncludedIndex: 11 }],
  ["of another size", { totalSize: 7 }],
])("a chunk %s aborts the transfer", async (_, other) => {
  await receiver.receive(chunk(0));
  expect(await receiver.receive(chunk(2, other))).toEqual(rejected(0));
  expect(await receiver.receive(chunk(0, other))).toEqual(stored(2));
  expect(await receiver.receive(chunk(2))).toEqual(rejected(0));
});

test("a duplicate last chunk reports the snapshot as complete", async () => {
  for (const offset of [0, 2, 4]) await receiver.receive(chunk(offset));
  expect(await receiver.receive(chunk(4))).toEqual(stored(6, true));
  expect(await snapshot()).toBe("abcdef");
});

test("a transfer whose file can't be closed does not prevent the next one", async () => {
  const fs = new MemoryDisk().mount();
  const failing = await open(new MemoryDisk(), {
    fs: {
      ...fs,
      open: async (path, how) => {
        const file = await fs.open(path, how);
        if (path.includes("snapshot"))
          file.close = () => Promise.reject(new Error("the file can't be closed"));
        return file;
      },
    },
  });
  const environment = { ...realEnvironment, now: () => now };
  const other = new SnapshotReceiver(failing, environment, timeoutMs, silentLogger);
  await other.receive(chunk(0));
  now = timeoutMs;
  other.expire(withoutLeader);
  expect(await other.receive(chunk(0))).toEqual(stored(2));
  expect(await other.receive(chunk(0, { from: 2, term: 3 }))).toEqual(stored(2));
  await other.close();
});

test("an incomplete transfer is aborted after the timeout, not before", async () => {
  await receiver.receive(chunk(0));
  now = timeoutMs - 1;
  receiver.expire(withoutLeader);
  expect(await receiver.receive(chunk(2))).toEqual(stored(4));
  now += timeoutMs;
  receiver.expire(withoutLeader);
  expect(await receiver.receive(chunk(4))).toEqual(rejected(0));
});

test("a transfer is kept for as long as its leader is there, however slow the link", async () => {
  const { term, from } = chunk(0);
  await receiver.receive(chunk(0));
  now = 100 * timeoutMs;
  receiver.expire({ ...withoutLeader, term, currentLeader: from });
  expect(await receiver.receive(chunk(2))).toEqual(stored(4));
});
