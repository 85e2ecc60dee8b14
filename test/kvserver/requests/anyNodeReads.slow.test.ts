/** Tests reads that any node can serve. */

import path from "node:path";
import { expect, test } from "vitest";
import { nodeFs } from "../../../lib/files/nodeFs.js";
import { Outcome, type KvReply, type ReadRequest } from "../../../proto/keyValue.js";
import { watchMethod, type Init } from "../../../proto/keyValueCodecs.js";
import { callServerStream } from "../../../rpc/messageStream.js";
import { run } from "../../cluster/backup/support.js";
import { bytes } from "../../support/bytes.js";
import { eventually } from "../../support/eventually.js";
import { startNodes } from "../../support/fixtures.js";
import { text, type InProcessCluster, quickElections } from "../../support/inProcessCluster.js";

let cluster: InProcessCluster;

const key = bytes("key");
const put = (value: string): Promise<unknown> =>
  cluster.write({ operations: [{ key, value: bytes(value) }] });
const read = (node: number, how: Init<ReadRequest>): Promise<KvReply> =>
  cluster.read({ reads: [{ key }], ...how }, node);
const valueIn = ({ results }: KvReply): string => text(results[0]!.entries[0]!.value);

test("values_only omits everything but the value", async () => {
  cluster = await startNodes(1);
  for (const value of ["", "v", "v".repeat(100_000)]) {
    await put(value);
    const reply = await read(0, { valuesOnly: true });
    expect(valueIn(reply)).toBe(value);
    expect(reply.results[0]!.entries[0]).toMatchObject({ key: bytes(""), version: 0 });
  }
});

test.each(["lease", "readIndex"])(
  "every node returns the latest value, with readMode=%s",
  async (readMode) => {
    cluster = await startNodes(3, { readMode });
    for (let i = 0; i < 20; i++) {
      await put(`${i}`);
      const found = await Promise.all(cluster.nodes.map((_, id) => read(id, { anyNode: true })));
      expect(found.map(valueIn)).toEqual([`${i}`, `${i}`, `${i}`]);
    }
    await cluster.changeLeader();
    const found = await Promise.all(cluster.nodes.map((_, id) => read(id, { anyNode: true })));
    expect(found.map(valueIn)).toEqual(["19", "19", "19"]);
  },
);

test("a node without a leader serves only stale reads", async () => {
  cluster = await startNodes(3, quickElections);
  await put("1");
  const alone = await cluster.follower();
  const hour = 3_600_000;
  // The node may have passed a read barrier for its own readiness check, so demand a newer one.
  const { revision } = await eventually("a read that has passed a barrier", async () => {
    const reply = await read(alone, { maxAgeMs: 1 });
    return reply.ageMs === 0 && reply;
  });
  await cluster.stopAll(alone);

  const old = await read(alone, { maxAgeMs: hour });
  expect(valueIn(old)).toBe("1");
  expect(old.ageMs).toBeGreaterThan(0);
  expect(valueIn(await read(alone, { anyNode: true, revision }))).toBe("1");
  for (const how of [{ anyNode: true }, { maxAgeMs: 1 }])
    expect(await read(alone, how)).toMatchObject({ outcome: Outcome.wrongLeader });
});

test("a stale read waits for a requested revision that the node has not applied yet", async () => {
  cluster = await startNodes(3);
  await put("0");
  const other = await cluster.follower();
  const maxAgeMs = 3_600_000;
  await read(other, { maxAgeMs });
  for (let i = 1; i <= 50; i++) {
    const { revision } = await cluster.write({ operations: [{ key, value: bytes(`${i}`) }] });
    expect(valueIn(await read(other, { maxAgeMs, revision }))).toBe(`${i}`);
  }
});

test("a learner serves reads and watches, and its directory can be backed up", async () => {
  cluster = await startNodes(3);
  const leader = await cluster.leader();
  const learner = (leader + 1) % 3;
  const { raft } = cluster.node(leader);
  await eventually("the membership record", async () => raft.committedMembers.index > 0);
  const members = raft.members.members.map((member) =>
    member.id === learner ? { ...member, role: "learner" as const } : member,
  );
  expect(raft.changeMembers({ ...raft.members, members })).toBeTypeOf("number");
  await eventually("the learner", async () => {
    const now = cluster.node(learner).raft.committedMembers;
    return now.oldVoters.length === 0 && now.members.some(({ role }) => role === "learner");
  });

  const watch = callServerStream(cluster.channel(learner), watchMethod, { ranges: [{ key }] });
  const replies = watch[Symbol.asyncIterator]();
  await replies.next();
  await put("1");
  expect(valueIn(await read(learner, { anyNode: true }))).toBe("1");
  const next = await replies.next();
  expect(text(next.value!.events[0]!.entry.value)).toBe("1");

  await cluster.stop(learner);
  const directory = path.join(cluster.dataDir, `node${learner}`);
  const backup = path.join(cluster.dataDir, "backup");
  const exported = await run(null, ["export", directory, backup, "--through-log"], { fs: nodeFs });
  expect(exported).toMatchObject({ code: 0, out: expect.stringContaining("1 keys") as string });
  expect(exported.err).not.toContain("joining");
});
