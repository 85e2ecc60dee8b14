/** Tests that state survives leader changes, full restarts and snapshot installation on real nodes. */

import { afterAll, beforeAll, expect, test } from "vitest";
import { KeyValueMethods } from "../../../proto/index.js";
import {
  OperationKind,
  Outcome,
  Target,
  type KvReply,
  type WriteRequest,
} from "../../../proto/keyValue.js";
import type { Init } from "../../../proto/keyValueCodecs.js";
import { bytes } from "../../support/bytes.js";
import { eventually } from "../../support/eventually.js";
import { InProcessCluster, text } from "../../support/inProcessCluster.js";

// Frequent snapshots, so that a node that was down needs one to catch up.
const settings = { snapshotLogBytes: 10_000, trailingEntries: 10 };
const clientId = bytes("client");
let cluster: InProcessCluster;
let requests = 0;

beforeAll(async () => {
  cluster = await InProcessCluster.start(3, settings);
  await cluster.call(KeyValueMethods.OpenSession, { client_id: clientId });
});
afterAll(() => cluster.close());

const write = (request: Init<WriteRequest>): Promise<KvReply> =>
  cluster.write({ clientId, requestId: ++requests, firstUnfinished: 1, ...request });

/** Grows the log with failing compares, which triggers a snapshot without changing the state. */
async function fillLog(): Promise<void> {
  const compares = [{ key: bytes("missing"), target: Target.version, number: 1 }];
  const operations = [{ key: bytes("filler"), value: new Uint8Array(1000) }];
  for (let i = 0; i < 30; i++) await cluster.write({ compares, operations });
}

/** The cluster is available again after each fault. */
const faults: Readonly<Record<string, () => Promise<unknown>>> = {
  "a leader change": () => cluster.changeLeader(),
  "a restart of all nodes": () => cluster.restartAll(),
  "a snapshot, and a restart of all nodes": async () => {
    const { commitIndex } = await cluster.status();
    await eventually("a snapshot of the earlier writes", async () => {
      await fillLog();
      return (await cluster.status()).snapshotIndex >= commitIndex;
    });
    await cluster.restartAll();
  },
};

test.each(Object.keys(faults))("a retry returns the original result after %s", async (fault) => {
  const key = bytes(`count after ${fault}`);
  const add = { kind: OperationKind.add, key, number: 1 };
  const read = { kind: OperationKind.read, read: { key } };
  const request = { requestId: ++requests, operations: [add, read] };
  const first = await write(request);
  expect(first.results[1]!.entries).toMatchObject([{ value: bytes("1") }]);
  await write({ operations: [add] });
  await faults[fault]!();
  expect(await write(request)).toEqual(first);
  expect(await cluster.get(`count after ${fault}`)).toBe("2");
});

test.each(Object.keys(faults))("earlier revisions can be read after %s", async (fault) => {
  const key = bytes("changing");
  const revisions = [];
  for (const value of ["1", "2"])
    revisions.push((await write({ operations: [{ key, value: bytes(value) }] })).revision);
  await write({ operations: [{ kind: OperationKind.delete, key }] });
  await faults[fault]!();
  const found = [];
  for (const revision of revisions) {
    const { results } = await cluster.read({ reads: [{ key }], revision });
    found.push(results[0]!.entries.map(({ value, version }) => [text(value), version]));
  }
  expect(found).toEqual([[["1", 1]], [["2", 2]]]);
  const newest = (await cluster.read({})).revision;
  const ahead = await cluster.read({ reads: [{ key }], revision: newest + 1 });
  expect(ahead).toMatchObject({ outcome: Outcome.futureRevision, revision: newest });
});

/** Returns the time at which the key was first found missing. */
async function endOf(key: string): Promise<number> {
  const end = await eventually(`${key} to expire`, async () =>
    (await cluster.get(key)) === undefined ? [performance.now()] : false,
  );
  return end[0]!;
}

test.each(Object.keys(faults))("no key expires early because of %s", async (fault) => {
  const lease = bytes("lease");
  const ttlMs = 1500;
  let renewedMs = performance.now();
  let endMs = Infinity;
  const put = { key: bytes("leased"), lease };
  await write({ operations: [{ kind: OperationKind.grant, lease, ttlMs }, put] });
  const putMs = performance.now();
  await write({ operations: [{ key: bytes("ttl"), ttlMs }] });
  const renew = async (): Promise<void> => {
    const sentMs = performance.now();
    const { outcome, ttlMs: lifetimes } = await cluster.keepAlive(lease);
    if (outcome !== Outcome.ok) return;
    if (lifetimes[0]! > 0) renewedMs = sentMs;
    // On a very busy machine, the renewals may arrive too late.
    else endMs = Math.min(endMs, performance.now());
  };
  await renew();
  await faults[fault]!();
  while (performance.now() < putMs + ttlMs + 500) await renew();
  const [ttlEndMs, leasedEndMs] = await Promise.all([endOf("ttl"), endOf("leased")]);
  expect(ttlEndMs).toBeGreaterThan(putMs + ttlMs);
  expect(Math.min(endMs, leasedEndMs)).toBeGreaterThan(renewedMs + ttlMs);
});

test("a node that restarts without a quorum serves stale reads from the state that it had", async () => {
  const key = bytes("before the restart");
  const { revision } = await write({ operations: [{ key, value: bytes("value") }] });
  const follower = await cluster.follower();
  await cluster.read({ reads: [{ key }], anyNode: true }, follower);
  await cluster.stopAll();
  await cluster.start(follower);
  const reply = await cluster.read({ reads: [{ key }], stale: true }, follower);
  await cluster.restartAll();
  expect(reply.revision).toBeGreaterThanOrEqual(revision);
  expect(reply.results[0]!.entries.map(({ value }) => text(value))).toEqual(["value"]);
});

test("a node that is installing a snapshot serves stale reads from a consistent state", async () => {
  const keys = ["x", "y"].map(bytes);
  const revisions: number[] = [];
  const writeBoth = async (): Promise<void> => {
    const value = bytes(`${revisions.length}`);
    revisions.push((await write({ operations: keys.map((key) => ({ key, value })) })).revision);
  };
  await writeBoth();
  const behind = await cluster.follower();
  await cluster.stop(behind);
  const { lastLogIndex } = await cluster.status();
  await fillLog();
  await writeBoth();
  await eventually("the log to be compacted past the node's last entry", async () => {
    await fillLog();
    return cluster.node(await cluster.leader()).raft.status().firstLogIndex > lastLogIndex + 1;
  });
  await cluster.start(behind);
  await eventually("the snapshot", async () => {
    const reads = keys.map((key) => ({ key }));
    const { revision, results } = await cluster.read({ reads, stale: true }, behind);
    // The last transaction that the node has applied; -1 for none.
    const last = revisions.findLastIndex((written) => written <= revision);
    const expected = last < 0 ? [] : [`${last}`];
    for (const { entries } of results)
      expect(entries.map(({ value }) => text(value))).toEqual(expected);
    return last === 1;
  });
  expect((await cluster.status(behind)).snapshotIndex).toBeGreaterThan(lastLogIndex);
});
