/** Cross-checks the checker against a brute-force search on many small histories. */

import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import { latin1Bytes } from "../bytes.js";
import { Prng } from "../prng.js";
import { getSampleSize } from "../thorough.js";
import { distinctValue, generateHistory, type HistoryShape } from "./generator.js";
import { append, failed, get, put, unknown } from "./handMade.js";
import { checkHistory, type Operation } from "./index.js";

/**
 * Applies the definition of linearizability directly: some order of the operations respects real time and explains
 * every result; operations with an unknown outcome may be omitted. Shares no code with the checker. Takes factorial
 * time, so it only suits a handful of operations on one key.
 */
function isLinearizableByBruteForce(operations: readonly Operation[]): boolean {
  return extend(
    undefined,
    operations.filter(({ outcome }) => outcome !== "failed"),
  );
}

function extend(value: string | undefined, left: readonly Operation[]): boolean {
  if (left.every(({ outcome }) => outcome === "unknown")) return true;
  return left.some((next) => {
    const others = left.filter((operation) => operation !== next);
    const isPreceded = others.some(
      ({ outcome, returnTime }) => outcome === "ok" && returnTime < next.callTime,
    );
    if (isPreceded) return false;
    const response = next.kind === "get" && next.outcome === "ok" ? text(next.output) : value;
    return response === value && extend(after(value, next), others);
  });
}

function after(value: string | undefined, operation: Operation): string | undefined {
  if (operation.kind === "get") return value;
  return operation.kind === "put" ? text(operation.value) : (value ?? "") + text(operation.value);
}

function text(value: Uint8Array | undefined): string | undefined {
  return value && Buffer.from(value).toString("latin1");
}

const isLegal = (history: readonly Operation[]): boolean => {
  const { verdict } = checkHistory(history);
  expect(verdict).not.toBe("undecided");
  return verdict === "legal";
};

/** Few distinct values make results ambiguous, and few distinct times produce ties. */
const span = fc
  .tuple(fc.nat(10), fc.nat(5))
  .map(([call, duration]): [number, number] => [call, call + duration]);
const written = fc.constantFrom("", "a", "b", "ab");
const response = fc.constantFrom(null, "", "a", "b", "aa", "ab", "ba", "aab", "aba", "abab");
const anyOperation = fc.oneof(
  fc.tuple(written, span).map(([value, times]) => put("A", value, times)),
  fc.tuple(written, span).map(([value, times]) => append("A", value, times)),
  fc.tuple(written, span).map(([value, times]) => unknown(put("A", value, times))),
  fc.tuple(written, span).map(([value, times]) => unknown(append("A", value, times))),
  fc.tuple(written, span).map(([value, times]) => failed(put("A", value, times))),
  { weight: 3, arbitrary: fc.tuple(response, span).map(([output, at]) => get("B", output, at)) },
);

const smallShape: fc.Arbitrary<HistoryShape> = fc.record({
  seed: fc.nat(),
  operations: fc.integer({ min: 1, max: 8 }),
  clients: fc.integer({ min: 1, max: 4 }),
  keys: fc.constant(1),
  weights: fc.constantFrom(
    { put: 1, append: 1, get: 2 },
    { put: 1, append: 0, get: 2 },
    { put: 0, append: 1, get: 1 },
  ),
  unknownShare: fc.constantFrom(0, 0.3),
  value: fc.constantFrom(distinctValue, (_: number, random: () => number) =>
    random() < 0.5 ? "a" : "b",
  ),
});

/** Injects one anomaly that a faulty store or client could cause. */
function mutate(history: readonly Operation[], seed: number): Operation[] {
  const random = new Prng(seed).float;
  const pick = <T>(from: readonly T[]): T => from[Math.floor(random() * from.length)]!;
  const victim = pick(history);
  const outputs = history.map((operation) =>
    operation.kind === "get" ? operation.output : operation.value,
  );
  if (victim.kind === "get") {
    const output = pick([...outputs, undefined, latin1Bytes("nobody's")]);
    return history.map((operation) => (operation === victim ? { ...victim, output } : operation));
  }
  if (random() < 0.5) return history.filter((operation) => operation !== victim);
  const other = { ...victim, value: latin1Bytes("nobody's") };
  return history.map((operation) => (operation === victim ? other : operation));
}

describe("the checker agrees with the definition", () => {
  test("on arbitrary histories", () => {
    fc.assert(
      fc.property(fc.array(anyOperation, { maxLength: 7 }), (history) => {
        expect(isLegal(history)).toBe(isLinearizableByBruteForce(history));
      }),
      { numRuns: getSampleSize(3_000) },
    );
  });

  test("on legal histories of a correct store", () => {
    fc.assert(
      fc.property(smallShape, (shape) => {
        const history = generateHistory(shape);
        expect(isLegal(history)).toBe(true);
        expect(isLinearizableByBruteForce(history)).toBe(true);
      }),
      { numRuns: getSampleSize(1_000) },
    );
  });

  test("on legal histories with one injected anomaly", () => {
    fc.assert(
      fc.property(smallShape, fc.nat(), (shape, seed) => {
        const history = mutate(generateHistory(shape), seed);
        expect(isLegal(history)).toBe(isLinearizableByBruteForce(history));
      }),
      { numRuns: getSampleSize(3_000) },
    );
  });
});

/** These are too large for brute force, and their values make each result highly ambiguous. */
describe("longer histories of a correct store are legal", () => {
  const vague: readonly (readonly string[])[] = [
    ["", "a", "b"],
    ["a", "b", "ab"],
    ["a", "aa", "b"],
    ["", "a", "ab", "c", "bc", "d", "e", "f"],
  ];
  const shape = fc.record({
    seed: fc.nat(),
    operations: fc.integer({ min: 10, max: 60 }),
    clients: fc.integer({ min: 2, max: 6 }),
    keys: fc.constant(1),
    weights: fc.constantFrom(
      { put: 1, append: 2, get: 3 },
      { put: 0.2, append: 1, get: 1 },
      { put: 1, append: 0, get: 1 },
    ),
    unknownShare: fc.constantFrom(0, 0, 0.1),
    value: fc.constantFrom(...vague).map(
      (values) =>
        (_: number, random: () => number): string =>
          values[Math.floor(random() * values.length)]!,
    ),
  });

  test("with few values", () => {
    fc.assert(
      fc.property(shape, (vagueShape) => {
        expect(isLegal(generateHistory(vagueShape))).toBe(true);
      }),
      { numRuns: getSampleSize(1_000) },
    );
  });
});

describe("every illegal verdict has a valid witness", () => {
  test("the reported order is a linearization and yields the reported value", () => {
    let illegal = 0;
    const property = fc.property(fc.array(anyOperation, { maxLength: 12 }), (history) => {
      const verdict = checkHistory(history);
      if (verdict.verdict !== "illegal") return;
      illegal++;
      const { linearized, value, unexplained, operations } = verdict;
      expect(linearized).not.toContain(unexplained);
      expect(operations).toContain(unexplained);
      // Make the operations sequential, so that brute force can find only this order.
      const sequence = linearized.map((operation, at) => ({
        ...operation,
        outcome: "ok" as const,
        callTime: at,
        returnTime: at + 0.5,
      }));
      const end = value === undefined ? null : Buffer.from(value).toString("latin1");
      const witness = [...sequence, get("witness", end, [100, 101])];
      expect(isLinearizableByBruteForce(witness)).toBe(true);
      for (const [at, later] of linearized.entries()) {
        const overtaken = linearized.slice(0, at).filter((e) => later.returnTime < e.callTime);
        expect(overtaken).toEqual([]);
      }
    });
    fc.assert(property, { numRuns: getSampleSize(1_000) });
    expect(illegal).toBeGreaterThan(100);
  });
});
