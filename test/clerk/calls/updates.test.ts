import { getEventListeners } from "node:events";
import { describe, expect, it } from "vitest";
import type { ClerkError } from "../../../clerk/index.js";
import { bytes } from "../../../clerk/values/codecs.js";
import { RpcStatus } from "../../../rpc/status.js";
import { FakeCluster, withStore, type StoreHarness } from "../fakeCluster.js";
import { getFailure } from "../harness.js";

function writesOf({ nodes }: StoreHarness): number {
  return nodes[0]!.requests.filter(({ write }) => write !== null).length;
}

it("an update computes the new value from the current one and returns it", () =>
  withStore(async ({ clerk, nodes, model }) => {
    const numbers = clerk.json<number>("n/");
    expect(await numbers.update("a", (value = 5) => value + 1)).toBe(6);
    expect(await numbers.update("a", (value = 5) => value + 1, { timeoutMs: 1_000 })).toBe(7);
    expect(model.data).toEqual({ "n/a": "7" });
    const put = nodes[0]!.requests.findLast(({ write }) => write !== null)!.write!.operations[0];
    expect(put).toMatchObject({ keepLease: true });
  }));

it("an update is retried when another client has modified the key", () =>
  withStore(async ({ clerk, model }) => {
    await clerk.put("a", "1");
    const seen: (string | undefined)[] = [];
    await clerk.update("a", (value) => {
      seen.push(value?.toString());
      if (seen.length === 1) model.store.put(Buffer.from("a"), Buffer.from("2"));
      if (seen.length === 2) model.store.delete(Buffer.from("a"));
      model.store.commit();
      return `${value?.toString() ?? "nothing"}+`;
    });
    expect(seen).toEqual(["1", "2", undefined]);
    expect(model.data).toEqual({ a: "nothing+" });
  }));

it("concurrent updates of one key are all applied, in shared transactions", () =>
  withStore(async (fixture) => {
    const { clerk, model } = fixture;
    const numbers = clerk.json<number>("");
    const add5Times = async (): Promise<void> => {
      for (let n = 0; n < 5; n++) await numbers.update("a", (value = 0) => value + 1);
    };
    await Promise.all(Array.from({ length: 20 }, add5Times));
    expect(model.data).toEqual({ a: "100" });
    expect(writesOf(fixture)).toBeLessThan(15);
  }));

it("an update that returns undefined or throws has no effect on the key or other updates", () =>
  withStore(async ({ clerk, model }) => {
    const buffer = Buffer.from("x");
    const problem = new Error("no");
    const [first, second, third] = await Promise.allSettled([
      clerk.update("a", () => buffer),
      clerk.update("a", () => {
        throw problem;
      }),
      clerk.update("a", () => undefined),
    ]);
    expect(first).toMatchObject({ value: "x" });
    expect(second).toMatchObject({ reason: problem });
    expect(third).toMatchObject({ value: undefined });
    expect(model.data).toEqual({ a: "x" });
  }));

it("an update with an oversized value does not fail the other updates", () =>
  withStore(async ({ clerk, model }) => {
    await clerk.put("a", "");
    const add = (tail: string) => clerk.update("a", (value) => `${value!}${tail}`);
    const tails = ["1", "2", "3".repeat(5_000_000), "4", "5"];
    const done = await Promise.allSettled(tails.map(add));
    expect(done.map(({ status }) => status)).toEqual(
      tails.map(({ length }) => (length === 1 ? "fulfilled" : "rejected")),
    );
    expect(done[2]).toMatchObject({ reason: { code: "TOO_LARGE", mayHaveHappened: false } });
    expect(model.data).toEqual({ a: "1245" });
  }));

it("an update with an async callback is rejected and leaves the value unchanged", () =>
  withStore(async ({ clerk, model }) => {
    await clerk.put("a", "1");
    const update = clerk.json("").update("a", async (value) => Promise.resolve(value));
    expect(await getFailure(update)).toMatchObject({ code: "INVALID_ARGUMENT" });
    expect(model.data).toEqual({ a: "1" });
  }));

it("an update is not affected when the application reuses a buffer", () =>
  withStore(async ({ clerk, model }) => {
    const buffer = Buffer.from("1");
    const first = clerk.update("a", () => buffer).then(() => buffer.fill("9"));
    const later = first.then(() => clerk.update("a", (value) => `${value?.toString()}+`));
    await later;
    expect(model.data).toEqual({ a: "1+" });
  }));

it.each([10, 100_000])("a no-op update may mutate its %i-byte input", (size) =>
  withStore(async ({ clerk, model }) => {
    await clerk.put("a", "1".repeat(size));
    const scribbles = clerk.withCodec(bytes).update("a", (value) => {
      value!.fill("9");
      return undefined;
    });
    await Promise.all([scribbles, clerk.update("a", (value) => `${value?.toString()}+`)]);
    expect(model.data.a === `${"1".repeat(size)}+`).toBe(true);
  }),
);

it("an update fails like any other call", () =>
  withStore(async ({ clerk }) => {
    const options = { signal: AbortSignal.abort() };
    expect((await getFailure(clerk.update("a", () => "1", options))).code).toBe("CANCELLED");
    await clerk.close();
    expect((await getFailure(clerk.update("a", () => "1"))).code).toBe("CLOSED");
  }));

it.each<[string, () => string | undefined]>([
  [
    "throws",
    () => {
      throw new Error("sold out");
    },
  ],
  ["changes nothing", () => undefined],
  ["returns an oversized value", () => "x".repeat(5_000_000)],
])("an update whose callback %s for a stale value is retried", (_what, whenSoldOut) =>
  withStore(async ({ clerk, model }) => {
    await clerk.update("stock", () => "0");
    model.store.put(Buffer.from("stock"), Buffer.from("100"));
    model.store.commit();
    const seen: string[] = [];
    const result = await clerk.update("stock", (value) => {
      seen.push(String(value));
      return String(value) === "0" ? whenSoldOut() : String(Number(value) - 1);
    });
    expect({ seen, result }).toEqual({ seen: ["0", "100"], result: "99" });
    expect(model.data).toEqual({ stock: "99" });
  }),
);

it("an update that throws on the speculative result of another update is retried with it", () =>
  withStore(async ({ clerk, model }) => {
    const stock = clerk.json<number>("");
    await stock.update("stock", () => 1);
    model.store.put(Buffer.from("stock"), Buffer.from("2"));
    model.store.commit();
    const take = (): Promise<unknown> =>
      stock
        .update("stock", (count = 0) => {
          if (count === 0) throw new Error("sold out");
          return count - 1;
        })
        .catch((error: Error) => error.message);
    expect(await Promise.all([take(), take(), take()])).toEqual([1, 0, "sold out"]);
  }));

it("an update does not write a key back that was deleted since the previous update", () =>
  withStore(async ({ clerk, model }) => {
    await clerk.update("a", () => "1");
    model.store.delete(Buffer.from("a"));
    model.store.commit();
    expect(await clerk.update("a", (value) => value && "2")).toBeUndefined();
    expect(model.data).toEqual({});
  }));

/** Starts one update of "k" for each tail. Its read arrives after 10 ms, and its write after 30 ms. */
async function start(...tails: string[]) {
  const cluster = new FakeCluster();
  const client = cluster.client();
  await cluster.wait(client.clerk.put("k", ""));
  client.latencyMs = 10;
  const controllers = tails.map(() => new AbortController());
  const outcomes: unknown[] = tails.map(() => "pending");
  const updates = tails.map((tail, at) =>
    client.clerk
      .update("k", (value) => `${value!}${tail}`, { signal: controllers[at]!.signal })
      .then(
        () => (outcomes[at] = "ok"),
        ({ code, mayHaveHappened }: ClerkError) => (outcomes[at] = `${code} ${mayHaveHappened}`),
      ),
  );
  const abortAfter = async (ms: number, ...positions: number[]): Promise<void> => {
    await cluster.clock.advance(ms);
    for (const at of positions) controllers[at]!.abort();
    await cluster.clock.advance(0);
  };
  const finish = async (): Promise<string | undefined> => {
    await cluster.wait(Promise.all(updates));
    await cluster.clock.advance(60_000);
    return cluster.model.data["k"];
  };
  return { cluster, client, controllers, outcomes, abortAfter, finish };
}

describe("a canceled update", () => {
  it.each([0, 1, 2])("at position %i fails at once, and is never sent", async (at) => {
    const { outcomes, abortAfter, finish } = await start("0", "1", "2");
    await abortAfter(5, at);
    expect(outcomes).toEqual(Array(3).fill("pending").with(at, "CANCELLED false"));
    expect(await finish()).toBe("012".replace(`${at}`, ""));
    expect(outcomes).toEqual(Array(3).fill("ok").with(at, "CANCELLED false"));
  });

  it("may have happened if its batch is in flight, and the others succeed", async () => {
    const { outcomes, abortAfter, finish } = await start("a", "b");
    await abortAfter(25, 0);
    expect(outcomes).toEqual(["CANCELLED true", "pending"]);
    expect(await finish()).toBe("ab");
    expect(outcomes[1]).toBe("ok");
  });

  it("is left out of the attempt after a conflict", async () => {
    const { cluster, abortAfter, finish } = await start("a", "b");
    await abortAfter(25, 1);
    cluster.model.store.put(Buffer.from("k"), Buffer.from("other "));
    cluster.model.store.commit();
    expect(await finish()).toBe("other a");
  });

  it("does not fail another update with its oversized value", async () => {
    const { cluster, client, controllers, outcomes, finish } = await start("a", "b");
    const { onRequest } = client.node;
    client.node.onRequest = (request) => {
      if (request.write?.operations[0]?.value.length !== 2) return onRequest!(request);
      controllers[1]!.abort();
      request.fail(RpcStatus.INVALID_ARGUMENT, "the value is too large");
    };
    expect(await finish()).toBe("a");
    expect([outcomes[0], cluster.model.data]).toEqual(["ok", { k: "a" }]);
  });

  it("stops the retries of its batch if it was the last one", async () => {
    const { cluster, client, outcomes, abortAfter, finish } = await start("a", "b");
    await cluster.clock.advance(15);
    client.node.onRequest = (request) =>
      request.fail(RpcStatus.UNAVAILABLE, "connection refused", false);
    await abortAfter(1_000, 0, 1);
    expect(outcomes).toEqual(["CANCELLED true", "CANCELLED false"]);
    const { length } = client.node.requests;
    expect(await finish()).toBe("");
    expect(client.node.requests).toHaveLength(length);
  });

  it("leaves no listener on its signal", () =>
    withStore(async ({ clerk }) => {
      const { signal } = new AbortController();
      await Promise.all(["a", "b"].map((value) => clerk.update("k", () => value, { signal })));
      expect(getEventListeners(signal, "abort")).toEqual([]);
    }));
});
