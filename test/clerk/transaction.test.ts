import { describe, expect, it } from "vitest";
import type { Clerk, Transaction } from "../../clerk/index.js";
import type { Namespace } from "../../clerk/index.js";
import { Outcome } from "../../proto/keyValue.js";
import { RpcStatus } from "../../rpc/status.js";
import { withStore } from "./fakeCluster.js";
import { getFailure } from "./harness.js";

describe("a transaction", () => {
  it("executes its steps only if all checks pass", () =>
    withStore(async ({ clerk, model }) => {
      const { revision } = await clerk.put("a", "1");
      const swap = (seen: number | null) =>
        clerk
          .transaction()
          .check("a", seen)
          .check("b", null)
          .put("a", "2")
          .append("c", "x")
          .commit();
      expect(await swap(null)).toEqual({ ok: false, revision, reads: [] });
      expect(await swap(revision)).toEqual({ ok: true, revision: revision + 1, reads: [] });
      expect(await swap(revision)).toMatchObject({ ok: false });
      expect(model.data).toEqual({ a: "2", c: "x" });
    }));

  it("gives a counter its TTL only if the add creates it, also after earlier steps", () =>
    withStore(async ({ clerk }) => {
      const ttl = { initialTtlMs: 60_000 };
      await clerk.transaction().put("old", "5").put("deleted", "5").commit();
      const steps = clerk.transaction().delete("deleted").put("put", "5");
      for (const key of ["deleted", "new", "new", "old", "put"]) steps.add(key, 1, ttl);
      const { reads } = await steps.readRange({ prefix: "" }).commit();
      for (const entries of [reads[0]!, await clerk.list().toArray()])
        expect(entries.map(({ key, value, ttlMs }) => `${key} ${value} ${ttlMs}`)).toEqual([
          "deleted 1 60000",
          "new 2 60000",
          "old 6 undefined",
          "put 6 undefined",
        ]);
    }));

  const options = { ttlMs: 1 } as never;
  it.each<[string, (clerk: Namespace) => unknown]>([
    ["is awaited without commit", (clerk) => clerk.transaction().put("a", "1")],
    ["gets a callback", (clerk) => clerk.transaction((() => {}) as never).commit()],
    ["gets options for append", (clerk) => clerk.transaction().append("a", "1", options).commit()],
    ["gets options for delete", (clerk) => clerk.transaction().delete("a", options).commit()],
    [
      "gets options for deleteRange",
      (clerk) => clerk.transaction().deleteRange({ prefix: "a" }, options).commit(),
    ],
    ["gets options for read", (clerk) => clerk.transaction().read("a", options).commit()],
    [
      "gets a lease for add",
      (clerk) =>
        clerk
          .transaction()
          .add("a", 1, { lease: 1 } as never)
          .commit(),
    ],
    [
      "gets a second otherwise",
      (clerk) =>
        clerk
          .transaction()
          .otherwise((each) => each)
          .otherwise((each) => each)
          .commit(),
    ],
  ])("throws and writes nothing if it %s", (_, misuse) =>
    withStore(async ({ clerk, model }) => {
      expect((await getFailure(Promise.resolve(clerk).then(misuse))).code).toBe("INVALID_ARGUMENT");
      expect(model.data).toEqual({});
    }),
  );

  it("can compare every field, and whole ranges", () =>
    withStore(async ({ clerk }) => {
      await clerk.put("n1", "5");
      await clerk.put("n2", "7");
      const holds = async (
        compare: (
          transaction: ReturnType<typeof clerk.transaction>,
        ) => ReturnType<typeof clerk.transaction>,
      ): Promise<boolean> => (await compare(clerk.transaction()).put("done", "").commit()).ok;
      const range = { prefix: "n" };
      expect(await holds((one) => one.compare("n1", "value", "=", "5"))).toBe(true);
      expect(await holds((one) => one.compareRange(range, "value", ">", "5"))).toBe(false);
      expect(await holds((one) => one.compareRange(range, "value", "<", "8"))).toBe(true);
      expect(await holds((one) => one.compareRange(range, "version", "!=", 1))).toBe(false);
      expect(await holds((one) => one.compareRange(range, "createRevision", ">", 1))).toBe(true);
      expect(await holds((one) => one.compareRange({ prefix: "m" }, "version", "=", 0))).toBe(true);
      expect(await holds((one) => one.compareRange(range, "version", "=", 0))).toBe(false);
    }));

  it("lets each read see earlier writes, but not later ones", () =>
    withStore(async ({ clerk }) => {
      await clerk.put("a", "old");
      const { reads } = await clerk
        .transaction()
        .read("a")
        .put("a", "new")
        .read("a")
        .readRange({ prefix: "" }, { limit: 5 })
        .read("none")
        .commit();
      const [before, after, all, none] = reads;
      expect([before?.value.toString(), after?.value.toString()]).toEqual(["old", "new"]);
      expect(all?.map(({ key, version }) => [key, version])).toEqual([["a", 2]]);
      expect(none).toBeUndefined();
    }));

  it("executes the else branch when a check fails", () =>
    withStore(async ({ clerk, model }) => {
      await clerk.put("a", "1");
      const done = await clerk
        .transaction()
        .check("a", null)
        .put("a", "2")
        .otherwise((steps) => steps.read("a").put("b", "3"))
        .commit();
      expect(done).toMatchObject({ ok: false, reads: [{ value: "1" }] });
      expect(model.data).toEqual({ a: "1", b: "3" });
    }));

  it("may write a key twice, and read a range before a write", () =>
    withStore(async ({ clerk, model }) => {
      await clerk.put("a", "1");
      const steps = clerk.transaction().readRange({ prefix: "a" }).put("ab", "1").append("ab", "2");
      const { reads } = await steps.readRange({ prefix: "a" }).commit();
      expect(reads.map((entries) => entries.map(({ key }) => key))).toEqual([["a"], ["a", "ab"]]);
      expect(model.data).toEqual({ a: "1", ab: "12" });
    }));

  it("that only reads fetches the rest of a large range at the same revision", () =>
    withStore(async ({ clerk, model, nodes }) => {
      for (const key of ["a", "b", "c", "d", "e"]) await clerk.put(key, "1");
      model.maxPage = 2;
      nodes[0]!.onRequest = (request) => {
        model.respond(request);
        // Another client modifies the keys between pages.
        model.store.put(Buffer.from("d"), Buffer.from("2"));
        model.store.commit();
      };
      const { reads } = await clerk.transaction().readRange({ to: "x" }).commit();
      expect(reads[0]?.map(({ key, value }) => key + value).join()).toBe("a1,b1,c1,d1,e1");
    }));

  it("has one deadline for all of its pages", () =>
    withStore(async ({ clerk, model, nodes, clock }) => {
      for (const key of ["a", "b", "c", "d", "e"]) await clerk.put(key, "1");
      model.maxPage = 2;
      const startMs = clock.now();
      nodes[0]!.onRequest = (request) => {
        clock.setTimer(600, () => model.respond(request));
      };
      const reading = clerk.transaction().readRange({ to: "x" }).commit({ timeoutMs: 1_000 });
      expect(await getFailure(reading)).toMatchObject({ code: "TIMEOUT", mayHaveHappened: false });
      expect(clock.now() - startMs).toBeLessThan(1_100);
    }));

  it("that writes fails without effect if its results are too large", () =>
    withStore(async ({ clerk, nodes }) => {
      await clerk.put("a", "1");
      nodes[0]!.onRequest = (request) => request.replyKv({ outcome: Outcome.resultTooLarge });
      const failure = await getFailure(clerk.transaction().put("a", "2").read("a").commit());
      expect(failure).toMatchObject({ code: "RESULT_TOO_LARGE", mayHaveHappened: false });
    }));

  it("without writes and checks needs no session", () =>
    withStore(async ({ clerk, nodes }) => {
      expect((await clerk.transaction().read("a").read("b").commit()).ok).toBe(true);
      expect(nodes[0]!.requests.map(({ method }) => method)).toEqual(["Get", "Read"]);
    }));

  it("that is retried returns its original result", () =>
    withStore(async ({ clerk, model, nodes }) => {
      const node = nodes[0]!;
      await clerk.put("a", "1");
      let losses = 2;
      node.onRequest = (request) => {
        if (request.write === null || losses-- === 0) return model.respond(request);
        model.execute(request);
        request.fail(RpcStatus.UNAVAILABLE, "connection closed");
      };
      const done = await clerk.transaction().check("a", 2).add("n", 5).read("n").commit();
      expect(done.ok && done.reads[0]?.value.toString()).toBe("5");
      expect(model.data).toEqual({ a: "1", n: "5" });
      const ids = nodes[0]!.requests.flatMap(({ write }) => write?.requestId ?? []);
      expect(ids).toEqual([1, 2, 2, 2]);
    }));

  it("reports that it was applied even if its read results are no longer available", () =>
    withStore(async ({ clerk, nodes }) => {
      await clerk.put("a", "1");
      nodes[0]!.onRequest = (request) => request.replyKv({ outcome: Outcome.ok, revision: 9 });
      const failure = await getFailure(clerk.transaction().put("a", "2").read("a").commit());
      expect(failure).toMatchObject({ code: "COMPACTED", mayHaveHappened: true });
    }));

  it("reports whether it was applied if a value can't be decoded", () =>
    withStore(async ({ clerk, model }) => {
      await clerk.put("a", "no JSON");
      const data = clerk.json<number>("");
      const failure = await getFailure(
        data.transaction().add("n", 1).readRange({ to: "d" }).commit(),
      );
      expect(failure).toMatchObject({ code: "UNDECODABLE", mayHaveHappened: true });
      const changesNothing = data.transaction().check("n", null).put("n", 5);
      const reads = changesNothing.otherwise((steps) => steps.readRange({ to: "d" })).commit();
      expect(await getFailure(reads)).toMatchObject({
        code: "UNDECODABLE",
        mayHaveHappened: false,
      });
      expect(model.data).toMatchObject({ n: "1" });
    }));

  it("that is invalid is rejected", () =>
    withStore(async ({ clerk, nodes }) => {
      const steps = clerk.transaction();
      const wrong: (() => unknown)[] = [
        () => steps.compare("a", "size" as "version", "=", 1),
        () => steps.compare("a", "version", "<>" as never, 1),
        () => steps.compare("a", "version", "=", -1),
        () => steps.otherwise((others) => others.check("a", null)),
        () => steps.put(1 as never, "a"),
        () => steps.put("a", "1", { ttlMs: 1, keepTtl: true }),
      ];
      for (const call of wrong) expect(call).toThrow("invalid argument");
      expect(nodes[0]!.requests).toEqual([]);
    }));

  it("fails with NOT_SUPPORTED in C++-compatible mode", () =>
    withStore(async ({ clerk, nodes }) => {
      const node = nodes[0]!;
      node.onRequest = (request) => request.fail(RpcStatus.FAILED_PRECONDITION, "C++ nodes");
      const failure = await getFailure(clerk.transaction().put("a", "1").commit());
      expect(failure).toMatchObject({ code: "NOT_SUPPORTED", mayHaveHappened: false });
    }));
});

it.each<[string, (outer: Transaction, clerk: Clerk) => unknown]>([
  ["a put", (outer) => outer.put("b", "")],
  ["a read", (outer) => outer.read("b")],
  ["a check", (outer) => outer.check("b", null)],
  ["a fence", (outer) => outer.holding({ key: Buffer.from("b"), token: 1 })],
  ["an otherwise", (outer) => outer.otherwise(() => {})],
  ["a put in another namespace", (outer, clerk) => outer.in(clerk.namespace("n/")).put("b", "")],
])("a branch that adds %s to the outer transaction is rejected", (_, add) =>
  withStore(async ({ clerk }) => {
    const [first, second] = [clerk.transaction().check("a", null), clerk.transaction()];
    expect(() => first.otherwise(() => void add(first, clerk))).toThrow("outer transaction");
    const build = (steps: Transaction) => [steps.put("a", ""), add(second, clerk)];
    expect(() => second.ifAbsent("a", build)).toThrow("outer transaction");
  }),
);

const create = (steps: Transaction): Transaction =>
  steps.ifAbsent("a/k", (nested) => nested.put("a/k", "new"));

describe("ifAbsent", () => {
  it.each<[string, (steps: Transaction) => Transaction, string]>([
    ["a deleted prefix", (steps) => create(steps.deleteRange({ prefix: "a/" })), "new"],
    ["a deletion of all keys", (steps) => create(steps.deleteRange({ prefix: "" })), "new"],
    [
      "a range that starts at the key",
      (steps) => create(steps.deleteRange({ from: "a/k" })),
      "new",
    ],
    ["a range that ends at the key", (steps) => create(steps.deleteRange({ to: "a/k" })), "old"],
    [
      "a put that a range deletes",
      (steps) => create(steps.put("a/k", "put").deleteRange({ prefix: "a/" })),
      "new",
    ],
    [
      "a put after a deleted range",
      (steps) => create(steps.deleteRange({ prefix: "a/" }).put("a/k", "put")),
      "put",
    ],
    [
      "an ifAbsent that a range deletes",
      (steps) => create(create(steps).deleteRange({ prefix: "a/" })),
      "new",
    ],
    [
      "a step outside of its enclosing ifAbsent",
      (steps) => steps.delete("a/k").ifAbsent("b", (nested) => create(nested.put("b", ""))),
      "new",
    ],
  ])("sees %s", (_, build, expected) =>
    withStore(async ({ clerk }) => {
      await clerk.put("a/k", "old");
      await build(clerk.transaction()).commit();
      expect(await clerk.get("a/k")).toBe(expected);
    }),
  );

  it.each<[string, (steps: Transaction) => unknown]>([
    ["put", (steps) => steps.put("a/k", "")],
    ["delete", (steps) => steps.deleteRange({ prefix: "a/" })],
  ])("is rejected if an earlier ifAbsent may or may not %s its key", (_, write) =>
    withStore(async ({ clerk }) => {
      const steps = clerk.transaction().ifAbsent("b", (nested) => write(nested.put("b", "")));
      expect(() => create(steps)).toThrow('whether "a/k" exists depends on an earlier `ifAbsent`');
      await create(steps.delete("a/k")).commit();
      expect(await clerk.get("a/k")).toBe("new");
    }),
  );
});
