import { describe, expect, expectTypeOf, it } from "vitest";
import { minMemberRefreshMs } from "../../../clerk/connection/router.js";
import type { WatchStream } from "../../../clerk/connection/serverNode.js";
import type { ChangeEvent, Clerk, Watch, WatchEvent, WatchOptions } from "../../../clerk/index.js";
import { watchSilenceMs } from "../../../clerk/watch/changes.js";
import type { WatchReply, WatchRequest } from "../../../proto/keyValue.js";
import type { Init } from "../../../proto/keyValueCodecs.js";
import { RpcError, RpcStatus } from "../../../rpc/status.js";
import { FakeCluster, withStore } from "../fakeCluster.js";
import { getFailure } from "../harness.js";

/** Runs `test` with a Clerk of three nodes. */
const withWatches: typeof withStore = (test, settings) => withStore(test, settings, 3);

/** Formats an event as `put a=1@2`. */
function textOf(event: WatchEvent<string>): string {
  const { type, revision } = event;
  if (type === "reset")
    return `reset@${revision} ${event.entries.map(({ key, value }) => `${key}=${value}`).join()}`;
  const value = type === "put" ? `=${event.value}` : "";
  const before = event.previous === undefined ? "" : ` was ${event.previous.value}`;
  return `${type} ${event.key}${value}@${revision}${before}`;
}

async function take(events: ReturnType<Clerk["watch"]>, count: number): Promise<string[]> {
  const taken: string[] = [];
  while (taken.length < count) taken.push(textOf((await events.next()).value!));
  return taken;
}

function undecodable(key: string): object {
  return { error: { code: "UNDECODABLE", key } };
}

describe("a watch", () => {
  it("reports changes in its ranges, with the previous value", () =>
    withWatches(async ({ clerk }) => {
      await clerk.put("a1", "old");
      const events = clerk.watchRange([{ prefix: "a" }, { from: "x", to: "x\0" }], {
        previous: true,
      });
      const first = take(events, 4);
      await clerk.put("a1", "new");
      await clerk.put("b", "not watched");
      await clerk.transaction().put("x", "1").delete("a1").commit();
      await clerk.add("x", 4);
      expect(await first).toEqual([
        "put a1=new@3 was old",
        "put x=1@5",
        "delete a1@5 was new",
        "put x=5@6 was 1",
      ]);
    }));

  it("loses and repeats nothing when it is asked for its progress, and reports no interruption", () =>
    withWatches(async ({ clerk }) => {
      let interruptions = 0;
      const events = clerk.watchRange(undefined, { onInterrupt: () => interruptions++ });
      const taken = take(events, 5);
      const expected: string[] = [];
      for (const key of "abcde") {
        events.requestProgress();
        expected.push(`put ${key}=1@${(await clerk.put(key, "1")).revision}`);
        events.requestProgress();
      }
      expect(await taken).toEqual(expected);
      expect(interruptions).toBe(0);
    }));

  it("never shows part of a revision, or resumes within one", () =>
    withWatches(async ({ clerk, streams }) => {
      const events = clerk.watchRange();
      const first = take(events, 1);
      await clerk.put("a", "1");
      await first;
      // The stream sends the next revision in two fragments, and then fails within the one after it.
      const stream = streams[0]!;
      const next = stream.next.bind(stream);
      const fragments: WatchReply[] = [];
      let count = 0;
      stream.next = async () => {
        if (++count === 4) throw new RpcError(RpcStatus.UNAVAILABLE, "connection lost");
        if (fragments.length > 0) return { value: fragments.pop()! };
        const reply = (await next()).value!;
        const { revision, events: all } = reply;
        fragments.push({ ...reply, events: all.slice(1) });
        return { value: { ...reply, revision: revision - 1, events: [all[0]!], fragment: true } };
      };
      for (const revision of [3, 4]) {
        const both = take(events, 2);
        await clerk.transaction().put("a", "x").put("b", "y").commit();
        expect(await both).toEqual([`put a=x@${revision}`, `put b=y@${revision}`]);
      }
      expect(streams.map(({ request }) => request.from)).toEqual([2, 4]);
    }));

  it("resumes on another node after a failure, without gaps or duplicates", () =>
    withWatches(async ({ clerk, streams }) => {
      const seen: string[] = [];
      const end = (async (): Promise<void> => {
        for await (const event of clerk.watchRange()) {
          if (event.type === "delete") return;
          seen.push(textOf(event));
        }
      })();
      for (let value = 0; value < 30; value++) {
        await clerk.put("a", String(value));
        if (value % 10 === 5) streams.at(-1)!.fail(RpcStatus.UNAVAILABLE);
      }
      await clerk.delete("a");
      await end;
      expect(seen).toEqual(Array.from({ length: 30 }, (_, value) => `put a=${value}@${value + 2}`));
      expect(streams).toHaveLength(4);
    }));

  it("fails over from an unresponsive node", () =>
    withWatches(async ({ clerk, clock, streams }) => {
      const events = clerk.watch("a");
      const first = take(events, 1);
      await clerk.put("a", "1");
      await first;
      const next = take(events, 1);
      streams.at(-1)!.deliver = () => {};
      await clerk.put("a", "2");
      await clock.advance(watchSilenceMs + 1);
      expect(await next).toEqual(["put a=2@3"]);
    }));

  it("waits for a lagging node without a reset, even if it knows no other node", () =>
    withStore(async ({ clerk, cluster, nodes }) => {
      let attempts = 0;
      nodes[0]!.onWatch = (request) =>
        cluster.watch(++attempts < 4 ? { ...request, from: 100 } : request);
      const events = clerk.watch("a");
      await clerk.put("a", "1");
      expect(await take(events, 1)).toEqual(["put a=1@2"]);
      expect(attempts).toBe(4);
    }));

  it("can start from a past revision, or with the existing keys", () =>
    withWatches(async ({ clerk }) => {
      for (const value of ["1", "2", "3"]) await clerk.put("a", value);
      const past = clerk.watch("a", { fromRevision: 3 });
      expect(await take(past, 2)).toEqual(["put a=2@3", "put a=3@4"]);
      const all = clerk.watchRange({ prefix: "" }, { initial: true });
      expect(await take(all, 1)).toEqual(["reset@4 a=3"]);
      const next = take(all, 1);
      await clerk.delete("a");
      expect(await next).toEqual(["delete a@5"]);
      const later = clerk.watch("a", { fromRevision: 7 });
      expect((await getFailure(later.next())).code).toBe("FUTURE_REVISION");
      await Promise.all([past, all].map((events) => events.return()));
    }));

  it("reports each existing key once, even if its ranges overlap", () =>
    withWatches(async ({ clerk }) => {
      for (const key of ["a1", "a2", "b"]) await clerk.put(key, "1");
      const all = clerk.watchRange(
        [{ prefix: "a" }, { prefix: "b" }, { prefix: "a2" }, { from: "a2" }],
        { initial: true },
      );
      expect(await take(all, 1)).toEqual(["reset@4 a1=1,a2=1,b=1"]);
      await all.return();
    }));

  it.each([{}, { initial: true, resets: false }])(
    "fails if its revision has been compacted, with the options %j",
    (options) =>
      withWatches(async ({ clerk, model, streams }) => {
        const events = clerk.watchRange(undefined, options);
        const first = take(events, "initial" in options ? 2 : 1);
        await clerk.put("a", "1");
        expect((await first).at(-1)).toBe("put a=1@2");
        for (let value = 0; value < 20; value++) await clerk.put("b", String(value));
        model.store.compact(20);
        streams.at(-1)!.fail(RpcStatus.UNAVAILABLE);
        const { code, message } = await getFailure(events.next());
        expect(code).toBe("COMPACTED");
        expect(message).toMatch(/from revision 3 on.*`initial: true` or `resets: true`/);
        expect(await events.next()).toEqual({ done: true, value: undefined });
      }),
  );

  it("fails if an older backup is restored", () =>
    withWatches(async ({ clerk, cluster }) => {
      for (const value of ["1", "2", "3"]) await clerk.put("a", value);
      const events = clerk.watch("a");
      await events.ready();
      cluster.restore();
      expect((await getFailure(events.next())).code).toBe("COMPACTED");
    }));

  it("has reset events in its type only if it may receive them", () =>
    withWatches(async ({ clerk }) => {
      const unknown: WatchOptions = {};
      type Changes = Watch<string, ChangeEvent<string>>;
      expectTypeOf(clerk.watch("a")).toEqualTypeOf<Changes>();
      expectTypeOf(clerk.watchRange(undefined, { previous: true })).toEqualTypeOf<Changes>();
      expectTypeOf(clerk.watch("a", { initial: true })).toEqualTypeOf<Watch<string>>();
      expectTypeOf(clerk.watchRange(undefined, { resets: true })).toEqualTypeOf<Watch<string>>();
      expectTypeOf(clerk.watch("a", unknown)).toEqualTypeOf<Watch<string>>();
      expectTypeOf<Changes>().toExtend<Watch<string>>();
    }));

  it("resynchronizes from the current keys if its revision has been compacted", () =>
    withWatches(async ({ clerk, model, streams }) => {
      const events = clerk.watchRange(undefined, { resets: true });
      const first = take(events, 1);
      await clerk.put("a", "1");
      expect(await first).toEqual(["put a=1@2"]);
      for (let value = 0; value < 20; value++) await clerk.put(`b${value % 3}`, String(value));
      model.store.compact(20);
      streams.at(-1)!.fail(RpcStatus.UNAVAILABLE);
      expect(await take(events, 1)).toEqual(["reset@22 a=1,b0=18,b1=19,b2=17"]);
      const next = take(events, 1);
      await clerk.put("c", "1");
      expect(await next).toEqual(["put c=1@23"]);
    }));

  it("resynchronizes if an older backup is restored before its node responds", () =>
    withWatches(async ({ clerk, cluster }) => {
      for (const value of ["1", "2", "3"]) await clerk.put("a", value);
      const events = clerk.watch("a", { initial: true });
      expect(await take(events, 1)).toEqual(["reset@4 a=3"]);
      cluster.restore();
      await clerk.put("a", "restored");
      expect(await take(events, 1)).toEqual(["reset@2 a=restored"]);
      const next = take(events, 1);
      await clerk.put("a", "later");
      expect(await next).toEqual(["put a=later@3"]);
    }));

  it("resynchronizes if a restored store passes its revision before its node responds", () =>
    withWatches(async ({ clerk, cluster }) => {
      await clerk.put("a", "1");
      const withState = clerk.watchRange({ prefix: "" }, { initial: true });
      expect(await take(withState, 1)).toEqual(["reset@2 a=1"]);
      cluster.restore();
      for (const key of ["b", "c", "d"]) await clerk.put(key, "restored");
      const all = "b=restored,c=restored,d=restored";
      expect(await take(withState, 1)).toEqual([`reset@4 ${all}`]);
    }));

  it("resynchronizes if a restored store passes its start revision before its node responds", () =>
    withWatches(async ({ clerk, nodes, cluster }) => {
      await clerk.put("a", "1");
      const restoreFirst = (request: Init<WatchRequest>): WatchStream => {
        const { store } = cluster.restore();
        for (const key of ["b", "c", "d"]) {
          store.put(Buffer.from(key), Buffer.from("restored"));
          store.commit();
        }
        return cluster.watch(request);
      };
      for (const node of nodes) node.onWatch = restoreFirst;
      const events = clerk.watchRange(undefined, { resets: true });
      expect(await take(events, 1)).toEqual(["reset@4 b=restored,c=restored,d=restored"]);
    }));

  it("closes when the loop exits, the signal is aborted, or the Clerk is closed", () =>
    withWatches(async ({ clerk, clock, streams }) => {
      for await (const event of clerk.watch("a", { initial: true })) {
        expect(event.type).toBe("reset");
        break;
      }
      const controller = new AbortController();
      const cancelled = getFailure(clerk.watch("a", { signal: controller.signal }).next());
      await clock.advance(10);
      const stream = streams.at(-1)!;
      controller.abort();
      expect((await cancelled).code).toBe("CANCELLED");
      await expect(stream.next()).rejects.toThrow("the watch has ended");
      const closed = getFailure(clerk.watch("a").next());
      await clock.advance(10);
      await clerk.close();
      expect((await closed).code).toBe("CLOSED");
    }));

  it("starts and continues despite malformed values", () =>
    withWatches(async ({ clerk }) => {
      await clerk.put("a", "{");
      await clerk.put("b", "1");
      const events = clerk.json("").watchRange({ prefix: "" }, { initial: true, previous: true });
      expect((await events.next()).value).toMatchObject({
        entries: [undecodable("a"), { value: 1 }],
      });
      await clerk.put("b", "}");
      await clerk.put("a", "2");
      const malformed = (await events.next()).value as { value: unknown };
      expect(malformed).toMatchObject({ type: "put", ...undecodable("b"), previous: { value: 1 } });
      expect(() => malformed.value).toThrow('key "b"');
      expect((await events.next()).value).toMatchObject({ value: 2, previous: undecodable("a") });
    }));

  it("discovers the member that has replaced its only node", async () => {
    const cluster = new FakeCluster();
    const { model, streams } = cluster;
    // Node 0 serves a single stream, and is then removed.
    cluster.node(1).onWatch = (request) => {
      const stream = cluster.watch(request);
      if (streams.length > 1) stream.fail(RpcStatus.UNAVAILABLE);
      return stream;
    };
    const clerk = cluster.clerk([1]);
    const next = take(clerk.watch("a"), 1);
    await cluster.clock.advance(minMemberRefreshMs + 100);
    cluster.change({ 0: 1, 1: 2 }, 1);
    streams[0]!.fail(RpcStatus.UNAVAILABLE);
    await cluster.clock.advance(100);
    cluster.change({ 1: 2 }, 1);
    model.store.put(Buffer.from("a"), Buffer.from("1"));
    model.store.commit();
    model.onChange();
    expect(await cluster.wait(next)).toEqual(["put a=1@2"]);
    await clerk.close();
  });

  it("that is waiting for its first reply does not block other calls", () =>
    withWatches(
      async ({ clerk, clock, nodes }) => {
        for (const node of nodes)
          node.onWatch = () => ({ next: () => new Promise(() => {}), cancel() {} });
        const closed = getFailure(clerk.watch("a").next());
        await clock.advance(10);
        await clerk.put("a", "1", { timeoutMs: 100 });
        await clerk.close();
        expect((await closed).code).toBe("CLOSED");
      },
      { maxCallsInFlight: 1 },
    ));

  it("without a range is rejected", () =>
    withWatches(async ({ clerk, nodes }) => {
      expect(() => clerk.watchRange([])).toThrow("a watch requires a key or range");
      expect(nodes.flatMap(({ requests }) => requests)).toEqual([]);
    }));

  it("with too many ranges is rejected with the limit", () =>
    withWatches(async ({ clerk }) => {
      const ranges = Array.from({ length: 1_025 }, (_, n) => ({ prefix: `${n}/` }));
      expect(() => clerk.watchRange(ranges)).toThrow("limited to 1024 ranges (got 1025)");
      const watch = clerk.watchRange(ranges.slice(1));
      await watch.ready();
      await clerk.put("1024/key", "v");
      for await (const event of watch) return expect(event.key).toBe("1024/key");
    }));

  it("fails when no node can serve it", () =>
    withWatches(async ({ clerk, cluster, nodes }) => {
      for (const node of nodes) {
        node.onWatch = (request) => {
          const stream = cluster.watch(request);
          stream.fail(RpcStatus.FAILED_PRECONDITION);
          return stream;
        };
      }
      expect((await getFailure(clerk.watch("a").next())).code).toBe("NOT_SUPPORTED");
    }));
});
