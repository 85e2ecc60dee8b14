import { describe, expect, it } from "vitest";
import type { CallOptions } from "../../../clerk/index.js";
import { RequestError } from "../../../cluster/requestError.js";
import { Outcome, type KvReply } from "../../../proto/keyValue.js";
import { RpcStatus } from "../../../rpc/status.js";
import type { FakeRequest } from "../../support/fakeNode.js";
import { StoreModel } from "../../support/storeModel.js";
import { settled } from "../../support/virtualClock.js";
import { getFailure, knownHarness, openedHarness, whileTimePasses } from "../harness.js";

const getIds = ({ writes }: FakeRequest): number[] => writes.map((each) => each.requestId);
const createReply = (revision: number, outcome: Outcome = Outcome.ok): KvReply => ({
  outcome,
  leader: 0,
  revision,
  results: [],
});

/** Returns once node 0 has received a batch with one put per element of `options`, and with the IDs from 3 on. */
async function sendBatch(...options: CallOptions[]) {
  const fixture = await openedHarness(2, { silenceMs: Infinity });
  const { clerk, nodes } = fixture;
  void clerk.put("ahead", "");
  const puts = options.map((each, at) =>
    clerk.put(`key${at}`, "", each).catch((error: unknown) => error),
  );
  nodes[0]!.only.reply("OK");
  await settled();
  return { ...fixture, puts, batch: nodes[0]!.only };
}

describe("a batch of writes", () => {
  it("gives each write its own revision or error", async () => {
    const { batch, puts } = await sendBatch({}, {}, {}, {});
    batch.replyKv({
      replies: [
        createReply(7),
        createReply(7, Outcome.leaseNotFound),
        createReply(7, Outcome.denied),
        createReply(8),
      ],
    });
    expect(await Promise.all(puts)).toMatchObject([
      { revision: 7 },
      { code: "LEASE_NOT_FOUND", key: "key1", mayHaveHappened: false },
      { code: "PERMISSION_DENIED", key: "key2", mayHaveHappened: false },
      { revision: 8 },
    ]);
  });

  it("outlives writes that are canceled or time out, and omits them from a retry", async () => {
    const aborter = new AbortController();
    const { batch, puts, nodes, clock } = await sendBatch(
      { signal: aborter.signal },
      {},
      { timeoutMs: 50 },
      {},
    );
    aborter.abort();
    await clock.advance(50);
    expect(await puts[0]).toMatchObject({ code: "CANCELLED", mayHaveHappened: true });
    expect(await puts[2]).toMatchObject({ code: "TIMEOUT", mayHaveHappened: true });
    expect(batch.cancelled).toBe(false);
    batch.fail(RpcStatus.UNAVAILABLE);
    await settled();
    expect(nodes[1]!.only.writes).toMatchObject([
      { requestId: 4, firstUnfinished: 4 },
      { requestId: 6, firstUnfinished: 4 },
    ]);
    nodes[1]!.only.replyKv({ replies: [createReply(7), createReply(8)] });
    await settled();
    expect(nodes[1]!.open).toEqual([]);
    expect([await puts[1], await puts[3]]).toEqual([{ revision: 7 }, { revision: 8 }]);
  });

  it.each([true, false])("is canceled with its last write (sent: %s)", async (sent) => {
    const aborter = new AbortController();
    const { batch, puts } = await sendBatch({ signal: aborter.signal }, { signal: aborter.signal });
    batch.sent = sent;
    aborter.abort();
    for (const put of puts) expect(await put).toMatchObject({ mayHaveHappened: sent });
    expect(batch.cancelled).toBe(true);
  });

  it("may have applied a write that is canceled just after the reply has arrived", async () => {
    const aborter = new AbortController();
    const { batch, puts } = await sendBatch({ signal: aborter.signal }, {});
    batch.reply("OK");
    aborter.abort();
    expect(await puts[0]).toMatchObject({ code: "CANCELLED", mayHaveHappened: true });
  });

  it.each([true, false])(
    "is split in order if it is too large (after a lost attempt: %s)",
    async (sent) => {
      const { batch, puts, nodes, clock } = await sendBatch({}, {}, {}, {});
      const applied: number[] = [];
      nodes[1]!.onRequest = (request) => {
        if (getIds(request).includes(4))
          return request.failWith(RequestError.of("tooLarge", "large"));
        applied.push(...getIds(request));
        request.reply("OK");
      };
      batch.fail(RpcStatus.UNAVAILABLE, "reset", sent);
      await clock.advance(100);
      expect(applied).toEqual([3, 5, 6]);
      expect(await puts[1]).toMatchObject({ code: "TOO_LARGE", mayHaveHappened: sent });
    },
  );

  it.each([true, false])(
    "fails the rejected writes together, and retries only the others (after a lost attempt: %s)",
    async (sent) => {
      const { clerk, batch, puts, nodes } = await sendBatch({}, {}, {}, {});
      batch.fail(RpcStatus.UNAVAILABLE, "reset", sent);
      await settled();
      void clerk.put("new", "");
      const full = { status: RpcStatus.RESOURCE_EXHAUSTED, reason: "storageFull", message: "full" };
      nodes[1]!.only.replyKv({
        replies: [],
        rejections: [0, 2].map((position) => ({ ...full, position })),
      });
      await settled();
      expect(getIds(nodes[1]!.only)).toEqual([4, 6]);
      nodes[1]!.only.failWith(RequestError.of("diskFull", "full"));
      for (const put of puts)
        expect(await put).toMatchObject({ code: "STORE_FULL", mayHaveHappened: sent });
    },
  );

  it("ends before the writes that wait for the start of a watch", async () => {
    const { clerk, batch, nodes } = await sendBatch({});
    void clerk.put("before", "");
    clerk.watch("after");
    void clerk.put("after", "");
    batch.reply("OK");
    await settled();
    expect(nodes[0]!.open.flatMap(getIds)).toEqual([4]);
  });

  it("is continued with the same IDs if its reply ends early, and never in another session", async () => {
    const { batch, puts, nodes } = await sendBatch({}, {}, {});
    batch.replyKv({ replies: [createReply(7)] });
    await settled();
    expect(getIds(nodes[0]!.only)).toEqual([4, 5]);
    nodes[0]!.only.reply("ErrSessionExpired");
    await settled();
    expect(nodes[0]!.open).toEqual([]);
    const expired = { code: "SESSION_EXPIRED", mayHaveHappened: true };
    expect(await Promise.all(puts)).toMatchObject([{ revision: 7 }, expired, expired]);
  });

  it.each([
    ["count", 2_000, 1, 0, 1_024],
    ["bytes", 20, 1, 100_000, 5],
    ["operations", 20, 1_000, 0, 8],
  ])("is bounded in %s", async (_, count, operations, bytes, largest) => {
    const { clerk, nodes, clock } = await openedHarness(1, { maxCallsInFlight: 20_000 });
    nodes[0]!.onRequest = (request) => request.reply("OK");
    const transaction = clerk.transaction();
    for (let i = 0; i < operations; i++) transaction.put("key", Buffer.alloc(bytes));
    const writes = Array.from({ length: count }, () => transaction.commit());
    await clock.advance(100);
    await Promise.all(writes);
    expect(Math.max(...nodes[0]!.requests.map((each) => each.writes.length))).toBe(largest);
  });
});

describe("the gets of one tick", () => {
  const settings = { clusterId: "1".repeat(32) };

  it("share a request, but never one that has been sent", async () => {
    const { clerk, nodes } = knownHarness(1, settings);
    for (const count of [4, 3]) {
      for (let i = 0; i < count; i++) void clerk.get("key");
      await settled();
    }
    expect(nodes[0]!.open.map((each) => each.reading!.reads.length)).toEqual([1, 3, 1, 2]);
  });

  it("each get their own value", async () => {
    const { clerk, nodes, clock } = knownHarness(1, settings);
    const model = new StoreModel(clock);
    nodes[0]!.onRequest = (request) => model.respond(request);
    const keys = ["a", "b", "c"];
    const values = await whileTimePasses(clock, async () => {
      for (const key of keys) await clerk.put(key, key);
      return Promise.all(keys.map((key) => clerk.get(key)));
    });
    expect(values).toEqual(keys);
  });

  it("keep their own deadlines", async () => {
    const { clerk, nodes, clock } = knownHarness(1, settings);
    void clerk.get("ahead");
    const [patient, hasty] = [clerk.get("a"), getFailure(clerk.get("b", { timeoutMs: 10 }))];
    await settled();
    await clock.advance(10);
    expect(await hasty).toMatchObject({ code: "TIMEOUT", key: "b" });
    nodes[0]!.open[1]!.reply("OK", 0, "value");
    expect(await patient).toBe("value");
  });
});
