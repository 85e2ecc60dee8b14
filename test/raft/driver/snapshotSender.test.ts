/** Tests snapshot sending on a leader, against a scripted follower. */

import { setImmediate } from "node:timers/promises";
import { beforeEach, expect, test } from "vitest";
import { realEnvironment } from "../../../lib/environment.js";
import type { InstallSnapshot, InstallSnapshotReply } from "../../../raft/core/types.js";
import { SnapshotSender } from "../../../raft/driver/snapshotSender.js";
import type { RaftPeer } from "../../../raft/raftPeer.js";
import { eventually } from "../../support/eventually.js";
import { MemoryDisk } from "../../support/memoryDisk.js";
import { open, writeSnapshot } from "../persister/support.js";

interface Sent {
  readonly request: InstallSnapshot;
  readonly reply: (reply: InstallSnapshotReply | null) => void;
}

const size = 100;
let sent: Sent[];
let sending: Promise<{ installed: boolean }>;

beforeEach(async () => {
  sent = [];
  const persister = await open(new MemoryDisk());
  await writeSnapshot(persister, { index: 9, term: 1 }, new Uint8Array(size));
  const peer = {
    InstallSnapshot: (request: InstallSnapshot, reply: Sent["reply"]) =>
      void sent.push({ request, reply }),
  } as RaftPeer;
  const options = { snapshotChunkBytes: 10, snapshotWindowBytes: 40, heartbeatMs: 1 };
  const sender = new SnapshotSender(peer, persister, options, realEnvironment);
  const events = { isCurrent: () => true, progressed: () => {}, started: () => {} };
  sending = sender.send(1, 0, events);
});

/** Waits for the next `count` chunks and returns them. */
async function next(count: number): Promise<Sent[]> {
  await eventually(`${count} chunks`, async () => sent.length >= count);
  return sent.splice(0);
}

function offsets(chunks: readonly Sent[]): number[] {
  return chunks.map(({ request }) => request.offset);
}

function respond({ request, reply }: Sent, accepted = true, nextOffset?: number): void {
  const end = request.offset + request.data.length;
  reply({ type: "InstallSnapshotReply", term: 1, accepted, nextOffset: nextOffset ?? end });
}

test("keeps one window of chunks in flight, and sends another for each reply", async () => {
  const [question] = await next(1);
  expect(question!.request.data).toHaveLength(0);
  respond(question!);
  const window = await next(4);
  expect(offsets(window)).toEqual([0, 10, 20, 30]);
  respond(window[0]!);
  const [fifth, ...more] = await next(1);
  expect([fifth!.request.offset, more]).toEqual([40, []]);
});

test("after a rejection the transfer resumes at the follower's offset", async () => {
  respond((await next(1))[0]!, false, 50);
  const window = await next(4);
  expect(offsets(window)).toEqual([50, 60, 70, 80]);
  respond(window[0]!);
  const [last] = await next(1);
  expect(last!.request).toMatchObject({ offset: 90, done: true });
  window[1]!.reply(null);
  // Later chunks are still in flight, and must not interleave with those of the next attempt.
  await setImmediate();
  expect(sent).toEqual([]);
  for (const chunk of [...window.slice(2), last!]) respond(chunk, false, 60);
  respond((await next(1))[0]!, false, 60);
  const rest = await next(4);
  expect(offsets(rest)).toEqual([60, 70, 80, 90]);
  for (const chunk of rest) respond(chunk);
  expect(await sending).toMatchObject({ installed: true });
});

test("a snapshot whose last chunk is rejected does not count as installed", async () => {
  respond((await next(1))[0]!, true, 90);
  respond((await next(1))[0]!, false, 90);
  await setImmediate();
  const [question] = sent.splice(0);
  expect(question?.request).toMatchObject({ offset: 0, done: false });
  respond(question!, true, 90);
  respond((await next(1))[0]!);
  expect(await sending).toMatchObject({ installed: true });
});
