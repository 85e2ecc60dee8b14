import { describe, expect, it } from "vitest";
import { RpcStatus } from "../../../rpc/status.js";
import { replyAsLeader } from "../../support/fakeNode.js";
import { settled } from "../../support/virtualClock.js";
import { getFailure, harness, openedHarness, type Harness } from "../harness.js";

/** Creates protocol v1 nodes whose version the Clerk has not detected yet. */
function v1Nodes(nodeCount: number): Harness {
  const fixture = harness(nodeCount);
  for (const node of fixture.nodes) node.speaks = 1;
  return fixture;
}

describe("a Clerk with protocol v1 nodes", () => {
  it("writes without a session, one at a time, with ids from 1", async () => {
    const { clerk, nodes } = v1Nodes(1);
    const puts = ["a", "b", "c"].map((key) => clerk.put(key, "1"));
    nodes[0]!.only.reply("ErrNoKey");
    await settled();
    for (const [index, key] of ["a", "b", "c"].entries()) {
      const request = nodes[0]!.only;
      expect(request.key).toBe(key);
      expect(request.put).toMatchObject({ RequestId: index + 1, FirstUnfinished: 0 });
      expect(Buffer.from(request.put!.ClientId).toString()).toMatch(/^[0-9]{39}$/);
      request.reply("OK");
      await settled();
    }
    await Promise.all(puts);
    expect(nodes[0]!.requests.map((request) => request.method)).not.toContain("OpenSession");
  });

  it("calls only methods that v1 supports", async () => {
    const { clerk, nodes, clock } = v1Nodes(3);
    for (const node of nodes) node.onRequest = replyAsLeader;
    nodes[0]!.onRequest = (request) => request.reply("ErrWrongLeader");
    const calls = [clerk.put("a", "1"), clerk.get("a"), clerk.append("a", "1")];
    await clock.advance(100);
    await Promise.all(calls);
    const methods = new Set(nodes.flatMap((node) => node.requests.map(({ method }) => method)));
    expect([...methods].sort()).toEqual(["Get", "PutAppend"]);
  });

  it("uses a separate client id for reads, because they advance a client's last request id", async () => {
    const { clerk, nodes } = v1Nodes(1);
    const get = clerk.get("a");
    nodes[0]!.only.reply("ErrNoKey");
    await settled();
    const first = nodes[0]!.only.read!;
    expect(Buffer.from(first.ClientId).toString()).toMatch(/^[0-9]{39}$/);
    nodes[0]!.only.reply("ErrNoKey");
    await get;
    void clerk.get("a").catch(() => {});
    expect(nodes[0]!.only.read).toEqual({ ...first, RequestId: first.RequestId + 1 });
    void clerk.put("a", "1").catch(() => {});
    expect(nodes[0]!.open.at(-1)!.put!.ClientId).not.toEqual(first.ClientId);
  });

  it("treats ErrWrongLeader on a write as an unknown outcome, because the node may have logged it", async () => {
    const { clerk, nodes, clock } = v1Nodes(1);
    nodes[0]!.onRequest = (request) =>
      request.reply(request.method === "Get" ? "ErrNoKey" : "ErrWrongLeader");
    const failure = getFailure(clerk.put("a", "1", { timeoutMs: 100 }));
    await clock.advance(100);
    expect(await failure).toMatchObject({ code: "TIMEOUT", mayHaveHappened: true });
  });

  it("uses the next id after a failed write", async () => {
    const { clerk, nodes, clock } = v1Nodes(1);
    const failure = getFailure(clerk.put("a", "1", { timeoutMs: 100 }));
    nodes[0]!.only.reply("ErrNoKey");
    await clock.advance(100);
    expect((await failure).mayHaveHappened).toBe(true);
    void clerk.put("b", "1").catch(() => {});
    expect(nodes[0]!.open.at(-1)!.put!.RequestId).toBe(2);
  });

  it("does not send requests over 60,000 bytes", async () => {
    const { clerk, nodes } = v1Nodes(1);
    const failure = getFailure(clerk.put("a", new Uint8Array(60_000)));
    const reading = getFailure(clerk.get(new Uint8Array(60_000)));
    // A large read also waits until the protocol version is known.
    expect(nodes[0]!.only.key).toBe("");
    nodes[0]!.only.reply("ErrNoKey");
    expect(await failure).toMatchObject({ code: "TOO_LARGE", mayHaveHappened: false });
    expect((await reading).code).toBe("TOO_LARGE");
    expect(nodes[0]!.requests).toHaveLength(1);
  });

  it("never sends a session write to a v1 node", async () => {
    const { clerk, nodes } = await openedHarness(2);
    nodes[1]!.protocolVersion = 1;
    nodes[1]!.speaks = 1;
    // The Clerk knows that node 1 uses protocol v1, so the write has no session.
    const put = clerk.put("a", "1");
    expect(nodes[0]!.only.put!.FirstUnfinished).toBe(0);
    nodes[0]!.only.reply("OK");
    await put;
  });

  it("restarts a session write when the next leader turns out to be a v1 node", async () => {
    const { clerk, nodes } = await openedHarness(2);
    nodes[1]!.protocolVersion = 0;
    nodes[1]!.speaks = 1;
    const put = clerk.put("a", "1");
    const first = nodes[0]!.only;
    first.reply("ErrWrongLeader", 2);
    await settled();
    nodes[1]!.only.reply("ErrNoKey");
    await settled();
    expect(nodes[1]!.only.put).toMatchObject({ RequestId: 1, FirstUnfinished: 0 });
    expect(nodes[1]!.only.clientId).not.toBe(first.clientId);
    nodes[1]!.only.reply("OK");
    await put;
  });

  it("does not restart the write when an earlier attempt may have been applied", async () => {
    const { clerk, nodes, clock } = await openedHarness(2);
    nodes[1]!.protocolVersion = 0;
    nodes[1]!.speaks = 1;
    const failure = getFailure(clerk.put("a", "1", { timeoutMs: 100 }));
    nodes[0]!.only.fail(RpcStatus.UNAVAILABLE, "connection reset", true);
    await settled();
    nodes[1]!.onRequest = replyAsLeader;
    nodes[0]!.onRequest = (request) =>
      request.fail(RpcStatus.UNAVAILABLE, "connection refused", false);
    nodes[1]!.only.reply("ErrNoKey");
    await clock.advance(100);
    expect(await failure).toMatchObject({ code: "SESSION_EXPIRED", mayHaveHappened: true });
    expect(nodes[1]!.requests.map(({ method }) => method)).toEqual(["Get"]);
  });

  it("leaves its client ID only after a write has superseded a lost one", async () => {
    const { clerk, nodes, clock } = v1Nodes(1);
    const lost = getFailure(clerk.put("a", "1", { timeoutMs: 100 }));
    nodes[0]!.only.reply("ErrNoKey");
    await settled();
    const { clientId } = nodes[0]!.only;
    await clock.advance(100);
    expect(await lost).toMatchObject({ mayHaveHappened: true });
    Object.assign(nodes[0]!, { protocolVersion: 2, speaks: 2 });
    for (const value of ["2", "3"]) void clerk.put("a", value);
    await settled();
    expect(nodes[0]!.only).toMatchObject({ method: "Write", clientId });
    nodes[0]!.only.reply("OK");
    await settled();
    expect(nodes[0]!.only.method).toBe("OpenSession");
  });

  it("uses sessions again once no v1 node is left", async () => {
    const { clerk, nodes } = v1Nodes(1);
    const first = clerk.put("a", "1");
    nodes[0]!.only.reply("ErrNoKey");
    await settled();
    nodes[0]!.only.reply("OK");
    await first;
    await settled();
    // The node was replaced by one that uses protocol v2.
    nodes[0]!.protocolVersion = 2;
    nodes[0]!.speaks = 2;
    void clerk.put("a", "2").catch(() => {});
    expect(nodes[0]!.only.method).toBe("OpenSession");
  });
});

describe("a Clerk with nodes in C++-compatible mode", () => {
  it("writes without a session, one at a time, even over protocol v2", async () => {
    const { clerk, nodes } = harness(1);
    const [node] = nodes;
    const puts = ["a", "b"].map((key) => clerk.put(key, "1"));
    node!.only.reply("ErrNoKey");
    await settled();
    expect(node!.only.method).toBe("OpenSession");
    node!.rejectsSessions = true;
    node!.only.fail(RpcStatus.FAILED_PRECONDITION);
    await settled();
    for (const [index, key] of ["a", "b"].entries()) {
      expect(node!.only.key).toBe(key);
      expect(node!.only.put).toMatchObject({ RequestId: index + 1, FirstUnfinished: 0 });
      node!.only.reply("OK");
      await settled();
    }
    await Promise.all(puts);
  });

  it("opens a session once the node accepts OpenSession", async () => {
    const { clerk, nodes, clock } = harness(1);
    const [node] = nodes;
    node!.onRequest = replyAsLeader;
    for (const isRejecting of [true, false]) {
      node!.rejectsSessions = isRejecting;
      const put = clerk.put("a", "1");
      await clock.advance(10);
      await put;
    }
    const methods = node!.requests.map(({ method }) => method);
    expect(methods).toEqual(["Get", "Write", "OpenSession", "Write"]);
  });
});
