/** When the followers learn of a commit, in virtual time. */

import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { OperationKind, type KvOperation } from "../../../proto/keyValue.js";
import { writeMethod } from "../../../proto/keyValueCodecs.js";
import { Raft } from "../../../raft/raft.js";
import { bytes } from "../../support/bytes.js";
import { encode } from "../../support/encoding.js";
import { settled } from "../../support/virtualClock.js";
import { createServers } from "../labs/kv/helpers.js";
import { reliableNetwork } from "../network.js";
import type { ServerCluster } from "./servers.js";
import { healthyDisk } from "./serverTuning.js";

const [key, lease] = [bytes("key"), bytes("lease")];
const put = { kind: OperationKind.put, key };
/** The delay of a notice that waits for further entries. */
const commitNoticeMs = 5;

let cluster: ServerCluster;

beforeEach(async () => {
  cluster = createServers(1, {
    nodes: 3,
    clients: 0,
    raft: { heartbeatMs: 10_000, minElectionTimeoutMs: 100_000, maxElectionTimeoutMs: 200_000 },
    maxClockDrift: 0,
    maxTickMs: 0.01,
    newNodesVote: true,
    disk: healthyDisk,
    network: { ...reliableNetwork, minDelayMs: 0.2, maxDelayMs: 0.2 },
  });
  cluster.start();
  await settled();
  await cluster.runForAsync(100);
  if (cluster.leader === undefined) cluster.nodes[0]!.campaign();
  await cluster.runForAsync(500);
  await write({ kind: OperationKind.grant, lease, ttlMs: 1_000_000 }, { ...put, lease });
  await cluster.runForAsync(50);
});

afterEach(async () => {
  vi.restoreAllMocks();
  await cluster.kind.tearDown();
});

/** Returns when the leader has applied the write. */
async function write(...operations: Partial<KvOperation>[]): Promise<void> {
  let hasReply = false;
  const request = encode(writeMethod.request, { operations });
  cluster.leader!.serve(writeMethod, request, (reply) => (hasReply = reply !== null));
  await cluster.runUntilOrFail("the write failed", 100, () => hasReply);
}

async function writeSerially(count: number): Promise<void> {
  for (let done = 0; done < count; done++) await write({ ...put, lease });
}

/** Returns how long the followers take to reach the leader's revision. */
async function measureLagMs(): Promise<number> {
  const [startMs, { revision }] = [cluster.clock.now, cluster.leader!.data];
  const haveApplied = () => cluster.nodes.every(({ data }) => data.revision >= revision);
  await cluster.runUntilOrFail("a follower is behind", 100, haveApplied);
  return cluster.clock.now - startMs;
}

test("a write to a quiet log is announced at once", async () => {
  await write(put);
  expect(await measureLagMs()).toBeLessThan(commitNoticeMs / 5);
});

test.each([
  ["a deletion", { kind: OperationKind.delete, key }],
  ["a revocation", { kind: OperationKind.revoke, lease }],
])("in a busy log, %s of a leased key is announced at once", async (_, release) => {
  await writeSerially(20);
  await write(release);
  expect(await measureLagMs()).toBeLessThan(commitNoticeMs / 5);
});

test("a serial loop of puts sends no notices, because the next entry carries each commit", async () => {
  await writeSerially(20);
  const received = vi.spyOn(Raft.prototype, "appendEntries");
  await writeSerially(100);
  expect(received.mock.calls.length).toBeGreaterThan(190);
  expect(received.mock.calls.length).toBeLessThan(210);
});
