import { describe, expect, it, vi } from "vitest";
import { Clerk } from "../../../clerk/clerk.js";
import { bytes as binary } from "../../../clerk/values/codecs.js";
import { writes } from "../../../proto/operations.js";
import { RpcStatus } from "../../../rpc/status.js";
import { replyAsLeader } from "../../support/fakeNode.js";
import { settled } from "../../support/virtualClock.js";
import { getFailure, harness, knownHarness, openedHarness } from "../harness.js";

describe("values", () => {
  it("that are empty differ from missing keys", async () => {
    const { clerk, nodes } = knownHarness(1);
    const missing = clerk.get("x");
    nodes[0]!.only.reply("ErrNoKey");
    expect(await missing).toBeUndefined();
    const empty = clerk.withCodec(binary).get("x");
    nodes[0]!.only.reply("OK", 0, "");
    expect(await empty).toEqual(Buffer.alloc(0));
    const emptyString = clerk.get("x");
    nodes[0]!.only.reply("OK");
    expect(await emptyString).toBe("");
  });

  it("may contain arbitrary bytes", async () => {
    const { clerk, nodes } = await openedHarness(1);
    const bytes = Uint8Array.from({ length: 256 }, (_, index) => index);
    const put = clerk.put(bytes, bytes);
    expect(nodes[0]!.only.put).toMatchObject({ Key: bytes, Value: bytes, Op: writes.Put });
    nodes[0]!.only.reply("OK");
    await put;
    const get = clerk.withCodec(binary).get(bytes);
    expect(nodes[0]!.only.read!.Key).toEqual(bytes);
    nodes[0]!.only.reply("OK", 0, bytes);
    await settled();
    expect(new Uint8Array((await get)!)).toEqual(bytes);
  });

  it("that are strings are encoded as UTF-8", async () => {
    const { clerk, nodes } = await openedHarness(1);
    void clerk.append("ключ", "значение").catch(() => {});
    expect(nodes[0]!.only.put).toMatchObject({
      Key: new TextEncoder().encode("ключ"),
      Value: new TextEncoder().encode("значение"),
      Op: writes.Append,
    });
  });

  it("are copied out of the reusable receive buffer", async () => {
    const { clerk, nodes } = knownHarness(1);
    const received = Buffer.from("before");
    const get = clerk.withCodec(binary).get("x");
    const request = nodes[0]!.only;
    request.reply("OK", 0, received);
    await settled();
    received.fill("!");
    expect(await get).toEqual(Buffer.from("before"));
  });

  it("are read without a session", () => {
    const { clerk, nodes } = knownHarness(1);
    void clerk.get("x").catch(() => {});
    expect(nodes[0]!.only.read).toMatchObject({ ClientId: new Uint8Array(0), RequestId: 0 });
  });

  it.each([undefined, 7, null])("fail with INVALID_ARGUMENT for the key %s", async (key) => {
    const { clerk } = knownHarness(1);
    // @ts-expect-error JavaScript code can pass anything.
    const failure = await getFailure(clerk.get(key));
    expect(failure.code).toBe("INVALID_ARGUMENT");
  });
});

describe("a deadline", () => {
  it("is options.timeoutMs, or the Clerk's default", async () => {
    const { clerk, clock } = await openedHarness(1, { timeoutMs: 1_000 });
    const own = getFailure(clerk.put("a", "1"));
    const short = getFailure(clerk.put("a", "1", { timeoutMs: 10 }));
    let ended = 0;
    void own.then(() => ended++);
    void short.then(() => ended++);
    await clock.advance(9);
    expect(ended).toBe(0);
    await clock.advance(1);
    expect(ended).toBe(1);
    await clock.advance(989);
    expect(ended).toBe(1);
    await clock.advance(1);
    expect(ended).toBe(2);
  });

  it("includes queueing time, and a call that expires in the queue is never sent", async () => {
    const { clerk, nodes, clock } = await openedHarness(1, { maxCallsInFlight: 1 });
    const first = getFailure(clerk.put("a", "1", { timeoutMs: 200 }));
    const second = getFailure(clerk.put("b", "1", { timeoutMs: 100 }));
    await clock.advance(200);
    expect(await second).toMatchObject({ code: "TIMEOUT", mayHaveHappened: false });
    expect(await first).toMatchObject({ code: "TIMEOUT", mayHaveHappened: true });
    expect(nodes[0]!.requests).toHaveLength(1);
  });

  it("that expires for thousands of calls together sends none of the queued ones", async () => {
    const { clerk, nodes, clock } = await openedHarness(1, { maxCallsInFlight: 2 });
    const puts = Array.from({ length: 5_000 }, () => getFailure(clerk.put("a", "1")));
    await clock.advance(30_000);
    const errors = await Promise.all(puts);
    expect(errors.filter((error) => error.mayHaveHappened)).toHaveLength(1);
    expect(nodes[0]!.requests.filter((request) => request.put?.Key[0] === 97)).toHaveLength(
      // The first call, retried after every attempt timeout.
      nodes[0]!.requests.length,
    );
    expect(new Set(nodes[0]!.requests.map((request) => request.put!.RequestId)).size).toBe(1);
  });

  it("limits each attempt", async () => {
    const { clerk, nodes, clock } = await openedHarness(2, {
      attemptTimeoutMs: 500,
      silenceMs: Infinity,
    });
    const failure = getFailure(clerk.put("a", "1", { timeoutMs: 700 }));
    await clock.advance(500);
    expect(nodes[0]!.requests[0]!.responded).toBe(true);
    expect(nodes[1]!.open).toHaveLength(1);
    await clock.advance(200);
    expect((await failure).code).toBe("TIMEOUT");
  });

  it("of 0 or less expires immediately, and Infinity disables it", async () => {
    const { clerk, nodes, clock } = await openedHarness(1);
    for (const timeoutMs of [0, -1]) {
      const expired = { code: "TIMEOUT", mayHaveHappened: false };
      expect(await getFailure(clerk.put("a", "1", { timeoutMs }))).toMatchObject(expired);
    }
    expect(nodes[0]!.requests).toEqual([]);
    nodes[0]!.onRequest = (request) => request.reply("ErrWrongLeader");
    const put = clerk.put("a", "1", { timeoutMs: Infinity });
    await clock.advance(1_000_000);
    nodes[0]!.onRequest = replyAsLeader;
    await clock.advance(1_000);
    await put;
  });

  it("of NaN is rejected", async () => {
    const { clerk } = knownHarness(1);
    const failure = await getFailure(clerk.get("a", { timeoutMs: Number.NaN }));
    expect(failure.code).toBe("INVALID_ARGUMENT");
  });

  it("uses one timer for all calls, and none after close", async () => {
    const { clerk, nodes, clock } = await openedHarness(1);
    const before = clock.timerCount;
    const puts = Array.from({ length: 100 }, () => clerk.put("a", "1"));
    // The fake node holds one timer per request.
    expect(clock.timerCount).toBe(before + 1);
    nodes[0]!.only.reply("OK");
    await settled();
    expect(clock.timerCount).toBe(before + 1);
    nodes[0]!.only.reply("OK");
    await Promise.all(puts);
    await clerk.close();
    expect(clock.timerCount).toBe(0);
  });
});

it("passing an AbortController instead of its signal fails without leaking state", async () => {
  const { clerk, clock } = knownHarness(1);
  const get = clerk.get("a", { signal: new AbortController() as never });
  await expect(get).rejects.toMatchObject({ code: "INVALID_ARGUMENT" });
  expect(clock.timerCount).toBe(0);
});

describe("an option that is undefined", () => {
  it("uses its default", async () => {
    const { clerk, nodes, clock } = await openedHarness(1, {
      timeoutMs: undefined,
      maxCallsInFlight: undefined,
      rpc: { maxRequestBytes: undefined },
    });
    const large = new Uint8Array(5 * 1024 * 1024);
    expect((await getFailure(clerk.put("a", large))).code).toBe("TOO_LARGE");
    const late = getFailure(clerk.put("a", "1", { timeoutMs: undefined, signal: undefined }));
    await clock.advance(29_999);
    expect(nodes[0]!.open).toHaveLength(1);
    await clock.advance(1);
    expect((await late).code).toBe("TIMEOUT");
  });

  it("does not skip validation of the other options", () => {
    const bad = [{ timeoutMs: 0 }, { silenceMs: Number.NaN }, { rpc: { maxRequestBytes: -1 } }];
    for (const settings of bad) {
      expect(() => knownHarness(1, settings)).toThrow(/invalid argument: (\w+)/);
    }
  });
});

describe("an AbortSignal", () => {
  it("may be shared by any number of calls", async () => {
    const { clerk } = await openedHarness(1);
    const warnings: Error[] = [];
    const keep = (warning: Error): number => warnings.push(warning);
    process.on("warning", keep);
    const aborter = new AbortController();
    const { signal } = aborter;
    const puts = Array.from({ length: 100 }, () => getFailure(clerk.put("a", "1", { signal })));
    await new Promise((resolve) => setImmediate(resolve));
    process.off("warning", keep);
    expect(warnings).toEqual([]);
    aborter.abort();
    const codes = (await Promise.all(puts)).map(({ code }) => code);
    expect(new Set(codes)).toEqual(new Set(["CANCELLED"]));
  });

  it("cancels a call, with its reason as the error's cause", async () => {
    const { clerk, nodes } = await openedHarness(1);
    const aborter = new AbortController();
    const failure = getFailure(clerk.put("a", "1", { signal: aborter.signal }));
    const reason = new Error("canceled by the test");
    aborter.abort(reason);
    expect(await failure).toMatchObject({
      code: "CANCELLED",
      mayHaveHappened: true,
      cause: reason,
    });
    expect(nodes[0]!.only.cancelled).toBe(true);
  });

  it("that is aborted before the call is sent guarantees that the write was not applied", async () => {
    const { clerk, nodes } = await openedHarness(1, { maxCallsInFlight: 1 });
    void clerk.put("a", "1").catch(() => {});
    const early = await getFailure(clerk.put("b", "1", { signal: AbortSignal.abort() }));
    expect(early).toMatchObject({ code: "CANCELLED", mayHaveHappened: false });
    const aborter = new AbortController();
    const queued = getFailure(clerk.put("c", "1", { signal: aborter.signal }));
    aborter.abort();
    expect(await queued).toMatchObject({ code: "CANCELLED", mayHaveHappened: false });
    expect(nodes[0]!.requests).toHaveLength(1);
  });

  it("cancels a call that is waiting for a retry or for protocol detection", async () => {
    const { clerk, nodes, clock } = harness(1);
    const aborter = new AbortController();
    const { signal } = aborter;
    const probing = getFailure(clerk.put("a", "1", { signal }));
    const reading = getFailure(clerk.get("a", { signal }));
    nodes[0]!.open.at(-1)!.fail(RpcStatus.UNAVAILABLE);
    await settled();
    aborter.abort();
    expect((await probing).code).toBe("CANCELLED");
    expect((await reading).code).toBe("CANCELLED");
    await clock.advance(10_000);
  });

  it("has its listener removed when the call completes", async () => {
    const { clerk, nodes } = await openedHarness(1);
    const { signal } = new AbortController();
    const remove = vi.spyOn(signal, "removeEventListener");
    const put = clerk.put("a", "1", { signal });
    nodes[0]!.only.reply("OK");
    await put;
    expect(remove).toHaveBeenCalledOnce();
  });
});

describe("close", () => {
  /** No retry or probe starts while `close` waits for the writes. */
  const patient = { attemptTimeoutMs: 10_000, silenceMs: Infinity };

  it("rejects in-flight, queued and later calls", async () => {
    const { clerk, nodes, clock } = await openedHarness(1, { ...patient, maxCallsInFlight: 1 });
    const flying = getFailure(clerk.put("a", "1"));
    const waiting = getFailure(clerk.put("b", "1"));
    await Promise.all([clerk.close(), clock.advance(5_000)]);
    await clerk.close();
    expect(await flying).toMatchObject({ code: "CLOSED", mayHaveHappened: true });
    expect(await waiting).toMatchObject({ code: "CLOSED", mayHaveHappened: false });
    expect(await getFailure(clerk.get("a"))).toMatchObject({ code: "CLOSED" });
    expect(nodes[0]!.closed).toBe(true);
    expect(nodes[0]!.requests).toHaveLength(1);
    expect((await clerk.status())[0]!.problem).toContain("closed");
    await clock.advance(100_000);
  });

  it("cancels an in-flight OpenSession", async () => {
    const { clerk, nodes, clock } = knownHarness(1, patient);
    const put = getFailure(clerk.put("a", "1"));
    await Promise.all([clerk.close(), clock.advance(5_000)]);
    expect(await put).toMatchObject({ code: "CLOSED", mayHaveHappened: false });
    nodes[0]!.only.reply("OK");
    await clock.advance(100_000);
    expect(nodes[0]!.requests).toHaveLength(1);
  });

  it("is called by Symbol.asyncDispose", async () => {
    const { clerk, nodes } = knownHarness(1);
    await clerk[Symbol.asyncDispose]();
    expect(nodes[0]!.closed).toBe(true);
  });
});

describe("concurrency limits", () => {
  it("sends maxCallsInFlight reads concurrently and queues the rest in order", async () => {
    const { clerk, nodes } = await openedHarness(1, { maxCallsInFlight: 2 });
    const calls = ["a", "b", "c", "d"].map((key) =>
      key === "c" ? clerk.get(key) : clerk.getEntry(key),
    );
    expect(nodes[0]!.open.map((request) => request.key)).toEqual(["a", "b"]);
    nodes[0]!.open[1]!.reply("OK");
    await settled();
    expect(nodes[0]!.open.map((request) => request.key)).toEqual(["a", "c"]);
    for (let left = 3; left > 0; left--) {
      replyAsLeader(nodes[0]!.open[0]!);
      await settled();
    }
    await Promise.all(calls);
    expect(nodes[0]!.requests.map((request) => request.key)).toEqual(["a", "b", "c", "d"]);
  });

  it.each(["delete", "has"] as const)(
    "leave a burst of %s calls to their deadlines",
    async (method) => {
      const { clerk, clock } = await openedHarness(1, { maxCallsInFlight: 1 });
      for (let i = 0; i < 70_000; i++) void clerk[method](`${i}`);
      const last = getFailure(clerk[method]("last", { timeoutMs: 10 }));
      await clock.advance(50);
      expect(await last).toMatchObject({ code: "TIMEOUT", mayHaveHappened: false });
    },
  );

  it("lets reads overtake writes that wait for a session", async () => {
    const { clerk, nodes } = knownHarness(1, { maxCallsInFlight: 2 });
    const puts = [clerk.put("a", "1"), clerk.put("b", "1")];
    const get = clerk.get("c");
    nodes[0]!.open[1]!.reply("ErrNoKey");
    expect(await get).toBeUndefined();
    nodes[0]!.only.reply("OK");
    await settled();
    for (const request of nodes[0]!.open) request.reply("OK");
    await Promise.all(puts);
  });

  it("must be positive", () => {
    expect(() => knownHarness(1, { maxCallsInFlight: 0 })).toThrow(/maxCallsInFlight/);
    expect(() => knownHarness(1, { timeoutMs: Number.NaN })).toThrow(/timeoutMs/);
    expect(() => knownHarness(1, { timeoutMs: "500" as never })).toThrow(/not "500"/);
  });
});

describe("the node addresses", () => {
  it("must not be empty, and each must have a port", () => {
    expect(() => new Clerk([])).toThrow(/empty/);
    expect(() => new Clerk([{ host: "h", port: 0 }])).toThrow(/"h", port 0/);
    expect(() => new Clerk([{ host: "h", port: 65_536 }])).toThrow(/"h", port 65536/);
    expect(() => new Clerk([{ host: "h", port: "7788" as never }])).toThrow(/"h", port "7788"/);
    // For example, process.env.KV_NODES when it is unset.
    expect(() => new Clerk(undefined as never)).toThrow("no nodes specified");
  });

  it("may be a string, with spaces", async () => {
    const { nodes } = harness(2);
    const connect = ({ port }: { port: number }) => nodes[port - 1]!;
    expect(new Clerk("10.0.0.1:1, 10.0.0.2:2", { connect })).toBeInstanceOf(Clerk);
  });

  it("may come from a config file", () => {
    const seen: string[] = [];
    const { nodes } = harness(3);
    const connect = (node: { host: string; port: number }) => {
      seen.push(`${node.host}:${node.port}`);
      return nodes[0]!;
    };
    const clerk = new Clerk("nodes.conf", { connect });
    expect(clerk).toBeInstanceOf(Clerk);
    expect(seen).toEqual(["127.0.0.1:29016", "127.0.0.1:29017", "127.0.0.1:29018"]);
  });

  it("cause a ConfigError if the file is unreadable", () => {
    expect(() => new Clerk("config/none.conf")).toThrow(/none\.conf: no such file$/);
  });
});

describe("status", () => {
  it("queries every node and reports the error of each unreachable one", async () => {
    const { clerk, nodes } = knownHarness(3);
    nodes[1]!.protocolVersion = 1;
    const all = clerk.status({ timeoutMs: 100 });
    nodes[0]!.only.fail(RpcStatus.UNAVAILABLE, "connection refused", false);
    await settled();
    nodes[2]!.only.fail(RpcStatus.DEADLINE_EXCEEDED, "no answer within 100 ms");
    await settled();
    const [first, second, third] = await all;
    expect(first).toEqual({
      id: 0,
      address: "node:1",
      status: null,
      problem: "connection refused",
      reason: "ECONNREFUSED",
    });
    expect(second!.problem).toContain("protocol v1");
    expect(third!.problem).toContain("100 ms");
  });

  it("can query a single node", async () => {
    const { clerk, nodes } = knownHarness(3);
    const one = clerk.status({ node: 1 });
    nodes[1]!.only.fail(RpcStatus.UNAVAILABLE, "connection refused", false);
    expect((await one).map(({ id }) => id)).toEqual([1]);
    expect(nodes[0]!.requests).toHaveLength(0);
    expect((await getFailure(clerk.status({ node: 3 }))).code).toBe("INVALID_ARGUMENT");
  });
});
