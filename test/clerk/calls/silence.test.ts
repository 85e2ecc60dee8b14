import { describe, expect, it } from "vitest";
import type { FakeNode, FakeRequest } from "../../support/fakeNode.js";
import { settled } from "../../support/virtualClock.js";
import { getFailure, harness, knownHarness, openedHarness, type Harness } from "../harness.js";

/** These tests simulate a hung leader: its connections stay open, but it sends nothing. */

const settings = { attemptTimeoutMs: 2_000, silenceMs: 100 };

function follow(node: FakeNode, leader: number): void {
  node.report(leader);
  node.onRequest = (request) => request.reply("ErrWrongLeader", leader + 1);
}

function hang(fixture: Harness): Harness {
  for (const [id, node] of fixture.nodes.entries()) node.report(0, id === 0 ? Infinity : 0);
  return fixture;
}

function actAsLeader(node: FakeNode, id = 1): void {
  node.report(id);
  node.onRequest = (request) =>
    request.reply(request.method === "Get" && request.key !== "x" ? "ErrNoKey" : "OK", 0, "1");
}

function getRequestedKeys(node: FakeNode): string[] {
  return node.requests.map(({ key }) => key);
}

describe("an unresponsive leader", () => {
  it("is replaced as soon as another node is leader, including for pending calls", async () => {
    const { clerk, nodes, clock } = hang(knownHarness(3, settings));
    const [silent, first, second] = nodes as [FakeNode, FakeNode, FakeNode];
    for (const node of [first, second]) follow(node, 0);
    const values = Promise.all([clerk.get("x"), clerk.get("x")]);
    await clock.advance(370);
    actAsLeader(second, 2);
    follow(first, 2);
    await clock.advance(100);
    expect(await values).toEqual(["1", "1"]);
    expect(silent.requests.map(({ cancelled }) => cancelled)).toEqual([true, true]);
    // Later calls go directly to the new leader.
    expect(await Promise.race([clerk.get("x"), clock.advance(1)])).toBe("1");
  });

  it("is kept while the other nodes report it as leader", async () => {
    const { clerk, nodes, clock } = hang(knownHarness(3, settings));
    for (const node of nodes.slice(1)) follow(node, 0);
    const value = clerk.get("x");
    await clock.advance(1_500);
    nodes[0]!.only.reply("OK", 0, "late");
    expect(await value).toBe("late");
  });

  it("is replaced only by a node that says that it is the leader; a hint is not enough", async () => {
    const { clerk, nodes, clock } = hang(knownHarness(3, settings));
    follow(nodes[1]!, 2);
    follow(nodes[2]!, 0);
    const value = clerk.get("x");
    await clock.advance(1_000);
    expect(getRequestedKeys(nodes[2]!).every((key) => key === "")).toBe(true);
    expect(nodes[0]!.open).toHaveLength(1);
    nodes[0]!.only.reply("OK", 0, "1");
    expect(await value).toBe("1");
  });

  it("makes the Clerk probe the other nodes with backoff", async () => {
    const { clerk, nodes, clock } = hang(knownHarness(3, settings));
    for (const node of nodes.slice(1)) follow(node, 0);
    void clerk.get("x").catch(() => {});
    await clock.advance(1_000);
    const requested = nodes[1]!.polls;
    expect(requested).toBeGreaterThanOrEqual(6);
    expect(requested).toBeLessThanOrEqual(10);
  });

  it("has its writes retried on another node with the same ids", async () => {
    const { clerk, nodes, clock } = hang(await openedHarness(3, settings));
    for (const node of nodes.slice(1)) actAsLeader(node);
    const done = clerk.append("x", "1");
    await clock.advance(260);
    await done;
    const [provided, taken] = [nodes[0]!, nodes[1]!].map((node) => last(node.requests));
    expect(taken!.put).toMatchObject({
      RequestId: provided!.put!.RequestId,
      Key: provided!.put!.Key,
    });
    expect(taken!.clientId).toBe(provided!.clientId);
  });

  it("may have applied a write that then fails on another node", async () => {
    const { clerk, nodes, clock } = hang(await openedHarness(2, settings));
    nodes[1]!.report(1);
    nodes[1]!.onRequest = (request) =>
      request.method === "Get" ? request.reply("ErrNoKey") : request.reply("ErrWrongLeader");
    const failure = getFailure(clerk.append("x", "1", { timeoutMs: 1_000 }));
    await clock.advance(1_000);
    expect((await failure).mayHaveHappened).toBe(true);
  });

  it("is ignored if it responds after being replaced", async () => {
    const { clerk, nodes, clock } = hang(knownHarness(2, settings));
    nodes[1]!.report(1);
    const value = clerk.get("x");
    await clock.advance(150);
    nodes[0]!.only.reply("OK", 0, "old");
    await settled();
    nodes[1]!.only.reply("OK", 0, "new");
    expect(await value).toBe("new");
  });
});

describe("other nodes are not probed", () => {
  it("while responses to any calls are arriving", async () => {
    const { clerk, nodes, clock } = hang(knownHarness(2, settings));
    void clerk.get("slow").catch(() => {});
    for (let i = 0; i < 10; i++) {
      const quick = clerk.get("quick");
      nodes[0]!.open.find(({ key }) => key === "quick")!.reply("ErrNoKey");
      await quick;
      await clock.advance(90);
    }
    expect(nodes[1]!.polls).toBe(0);
  });

  it("while a slow node responds to polls", async () => {
    const { clerk, nodes, clock } = hang(knownHarness(2, settings));
    nodes[0]!.report(0);
    void clerk.get("x").catch(() => {});
    await clock.advance(1_900);
    expect(nodes[1]!.polls).toBe(0);
  });

  it("when no call is in flight", async () => {
    const { clerk, nodes, clock } = hang(knownHarness(2, settings));
    const value = clerk.get("x");
    nodes[0]!.only.reply("ErrNoKey");
    await value;
    await clock.advance(60_000);
    expect(nodes[1]!.polls).toBe(0);
    expect(clock.timerCount).toBe(0);
  });

  it("when the leader or the other node uses protocol v1", async () => {
    for (const v1Node of [0, 1]) {
      const { clerk, nodes, clock } = hang(knownHarness(2, settings));
      nodes[v1Node]!.protocolVersion = 1;
      void clerk.get("x").catch(() => {});
      await clock.advance(1_900);
      expect(nodes[1]!.polls).toBe(0);
    }
  });
});

it("a node that hangs before its protocol version is known is also replaced", async () => {
  const { clerk, nodes, clock } = harness(2, settings);
  actAsLeader(nodes[1]!);
  const done = clerk.put("x", "1");
  await clock.advance(120);
  await done;
  expect(nodes[0]!.requests.map(({ method }) => method)).toEqual(["Get"]);
});

function last(requests: readonly FakeRequest[]): FakeRequest {
  return requests.at(-1)!;
}
