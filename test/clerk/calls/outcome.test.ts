import { describe, expect, it } from "vitest";
import { RequestError, type RequestErrorReason } from "../../../cluster/requestError.js";
import { tooLarge } from "../../../rpc/frames/framing.js";
import { RpcStatus } from "../../../rpc/status.js";
import { settled } from "../../support/virtualClock.js";
import { getFailure, knownHarness, openedHarness } from "../harness.js";

describe("mayHaveHappened", () => {
  it("is false when no node could be reached", async () => {
    const { clerk, nodes, clock } = knownHarness(2);
    for (const node of nodes) {
      node.onRequest = (request) =>
        request.fail(RpcStatus.UNAVAILABLE, "connection refused", false);
    }
    const failure = getFailure(clerk.put("x", "1", { timeoutMs: 300 }));
    await clock.advance(300);
    const error = await failure;
    expect(error).toMatchObject({ code: "UNREACHABLE", mayHaveHappened: false });
    expect(error.message).toMatch(
      /was not applied; node:1: connection refused; node:2: connection refused$/,
    );
    expect(error.key).toBe("x");
  });

  it("is false when every attempt failed before it was sent", async () => {
    const { clerk, nodes, clock } = await openedHarness(2);
    for (const node of nodes) {
      node.onRequest = (request) =>
        request.fail(RpcStatus.UNAVAILABLE, "connection refused", false);
    }
    const failure = getFailure(clerk.put("x", "1", { timeoutMs: 300 }));
    await clock.advance(300);
    expect(await failure).toMatchObject({ code: "UNREACHABLE", mayHaveHappened: false });
    expect(nodes[0]!.requests.every(({ method }) => method === "Write")).toBe(true);
  });

  it("is false when every node rejected the write", async () => {
    const { clerk, nodes, clock } = await openedHarness(2);
    for (const node of nodes) node.onRequest = (request) => request.reply("ErrWrongLeader");
    const failure = getFailure(clerk.put("x", "1", { timeoutMs: 300 }));
    await clock.advance(300);
    expect(await failure).toMatchObject({ code: "TIMEOUT", mayHaveHappened: false });
    expect((await failure).message).toContain("node:1, node:2 reports no leader");
  });

  it("is true when an attempt is in flight at the deadline", async () => {
    const { clerk, nodes, clock } = await openedHarness(2);
    const failure = getFailure(clerk.put("x", "1", { timeoutMs: 300 }));
    await clock.advance(300);
    expect(await failure).toMatchObject({ code: "TIMEOUT", mayHaveHappened: true });
    expect((await failure).message).toContain("may have been applied");
    expect(nodes[0]!.requests[0]!.cancelled).toBe(true);
  });

  it("is false when the attempt that is pending at the deadline was not sent", async () => {
    const { clerk, nodes, clock } = await openedHarness(2);
    const failure = getFailure(clerk.put("x", "1", { timeoutMs: 300 }));
    nodes[0]!.only.sent = false;
    await clock.advance(300);
    expect(await failure).toMatchObject({ mayHaveHappened: false });
  });

  it.each([
    ["the connection broke", RpcStatus.UNAVAILABLE],
    ["the node had an internal error", RpcStatus.INTERNAL],
    ["the attempt timed out", RpcStatus.DEADLINE_EXCEEDED],
  ])("stays true when %s, even if all nodes later reject the write", async (_case, code) => {
    const { clerk, nodes, clock } = await openedHarness(2);
    const failure = getFailure(clerk.put("x", "1", { timeoutMs: 300 }));
    nodes[0]!.only.fail(code, "gone", true);
    await settled();
    for (const node of nodes) node.onRequest = (request) => request.reply("ErrWrongLeader");
    nodes[1]!.only.reply("ErrWrongLeader");
    await clock.advance(300);
    expect(await failure).toMatchObject({ code: "TIMEOUT", mayHaveHappened: true });
  });

  it("is true for an unknown outcome", async () => {
    const { clerk, nodes, clock } = await openedHarness(1);
    nodes[0]!.onRequest = (request) => request.reply("ErrNew");
    const failure = getFailure(clerk.put("x", "1", { timeoutMs: 300 }));
    await clock.advance(300);
    expect(await failure).toMatchObject({ code: "TIMEOUT", mayHaveHappened: true });
    expect((await failure).message).toContain("returned unknown outcome 99");
  });

  it("is irrelevant when a retry with the same id succeeds", async () => {
    const { clerk, nodes } = await openedHarness(2);
    const put = clerk.put("x", "1");
    const first = nodes[0]!.only;
    first.fail(RpcStatus.UNAVAILABLE, "connection reset", true);
    await settled();
    const second = nodes[1]!.only;
    expect(second.put).toMatchObject({
      RequestId: first.put!.RequestId,
      ClientId: first.put!.ClientId,
    });
    second.reply("OK");
    await expect(put).resolves.toEqual({ revision: 1 });
  });

  it("is false when the value would be too large, even if an earlier attempt had no reply", async () => {
    const { clerk, nodes } = await openedHarness(2);
    const failure = getFailure(clerk.append("x", "1"));
    nodes[0]!.only.fail(RpcStatus.UNAVAILABLE, "connection reset", true);
    await settled();
    nodes[1]!.only.reply("ErrValueTooLarge");
    expect(await failure).toMatchObject({
      code: "VALUE_TOO_LARGE",
      message: expect.stringContaining("limited to 16777216 bytes"),
      mayHaveHappened: false,
    });
  });

  it.each([
    [RpcStatus.INVALID_ARGUMENT, "INVALID_ARGUMENT"],
    [RpcStatus.PERMISSION_DENIED, "PERMISSION_DENIED"],
    [RpcStatus.UNAUTHENTICATED, "UNAUTHENTICATED"],
  ])("is false when a node rejects the write with status %i", async (status, code) => {
    const { clerk, nodes } = await openedHarness(2);
    const failure = getFailure(clerk.put("x", "1"));
    nodes[0]!.only.fail(status, "the key is too long");
    expect(await failure).toMatchObject({ code, mayHaveHappened: false });
    expect((await failure).message).toContain("the key is too long");
  });

  it.each([
    ["notLeader", false],
    ["overloaded", false],
    ["leaderChanged", true],
    ["timeout", true],
  ] as const)(
    "follows the store's reason %s, whatever its message says",
    async (reason, mayHaveHappened) => {
      const { clerk, nodes, clock } = await openedHarness(1);
      nodes[0]!.onRequest = (request) => request.failWith(RequestError.of(reason, "maxReplyBytes"));
      const failure = getFailure(clerk.put("x", "1", { timeoutMs: 300 }));
      await clock.advance(300);
      expect(await failure).toMatchObject({ code: "TIMEOUT", mayHaveHappened });
    },
  );

  it("is false for a read", async () => {
    const { clerk, clock } = await openedHarness(1);
    const failure = getFailure(clerk.get("x", { timeoutMs: 300 }));
    await clock.advance(300);
    expect(await failure).toMatchObject({ code: "TIMEOUT", mayHaveHappened: false });
    expect((await failure).message).toContain('the get of "x" received no response');
  });
});

describe("RESOURCE_EXHAUSTED", () => {
  it("from an overloaded leader: the Clerk backs off and tries no other node", async () => {
    const { clerk, nodes, clock } = await openedHarness(2, { minBackoffMs: 10, maxBackoffMs: 20 });
    nodes[0]!.onRequest = (request) =>
      request.fail(RpcStatus.RESOURCE_EXHAUSTED, "too much to commit");
    const failure = getFailure(clerk.put("x", "1", { timeoutMs: 300 }));
    await clock.advance(300);
    expect(await failure).toMatchObject({ code: "TIMEOUT", mayHaveHappened: false });
    expect(nodes[0]!.requests.length).toBeGreaterThan(10);
    expect(nodes[1]!.requests).toHaveLength(0);
  });

  it("from an overloaded leader: the write succeeds once the load drops", async () => {
    const { clerk, nodes, clock } = await openedHarness(2);
    const put = clerk.put("x", "1");
    nodes[0]!.only.fail(RpcStatus.RESOURCE_EXHAUSTED, "too much to commit");
    await clock.advance(10);
    nodes[0]!.only.reply("OK");
    await expect(put).resolves.toEqual({ revision: 1 });
  });

  it("for a frame above the node's limit: the write fails immediately", async () => {
    const { clerk, nodes } = await openedHarness(2);
    const failure = getFailure(clerk.put("x", "1"));
    nodes[0]!.only.failWith(tooLarge("request", 11, 10));
    expect(await failure).toMatchObject({ code: "TOO_LARGE", mayHaveHappened: false });
  });

  it("for an oversized reply: the write was applied", async () => {
    const { clerk, nodes } = await openedHarness(2);
    const failure = getFailure(clerk.transaction().append("log", "1").read("large").commit());
    nodes[0]!.only.failWith(tooLarge("reply", 11, 10));
    expect(await failure).toMatchObject({ code: "TOO_LARGE", mayHaveHappened: true });
  });

  it("from a cluster at its storage limit: the write fails immediately", async () => {
    const { clerk, nodes } = await openedHarness(2);
    const failure = getFailure(clerk.put("x", "1"));
    nodes[0]!.only.failWith(RequestError.of("storageFull", "delete keys"));
    expect(await failure).toMatchObject({ code: "STORE_FULL", mayHaveHappened: false });
  });

  it("is avoided: key and value over maxRequestBytes are not sent", async () => {
    const { clerk, nodes } = knownHarness(1, { rpc: { maxRequestBytes: 1256 } });
    const failure = getFailure(clerk.put("x", new Uint8Array(1000)));
    expect(await failure).toMatchObject({ code: "TOO_LARGE", mayHaveHappened: false });
    expect((await failure).message).toContain("rpc.maxRequestBytes");
    expect(nodes[0]!.requests).toHaveLength(0);
    void clerk.put("x", new Uint8Array(999)).catch(() => {});
    expect(nodes[0]!.open).toHaveLength(1);
  });
});

// TIMEOUT means that the Clerk has kept retrying.
const codes: Record<RequestErrorReason, string> = {
  notLeader: "TIMEOUT",
  invalid: "INVALID_ARGUMENT",
  tooLarge: "TOO_LARGE",
  unauthenticated: "UNAUTHENTICATED",
  noCertificate: "UNAUTHENTICATED",
  denied: "PERMISSION_DENIED",
  storageFull: "STORE_FULL",
  corrupt: "CORRUPT",
  unsupported: "NOT_SUPPORTED",
  overloaded: "TIMEOUT",
  diskFull: "STORE_FULL",
  timeout: "TIMEOUT",
  leaderChanged: "TIMEOUT",
  unavailable: "TIMEOUT",
  canceled: "TIMEOUT",
  internal: "TIMEOUT",
};

it.each(Object.entries(codes))(
  "the reason %s becomes %s, whatever the text",
  async (reason, code) => {
    const { clerk, nodes, clock } = await openedHarness(1);
    const error = RequestError.of(reason as RequestErrorReason, "maxReplyBytes");
    expect(RequestError.from(error).reason).toBe(reason === "notLeader" ? "unavailable" : reason);
    nodes[0]!.onRequest = (request) => request.failWith(error);
    const failure = getFailure(clerk.put("x", "1", { timeoutMs: 300 }));
    await clock.advance(300);
    expect(await failure).toMatchObject({ code, mayHaveHappened: error.mayHaveHappened });
  },
);
