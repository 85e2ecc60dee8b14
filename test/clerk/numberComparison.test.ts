import { describe, expect, it } from "vitest";
import { z } from "zod";
import { json, type Namespace, type Transaction, type ValueCodec } from "../../clerk/index.js";
import { withStore } from "./fakeCluster.js";
import { getFailure } from "./harness.js";

const relations = ["<", "<=", "=", "!=", ">=", ">"] as const;
const orderings = ["<", "<=", ">=", ">"] as const;
const max = Number.MAX_SAFE_INTEGER;

async function listTrueRelations(build: (relation: (typeof relations)[number]) => Transaction) {
  const results = await Promise.all(relations.map((relation) => build(relation).commit()));
  return relations.filter((_, at) => results[at]!.ok).join(" ");
}

const debit = (keys: Namespace, amount: number) =>
  keys.transaction().compare("n", "number", ">=", amount).add("n", -amount);

describe('a comparison of "number"', () => {
  it.each([
    ["9", 100, "< <= !="],
    ["100", 9, "!= >= >"],
    ["-5", -5, "<= = >="],
    ["-5", -4, "< <= !="],
    [`${max}`, -max, "!= >= >"],
    [undefined, 0, "<= = >="],
    [undefined, -1, "!= >= >"],
  ])("orders %s and %d", (stored, operand, expected) =>
    withStore(async ({ clerk }) => {
      if (stored !== undefined) await clerk.put("n", stored);
      expect(
        await listTrueRelations((sign) =>
          clerk.transaction().compare("n", "number", sign, operand),
        ),
      ).toBe(expected);
    }),
  );

  it("stops concurrent debits at the balance", () =>
    withStore(async ({ clerk, model }) => {
      await clerk.put("shop/n", "100");
      const debits = Array.from({ length: 50 }, () => debit(clerk.namespace("shop/"), 3).commit());
      expect((await Promise.all(debits)).filter(({ ok }) => ok)).toHaveLength(33);
      expect(model.data).toEqual({ "shop/n": "1" });
    }));

  it.each(["", "x", "1.5", "01", "-0", "1e3", " 1", `${max + 1}`])(
    "runs neither branch for %j",
    (stored) =>
      withStore(async ({ clerk, model }) => {
        await clerk.put("n", stored);
        const steps = clerk.transaction().compare("n", "number", "!=", 0).put("then", "");
        const error = await getFailure(steps.otherwise((other) => other.put("else", "")).commit());
        expect(error).toMatchObject({ code: "NOT_A_NUMBER", mayHaveHappened: false });
        expect(model.data).toEqual({ n: stored });
      }),
  );

  it("takes a safe integer, whatever the namespace's schema is", () =>
    withStore(async ({ clerk }) => {
      const steps = clerk.withCodec(json(z.number().positive())).transaction();
      for (const operand of [1.5, NaN, max + 1, "1", 1n])
        expect(() => steps.compare("n", "number", ">", operand as number)).toThrow("integer");
      expect((await steps.compare("n", "number", ">", -1).commit()).ok).toBe(true);
    }));

  it.each<[string, (steps: Transaction) => unknown]>([
    ["add", (steps) => steps.add("a/n", -1)],
    ["put", (steps) => steps.put("a/n", "1")],
    ["append", (steps) => steps.append("a/n", "1")],
    ["delete", (steps) => steps.delete("a/n")],
    ["ifAbsent", (steps) => steps.ifAbsent("b", (nested) => nested.put("b", "").add("a/n", -1))],
  ])("is rejected after %s has written the key", (_, write) =>
    withStore(async ({ clerk }) => {
      const steps = clerk.transaction();
      write(steps);
      const inner = steps.in(clerk.namespace("a/"));
      const advice = /"a\/n".*once, first, with the total/;
      expect(() => inner.compare("n", "number", ">", 0)).toThrow(advice);
      expect(() => inner.compareRange({ prefix: "" }, "number", ">", 0)).toThrow(advice);
      inner.compare("a/n", "number", "=", 0).compareRange({ to: "n" }, "number", "=", 0);
      expect((await inner.check("n", null).commit()).ok).toBe(true);
    }),
  );

  it("may follow a read of the key, and a write in the other branch", () =>
    withStore(async ({ clerk }) => {
      const steps = clerk
        .transaction()
        .read("n")
        .otherwise((other) => other.add("n", 1));
      expect((await steps.compare("n", "number", "=", 0).commit()).ok).toBe(true);
    }));

  it("may span the reserved keys only if it holds for a missing key", () =>
    withStore(async ({ clerk }) => {
      for (const sign of relations)
        for (const operand of [-1, 0, 1]) {
          const { ok } = await clerk.transaction().compare("n", "number", sign, operand).commit();
          const all = async () =>
            clerk.transaction().compareRange({ prefix: "" }, "number", sign, operand).commit();
          expect(await all().catch((error: unknown) => error)).toMatchObject(
            ok ? { ok } : { code: "INVALID_ARGUMENT" },
          );
        }
    }));
});

describe('an ordering of "value"', () => {
  it.each<[string, ValueCodec<unknown>, unknown]>([
    ["an integer in JSON", json(), 100],
    ["a fraction in JSON", json(), -1.5e-7],
    ["a string that a schema makes a number", json(z.coerce.number()), "100"],
    ["a bigint", { encode: String, decode: (bytes) => BigInt(bytes.toString()) }, 100n],
    ["a price", { encode: (n: number) => n.toFixed(2), decode: Number }, 100],
  ])("is rejected for %s", (_, codec, operand) =>
    withStore(async ({ clerk }) => {
      const steps = clerk.withCodec(codec).transaction();
      for (const sign of orderings) {
        expect(() => steps.compare("n", "value", sign, operand)).toThrow('"number"');
        expect(() => steps.compareRange({ prefix: "n" }, "value", sign, operand)).toThrow(
          '"number"',
        );
      }
      steps.compare("n", "value", "=", operand).compare("n", "value", "!=", operand);
    }),
  );

  it.each<[string, ValueCodec<unknown>, unknown, unknown]>([
    ["strings", { encode: String, decode: String }, "100", "9"],
    [
      "a byte that is an ASCII digit",
      { encode: (n: number) => Uint8Array.of(n), decode: ([n]) => n },
      9,
      53,
    ],
    ["padded numbers", { encode: (n) => String(n).padStart(8, "0"), decode: Number }, 9, 100],
  ])("is bytewise for %s", (_, codec, low, high) =>
    withStore(async ({ clerk }) => {
      const keys = clerk.withCodec(codec);
      await keys.put("n", low);
      expect(
        await listTrueRelations((sign) =>
          keys.transaction().compare("n", "value", sign, high).in(clerk),
        ),
      ).toBe("< <= !=");
    }),
  );
});

describe("the error of an add", () => {
  it("names a transaction's key only if it has no other", () =>
    withStore(async ({ clerk }) => {
      await clerk.put("n", "x");
      for (const steps of [
        clerk.transaction().add("n", 1).read("innocent"),
        clerk.transaction().put("innocent", "").add("n", 1),
        clerk.transaction().compare("n", "number", ">", 0).put("innocent", ""),
        clerk
          .transaction()
          .check("innocent", 1)
          .otherwise((other) => other.add("n", 1)),
        clerk
          .transaction()
          .check("innocent", null)
          .ifAbsent("innocent", (nested) => nested.put("innocent", "").add("n", 1)),
      ]) {
        const { message, key } = await getFailure(steps.commit());
        expect(message).toContain("the transaction was not applied");
        expect(key).toBeUndefined();
      }
      expect((await getFailure(debit(clerk, 1).read("n").commit())).key).toBe("n");
    }));

  it("describes a bigint and an overflow", () =>
    withStore(async ({ clerk }) => {
      expect((await getFailure(clerk.add("n", 1n as never))).message).toMatch(/not the bigint 1$/);
      await clerk.add("n", max);
      expect((await getFailure(clerk.add("n", 1))).message).toContain("sum is not a safe integer");
    }));
});

it.each(orderings)(
  'a second "number" guard with %s is rejected, because both see the same stock',
  (sign) =>
    withStore(async ({ clerk }) => {
      const shop = clerk.namespace("shop/");
      const guarded = () => clerk.transaction().compare("shop/n", "number", sign, 3);
      expect(() => guarded().in(shop).compare("n", "number", sign, 2)).toThrow(/total.*stricter/);
      const range = guarded().compareRange({ prefix: "shop/n" }, "number", sign, 3);
      expect(() => range.compareRange({ prefix: "shop/n" }, "number", sign, 3)).toThrow("twice");
    }),
);

it.each([
  [">=", ">"],
  [">", ">="],
  ["<=", "<"],
  ["<", "<="],
] as const)("guards with %s and %s count as the same relation", (first, second) =>
  withStore(async ({ clerk }) => {
    const one = clerk.transaction().compare("n", "number", first, 3);
    expect(() => one.compare("n", "number", second, 2)).toThrow("twice");
    const all = clerk.transaction().compareRange({ prefix: "n" }, "number", first, 3);
    expect(() => all.compareRange({ prefix: "n" }, "number", second, 2)).toThrow("twice");
  }),
);

it("other keys, relations and fields may be compared beside a guard", () =>
  withStore(async ({ clerk }) => {
    const steps = clerk
      .transaction()
      .compare("n", "number", ">=", 0)
      .compare("n", "number", "<", 9);
    steps.compare("=n", "number", ">", -1).compare("m", "number", ">=", 0);
    for (const bound of [1, 2])
      steps.compare("n", "number", "!=", bound).compare("n", "version", "<", bound);
    expect((await steps.commit()).ok).toBe(true);
  }));
