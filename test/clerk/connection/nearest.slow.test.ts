import { describe, expect, it } from "vitest";
import { startTestCluster } from "../../../embed/testing/index.js";
import { noBytes } from "../../../lib/bytes.js";
import { Outcome } from "../../../proto/keyValue.js";
import { RpcStatus } from "../../../rpc/status.js";
import { replyAsLeader, type FakeNode } from "../../support/fakeNode.js";
import { knownHarness, whileTimePasses, type Harness } from "../harness.js";

/** Creates three nodes with latencies of 5, 9 and 2 ms. The first is the leader. */
function farAndNear(): Harness {
  const fixture = knownHarness(3);
  for (const [id, ms] of [5, 9, 2].entries()) {
    const node = fixture.nodes[id]!;
    node.report(0, ms);
    node.onRequest = (request) => {
      const isRead = request.reading?.anyNode === true || request.reading?.stale === true;
      fixture.clock.setTimer(ms, () => {
        if (isRead)
          request.replyKv({
            results: [{ entries: [], count: id, more: false, results: [], succeeded: false }],
            ageMs: 7,
          });
        else if (id === 0) replyAsLeader(request);
        else request.reply("ErrWrongLeader", 1);
      });
    };
  }
  return fixture;
}

/** Performs a nearest read and returns the node that served it. */
async function readNearest({ clerk, clock }: Harness): Promise<number> {
  return whileTimePasses(clock, () => clerk.count({ prefix: "k" }, { consistency: "nearest" }));
}

describe("a read from the nearest node", () => {
  it("goes to the lowest-latency node, while other calls go to the leader", async () => {
    const fixture = farAndNear();
    await readNearest(fixture);
    await fixture.clock.advance(20);
    expect(await readNearest(fixture)).toBe(2);
    for (const node of fixture.nodes) node.requests.length = 0;
    await whileTimePasses(fixture.clock, () => fixture.clerk.put("k", "1"));
    await whileTimePasses(fixture.clock, () => fixture.clerk.get("k"));
    expect(fixture.nodes.map(({ requests }) => requests.length)).toEqual([3, 0, 0]);
  });

  it("fails over when that node fails or has no leader", async () => {
    const fixture = farAndNear();
    await readNearest(fixture);
    await fixture.clock.advance(20);
    const near = fixture.nodes[2] as FakeNode;
    const { onRequest } = near;
    near.onRequest = (request) => request.fail(RpcStatus.UNAVAILABLE);
    expect(await readNearest(fixture)).toBe(0);
    near.onRequest = onRequest;
    await fixture.clock.advance(2_000);
    await readNearest(fixture);
    await fixture.clock.advance(20);
    expect(await readNearest(fixture)).toBe(2);
    near.onRequest = (request) => request.replyKv({ outcome: Outcome.wrongLeader });
    expect(await readNearest(fixture)).toBe(0);
  });

  it("does not mask an unresponsive leader", async () => {
    const fixture = farAndNear();
    const { clerk, clock, nodes } = fixture;
    await readNearest(fixture);
    await clock.advance(20);
    nodes[0]!.onRequest = null;
    nodes[0]!.report(0, Infinity);
    const near = nodes[1]!;
    near.report(1);
    near.onRequest = (request) => request.reply("OK", 0, "from the new leader");
    const value = clerk.get("k");
    for (let ms = 0; ms < 300; ms += 10) {
      void clerk.count({ prefix: "k" }, { consistency: "nearest" });
      await clock.advance(10);
    }
    expect(await value).toBe("from the new leader");
  });

  it("may be stale, and then reports its staleness", async () => {
    const { clerk, nodes } = knownHarness(1);
    const read = clerk.getEntry("k", { consistency: { maxAgeMs: 50 } });
    const request = nodes[0]!.open.find(({ reading }) => reading?.anyNode === true)!;
    expect(request.reading).toMatchObject({ maxAgeMs: 50 });
    const numbers = { createRevision: 1, modRevision: 1, version: 1, ttlMs: 0 };
    const entry = { key: Buffer.from("k"), value: noBytes, lease: noBytes, ...numbers };
    request.replyKv({
      results: [{ entries: [entry], count: 1, more: false, results: [], succeeded: false }],
      ageMs: 7,
    });
    expect(await read).toMatchObject({ key: "k", ageMs: 7 });
    await expect(clerk.get("k", { consistency: { maxAgeMs: -1 } })).rejects.toMatchObject({
      code: "INVALID_ARGUMENT",
    });
  });
});

it("reads and watches on the nearest node of a real cluster see all writes", async () => {
  await using cluster = await startTestCluster();
  const clerk = cluster.clerk();
  const watch = clerk.watchRange({ prefix: "k" }, { consistency: "nearest" });
  const first = watch.next();
  for (let n = 0; n < 100; n++) {
    await clerk.put("k", String(n));
    expect(await clerk.get("k", { consistency: "nearest" })).toBe(String(n));
  }
  expect((await first).value).toMatchObject({ type: "put" });
  const [entry] = await clerk
    .list({ prefix: "k" }, { consistency: { maxAgeMs: 10_000 } })
    .toArray();
  expect(entry!.ageMs).toBeLessThanOrEqual(10_000);
});
