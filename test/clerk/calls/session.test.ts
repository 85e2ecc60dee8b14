import { describe, expect, it } from "vitest";
import { v1ClientId } from "../../../clerk/cpp/v1Stub.js";
import { RpcStatus } from "../../../rpc/status.js";
import { replyAsLeader } from "../../support/fakeNode.js";
import { settled } from "../../support/virtualClock.js";
import { getFailure, harness, knownHarness, openedHarness } from "../harness.js";

describe("opening a session", () => {
  it("happens once, on the first write, with a random 16-byte id", async () => {
    const { clerk, nodes } = knownHarness(1);
    const read = clerk.get("x");
    nodes[0]!.only.reply("ErrNoKey");
    await read;
    const puts = [clerk.put("a", "1"), clerk.put("b", "2")];
    const open = nodes[0]!.only;
    expect(open.method).toBe("OpenSession");
    expect(open.clientId).toHaveLength(32);
    open.reply("OK");
    await settled();
    const batch = nodes[0]!.only;
    expect(batch.writes.map((write) => write.requestId)).toEqual([1, 2]);
    expect(batch.clientId).toBe(open.clientId);
    batch.reply("OK");
    await Promise.all(puts);
  });

  it("uses a different id for each Clerk", () => {
    const ids = [1, 2].map(() => {
      const { clerk, nodes } = knownHarness(1);
      void clerk.put("a", "1").catch(() => {});
      return nodes[0]!.only.clientId;
    });
    expect(ids[0]).not.toBe(ids[1]);
  });

  it("follows the leader, with a new id after an attempt that may have opened a session", async () => {
    const { clerk, nodes } = knownHarness(3);
    const put = clerk.put("a", "1");
    const first = nodes[0]!.only;
    first.reply("ErrWrongLeader", 2);
    await settled();
    expect(nodes[1]!.only).toMatchObject({ method: "OpenSession" });
    const second = nodes[1]!.only;
    nodes[1]!.only.fail(RpcStatus.UNAVAILABLE, "connection reset", true);
    await settled();
    const last = nodes[2]!.only;
    expect(last.method).toBe("OpenSession");
    expect([first.clientId, second.clientId]).not.toContain(last.clientId);
    last.reply("OK");
    await settled();
    expect(nodes[2]!.only.clientId).toBe(last.clientId);
    nodes[2]!.only.reply("OK");
    await put;
  });

  it("proceeds when the user may not read the empty key", async () => {
    const { clerk, nodes } = harness(1);
    const put = clerk.put("a", "1");
    nodes[0]!.protocolVersion = 2;
    nodes[0]!.only.fail(RpcStatus.PERMISSION_DENIED, "no right to read");
    await settled();
    expect(nodes[0]!.only.method).toBe("OpenSession");
    nodes[0]!.only.reply("OK");
    await settled();
    nodes[0]!.only.reply("OK");
    await put;
  });

  it("first reads the empty key to detect a node's protocol version", async () => {
    const { clerk, nodes } = harness(2);
    const puts = [clerk.put("a", "1"), clerk.put("b", "1")];
    expect(nodes[0]!.only).toMatchObject({ method: "Get", key: "" });
    nodes[0]!.only.fail(RpcStatus.UNAVAILABLE);
    await settled();
    expect(nodes[1]!.only).toMatchObject({ method: "Get", key: "" });
    nodes[1]!.only.reply("ErrNoKey");
    await settled();
    expect(nodes[1]!.only.method).toBe("OpenSession");
    nodes[1]!.only.reply("OK");
    await settled();
    for (const request of nodes[1]!.open) replyAsLeader(request);
    await Promise.all(puts);
    expect(nodes[1]!.requests).toHaveLength(3);
  });

  it("sends no session write to a node whose protocol version is unknown", async () => {
    const { clerk, nodes } = await openedHarness(2);
    nodes[1]!.protocolVersion = 0;
    const put = clerk.put("a", "1");
    nodes[0]!.only.reply("ErrWrongLeader", 2);
    await settled();
    expect(nodes[1]!.only.method).toBe("Get");
    nodes[1]!.only.reply("OK");
    await settled();
    nodes[1]!.only.reply("OK");
    await put;
  });

  it("reports the OpenSession error in the failure of a waiting write", async () => {
    const { clerk, nodes, clock } = knownHarness(1);
    nodes[0]!.onRequest = (request) =>
      request.fail(RpcStatus.UNAVAILABLE, "connection refused", false);
    const failure = getFailure(clerk.put("a", "1", { timeoutMs: 50 }));
    await clock.advance(50);
    expect(await failure).toMatchObject({ code: "UNREACHABLE", mayHaveHappened: false });
    expect((await failure).message).toContain("connection refused");
  });

  it("names a node that hangs in the error of every waiting write", async () => {
    const { clerk, clock } = knownHarness(1);
    const failures = ["a", "b"].map((key) => getFailure(clerk.put(key, "1", { timeoutMs: 500 })));
    await clock.advance(500);
    for (const { message } of await Promise.all(failures)) expect(message).toContain("node:1: no");
  });

  it("stops when no write waits for the session, and starts again with the next write", async () => {
    const { clerk, nodes, clock } = knownHarness(1);
    nodes[0]!.onRequest = (request) => request.reply("ErrWrongLeader");
    const failure = getFailure(clerk.put("a", "1", { timeoutMs: 50 }));
    await clock.advance(1_000);
    expect((await failure).code).toBe("TIMEOUT");
    const sent = nodes[0]!.requests.length;
    await clock.advance(60_000);
    expect(nodes[0]!.requests).toHaveLength(sent);
    nodes[0]!.onRequest = replyAsLeader;
    const put = clerk.put("a", "1");
    await clock.advance(1);
    await put;
  });

  it("succeeds while write latency exceeds the attempt timeout", async () => {
    const { clerk, nodes, clock } = knownHarness(1);
    nodes[0]!.onRequest = (request) => {
      const replyMs = request.method === "OpenSession" ? 5_000 : 1;
      clock.setTimer(replyMs, () => replyAsLeader(request));
    };
    const put = clerk.put("a", "1", { timeoutMs: 30_000 });
    await clock.advance(29_000);
    expect(await put).toEqual({ revision: 1 });
  });

  it("fails the waiting writes when a node rejects OpenSession", async () => {
    const { clerk, nodes } = knownHarness(1);
    const failures = [getFailure(clerk.put("a", "1")), getFailure(clerk.put("b", "1"))];
    nodes[0]!.only.fail(RpcStatus.PERMISSION_DENIED, "not for you");
    await settled();
    for (const failure of failures) {
      expect(await failure).toMatchObject({ code: "PERMISSION_DENIED", mayHaveHappened: false });
    }
  });
});

describe("session expiry", () => {
  it("opens a new session and retries the write", async () => {
    const { clerk, nodes } = await openedHarness(1);
    const put = clerk.put("a", "1");
    const old = nodes[0]!.only;
    old.reply("ErrSessionExpired");
    await settled();
    const open = nodes[0]!.only;
    expect(open.method).toBe("OpenSession");
    expect(open.clientId).not.toBe(old.clientId);
    open.reply("OK");
    await settled();
    expect(nodes[0]!.only.put).toMatchObject({ RequestId: 1, FirstUnfinished: 1 });
    expect(nodes[0]!.only.clientId).toBe(open.clientId);
    nodes[0]!.only.reply("OK");
    await put;
  });

  it("fails a write that may have been applied already", async () => {
    const { clerk, nodes } = await openedHarness(2);
    const failure = getFailure(clerk.put("a", "1"));
    nodes[0]!.only.fail(RpcStatus.UNAVAILABLE, "connection reset", true);
    await settled();
    nodes[1]!.only.reply("ErrSessionExpired");
    await settled();
    expect(nodes[1]!.open).toEqual([]);
    expect(await failure).toMatchObject({ code: "SESSION_EXPIRED", mayHaveHappened: true });
  });

  it("is preempted by opening a new session, so that a write whose first attempt was lost can be retried", async () => {
    const { clerk, nodes, clock } = await openedHarness(2);
    await clock.advance(3_600_000);
    const put = clerk.put("a", "1");
    const open = nodes[0]!.only;
    expect(open.method).toBe("OpenSession");
    open.reply("OK");
    await settled();
    nodes[0]!.only.fail(RpcStatus.UNAVAILABLE, "connection reset", true);
    await settled();
    expect(nodes[1]!.only.clientId).toBe(open.clientId);
    nodes[1]!.only.reply("OK");
    await put;
  });

  it("is not preempted after a write was lost, which could overtake those of a new session", async () => {
    const { clerk, nodes, clock } = await openedHarness(1);
    const lost = getFailure(clerk.put("a", "1", { timeoutMs: 100 }));
    const { clientId } = nodes[0]!.only;
    await clock.advance(3_600_000);
    expect(await lost).toMatchObject({ mayHaveHappened: true });
    void clerk.put("a", "2").catch(() => {});
    expect(nodes[0]!.only).toMatchObject({ method: "Write", clientId });
  });

  it("opens one new session for many pending writes, and retries each once", async () => {
    const { clerk, nodes } = await openedHarness(1);
    const puts = Array.from({ length: 5 }, (_, n) => clerk.put("a", String(n)));
    for (const request of nodes[0]!.open) request.reply("ErrSessionExpired");
    await settled();
    nodes[0]!.only.reply("OK");
    await settled();
    expect(nodes[0]!.only.writes.map((write) => write.requestId)).toEqual([1, 2, 3, 4, 5]);
    for (const request of nodes[0]!.open) request.reply("OK");
    await Promise.all(puts);
  });

  it("causes the Clerk to back off if it recurs", async () => {
    const { clerk, nodes, clock } = await openedHarness(1, { minBackoffMs: 10 });
    nodes[0]!.onRequest = (request) =>
      request.reply(request.method === "Write" ? "ErrSessionExpired" : "OK");
    const failure = getFailure(clerk.put("a", "1", { timeoutMs: 1_000 }));
    await clock.advance(1_000);
    expect(await failure).toMatchObject({ code: "TIMEOUT", mayHaveHappened: false });
    expect(nodes[0]!.requests.length).toBeLessThan(220);
  });
});

describe("FirstUnfinished", () => {
  it("is the first id of the batch", async () => {
    const { clerk, nodes } = await openedHarness(1);
    const puts = [clerk.put("a", "1"), clerk.put("b", "2"), clerk.put("c", "3")];
    expect(nodes[0]!.only.writes).toMatchObject([{ requestId: 2, firstUnfinished: 2 }]);
    nodes[0]!.only.reply("OK");
    await settled();
    expect(nodes[0]!.only.writes).toMatchObject([
      { requestId: 3, firstUnfinished: 3 },
      { requestId: 4, firstUnfinished: 3 },
    ]);
    nodes[0]!.only.reply("OK");
    await Promise.all(puts);
  });

  it("advances past a failed write", async () => {
    const { clerk, nodes, clock } = await openedHarness(1);
    const failure = getFailure(clerk.put("a", "1", { timeoutMs: 100 }));
    await clock.advance(100);
    await failure;
    void clerk.put("b", "2").catch(() => {});
    expect(nodes[0]!.only.put ?? nodes[0]!.open.at(-1)!.put).toMatchObject({
      RequestId: 3,
      FirstUnfinished: 3,
    });
  });
});

describe("Session", () => {
  it("for protocol v1 has a random decimal client id", () => {
    const ids = Array.from({ length: 100 }, () => Buffer.from(v1ClientId()).toString());
    for (const id of ids) expect(id).toMatch(/^[1-9][0-9]{38}$/);
    expect(new Set(ids).size).toBe(100);
  });
});
