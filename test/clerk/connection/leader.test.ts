import { describe, expect, it } from "vitest";
import { RpcStatus } from "../../../rpc/status.js";
import { settled } from "../../support/virtualClock.js";
import { getFailure, harness, knownHarness } from "../harness.js";

describe("finding the leader", () => {
  it("follows a hint immediately", async () => {
    const { clerk, nodes } = knownHarness(3);
    const value = clerk.get("x");
    nodes[0]!.only.reply("ErrWrongLeader", 3);
    await settled();
    nodes[2]!.only.reply("OK", 0, "1");
    expect(await value).toBe("1");
    expect(nodes[1]!.requests).toHaveLength(0);
  });

  it("tries the next node when there is no hint", async () => {
    const { clerk, nodes } = knownHarness(3);
    const value = clerk.get("x");
    nodes[0]!.only.reply("ErrWrongLeader");
    await settled();
    nodes[1]!.only.fail(RpcStatus.UNAVAILABLE, "connection refused", false);
    await settled();
    nodes[2]!.only.reply("OK", 0, "1");
    expect(await value).toBe("1");
  });

  it.each([-1, 4, 1_000_000, 1])("ignores the invalid hint %i from node 0", async (hint) => {
    const { clerk, nodes } = knownHarness(3);
    void clerk.get("x").catch(() => {});
    nodes[0]!.only.reply("ErrWrongLeader", hint);
    await settled();
    expect(nodes[1]!.open).toHaveLength(1);
  });

  it.each([[[0, 1, 2]], [[0, 2, 1]], [[1, 0, 2]], [[1, 2, 0]], [[2, 0, 1]], [[2, 1, 0]]])(
    "finds each new leader when the Clerk's list has the order %j",
    async (order) => {
      const { clerk, nodes, clock } = knownHarness(3);
      let leader = 0;
      let requests = 0;
      for (const [position, server] of order.entries()) {
        nodes[position]!.onRequest = (request) => {
          requests++;
          // A hint is the leader's 1-based position in the server's member list.
          if (server === leader) request.reply("OK", 0, `from ${server}`);
          else request.reply("ErrWrongLeader", leader + 1);
        };
      }
      for (const next of [1, 0, 2, 1, 2, 0]) {
        leader = next;
        requests = 0;
        const value = clerk.get("x", { timeoutMs: 100 });
        await clock.advance(100);
        expect(await value).toBe(`from ${next}`);
        // The old leader, the hinted node, and then the remaining nodes.
        expect(requests).toBeLessThanOrEqual(4);
      }
    },
  );

  it("caches the leader for the next call", async () => {
    const { clerk, nodes } = knownHarness(2);
    const first = clerk.get("x");
    nodes[0]!.only.reply("ErrWrongLeader", 2);
    await settled();
    nodes[1]!.only.reply("ErrNoKey");
    await first;
    void clerk.get("y").catch(() => {});
    expect(nodes[0]!.open).toHaveLength(0);
    expect(nodes[1]!.open).toHaveLength(1);
  });

  it("tries each node once per round, with increasing backoff between rounds", async () => {
    const { clerk, nodes, clock } = knownHarness(2, { minBackoffMs: 10, maxBackoffMs: 80 });
    for (const node of nodes) node.onRequest = (request) => request.reply("ErrWrongLeader");
    const times: number[] = [];
    nodes[0]!.onRequest = (request) => {
      times.push(clock.now());
      request.reply("ErrWrongLeader");
    };
    const failure = getFailure(clerk.get("x", { timeoutMs: 2_000 }));
    await clock.advance(2_000);
    expect((await failure).code).toBe("TIMEOUT");
    const gaps = times.slice(1).map((time, index) => time - times[index]!);
    expect(Math.min(...gaps)).toBeGreaterThanOrEqual(10);
    expect(gaps[0]).toBeLessThanOrEqual(21);
    expect(Math.max(...gaps)).toBeGreaterThan(40);
    expect(Math.max(...gaps)).toBeLessThanOrEqual(81);
    expect(Math.abs(nodes[0]!.requests.length - nodes[1]!.requests.length)).toBeLessThanOrEqual(1);
  });

  it("backs off when hints form a cycle", async () => {
    const { clerk, nodes, clock } = knownHarness(2, { minBackoffMs: 10 });
    nodes[0]!.onRequest = (request) => request.reply("ErrWrongLeader", 2);
    nodes[1]!.onRequest = (request) => request.reply("ErrWrongLeader", 1);
    const failure = getFailure(clerk.get("x", { timeoutMs: 100 }));
    await clock.advance(100);
    expect((await failure).code).toBe("TIMEOUT");
    expect(nodes[0]!.requests.length).toBeLessThanOrEqual(11);
  });

  it("retries waiting calls as soon as one call finds the leader", async () => {
    const { clerk, nodes, clock } = knownHarness(1, { minBackoffMs: 100, maxBackoffMs: 100 });
    const sleeping = clerk.get("x");
    nodes[0]!.only.reply("ErrWrongLeader");
    await settled();
    expect(nodes[0]!.open).toHaveLength(0);
    const lucky = clerk.get("y");
    nodes[0]!.only.reply("OK", 0, "2");
    expect(await lucky).toBe("2");
    nodes[0]!.only.reply("OK", 0, "1");
    expect(await sleeping).toBe("1");
    expect(clock.now()).toBe(0);
  });

  it("fails over after attemptTimeoutMs without a response", async () => {
    const { clerk, nodes, clock } = knownHarness(2, { attemptTimeoutMs: 500, silenceMs: Infinity });
    const value = clerk.get("x");
    await clock.advance(500);
    nodes[1]!.only.reply("OK", 0, "1");
    expect(await value).toBe("1");
  });

  it("fails over even if all calls expire before attemptTimeoutMs", async () => {
    const { clerk, nodes, clock } = knownHarness(2, { attemptTimeoutMs: 500 });
    const failure = getFailure(clerk.get("x", { timeoutMs: 100 }));
    await clock.advance(100);
    expect((await failure).code).toBe("TIMEOUT");
    void clerk.get("y").catch(() => {});
    expect(nodes[1]!.open).toHaveLength(1);
  });

  it("fails over from a node whose protocol version is still unknown", async () => {
    const { clerk, nodes, clock } = harness(2, { attemptTimeoutMs: 500 });
    const failure = getFailure(clerk.put("x", "1", { timeoutMs: 100 }));
    await clock.advance(100);
    expect((await failure).mayHaveHappened).toBe(false);
    void clerk.get("y").catch(() => {});
    expect(nodes[1]!.open).toHaveLength(1);
  });
});

describe("a node that fails during protocol detection", () => {
  it("is not tried again, even if no call is still waiting for it", async () => {
    const { clerk, nodes } = harness(2);
    const aborter = new AbortController();
    const failure = getFailure(clerk.get(new Uint8Array(70_000), { signal: aborter.signal }));
    aborter.abort();
    expect((await failure).code).toBe("CANCELLED");
    nodes[0]!.only.fail(RpcStatus.UNAVAILABLE, "connection refused", false);
    await settled();
    void clerk.get("y").catch(() => {});
    expect(nodes[1]!.open).toHaveLength(1);
  });
});

describe("when the leader goes down under many calls", () => {
  it("all calls move to the next node, and no node is skipped", async () => {
    const { clerk, nodes } = knownHarness(3);
    const values = Promise.all([1, 2, 3].map(() => clerk.get("x")));
    for (const request of nodes[0]!.open) request.fail(RpcStatus.UNAVAILABLE);
    await settled();
    expect(nodes.map(({ open }) => open.length)).toEqual([0, 3, 0]);
    for (const request of nodes[1]!.open) request.reply("ErrNoKey");
    await values;
  });

  it("a late failure or hint from the old leader is ignored", async () => {
    const { clerk, nodes } = knownHarness(3);
    const values = Promise.all([1, 2, 3].map(() => clerk.get("x")));
    const [first, second, third] = nodes[0]!.open;
    first!.reply("ErrWrongLeader", 2);
    await settled();
    nodes[1]!.only.reply("ErrNoKey");
    await settled();
    second!.fail(RpcStatus.UNAVAILABLE);
    await settled();
    third!.reply("ErrWrongLeader", 3);
    await settled();
    expect(nodes.map(({ open }) => open.length)).toEqual([0, 2, 0]);
    for (const request of nodes[1]!.open) request.reply("ErrNoKey");
    await values;
  });
});
