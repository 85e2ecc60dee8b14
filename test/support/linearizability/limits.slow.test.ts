/** Histories of realistic sizes, and histories that exceed the checker's limits. */

import { describe, expect, test } from "vitest";
import { distinctValue, generateHistory, type HistoryShape } from "./generator.js";
import { append, get, hardHistory, put, unknown } from "./handMade.js";
import { assertLinearizable, checkHistory, type Operation } from "./index.js";

const mixed: HistoryShape = {
  seed: 1,
  operations: 10_000,
  clients: 8,
  keys: 3,
  weights: { put: 1, append: 1, get: 2 },
  unknownShare: 0.01,
  value: distinctValue,
};

/** Makes a late get return a much older value. */
function withStaleRead(history: readonly Operation[]): Operation[] {
  const gets = history.filter(({ kind, outcome }) => kind === "get" && outcome === "ok");
  const late = gets[Math.floor(gets.length * 0.9)]!;
  const early = gets.find(({ key }) => Buffer.compare(key, late.key) === 0)!;
  return history.map((operation) =>
    operation === late && early.kind === "get" ? { ...early, ...spanOf(late) } : operation,
  );
}

function spanOf({ client, callTime, returnTime }: Operation) {
  return { client, callTime, returnTime };
}

describe("large histories", () => {
  test.each([
    { name: "puts, appends and gets", shape: mixed },
    { name: "appends and gets", shape: { ...mixed, weights: { put: 0, append: 1, get: 1 } } },
    { name: "few gets", shape: { ...mixed, weights: { put: 4, append: 4, get: 1 } } },
    { name: "puts of few values", shape: { ...mixed, unknownShare: 0, value: fewValues } },
  ])("10,000 operations of 8 clients: $name", ({ shape }) => {
    expect(checkHistory(generateHistory(shape))).toMatchObject({
      verdict: "legal",
      operations: 10_000,
    });
  });

  test("a stale read is detected", () => {
    const verdict = checkHistory(withStaleRead(generateHistory(mixed)));
    expect(verdict).toMatchObject({ verdict: "illegal", unexplained: { kind: "get" } });
  });

  test("unknown attempts of earlier puts are not tried in every combination", () => {
    const retriedPuts = Array.from({ length: 40 }, (_, at) => [
      unknown(put("A", `${at};`, [10 * at, 10 * at + 1])),
      put("A", `${at};`, [10 * at + 2, 10 * at + 3]),
      get("A", `${at};`, [10 * at + 4, 10 * at + 5]),
    ]).flat();
    // The search first tries "y" without "x", and has to backtrack.
    const retriedAppends = [
      append("A", "w", [498, 499]),
      unknown(append("A", "x", [500, 501])),
      unknown(append("A", "x", [502, 503])),
      unknown(append("A", "y", [504, 505])),
      append("A", "y", [506, 507]),
      get("A", "39;wxy", [508, 509]),
    ];
    const limits = { maxStepsPerKey: 10_000 };
    expect(checkHistory([...retriedPuts, ...retriedAppends], { limits }).verdict).toBe("legal");
  });

  test("50,000 operations of 16 clients on one key don't overflow the stack", () => {
    const shape = { ...mixed, operations: 50_000, clients: 16, keys: 1, unknownShare: 0 };
    expect(checkHistory(generateHistory(shape)).verdict).toBe("legal");
  });
});

function fewValues(_: number, random: () => number): string {
  return String(Math.floor(random() * 10));
}

const assertHard = (): unknown =>
  assertLinearizable(hardHistory(18), { limits: { maxStepsPerKey: 1_000 } });

describe("limits", () => {
  test("enforces the step limit", () => {
    expect(checkHistory(hardHistory(18), { limits: { maxStepsPerKey: 1_000 } })).toMatchObject({
      verdict: "undecided",
      limit: "maxStepsPerKey",
      steps: 1_001,
    });
  });

  test("enforces the memory limit", () => {
    const limits = { maxMemoryPerKeyBytes: 4_096 };
    expect(checkHistory(hardHistory(18), { limits })).toMatchObject({
      verdict: "undecided",
      limit: "maxMemoryPerKeyBytes",
    });
  });

  test("enforces the time limit", () => {
    let time = 0;
    const options = { limits: { maxCheckMs: 10 }, now: () => (time += 6) };
    expect(checkHistory(hardHistory(18), options)).toMatchObject({
      verdict: "undecided",
      limit: "maxCheckMs",
    });
  });

  test("an undecided history does not count as linearizable", () => {
    expect(assertHard).toThrow(expect.objectContaining({ code: "NOT_LINEARIZABLE" }));
    expect(assertHard).toThrow("undecided, maxStepsPerKey reached");
  });

  test("an illegal key takes precedence over an undecided one", () => {
    const other = [get("A", "never written", [0, 1])].map((o) => ({ ...o, key: Buffer.from("z") }));
    const limits = { maxStepsPerKey: 1_000 };
    expect(checkHistory([...hardHistory(18), ...other], { limits }).verdict).toBe("illegal");
  });
});
