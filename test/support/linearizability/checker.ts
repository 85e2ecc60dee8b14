/** Decides whether a history of puts, appends and gets is linearizable, key by key. */

import { performance } from "node:perf_hooks";
import { findContradiction } from "./contradiction.js";
import { drawVerdict } from "./drawing.js";
import { explain, valueAfter } from "./explain.js";
import { keyHistory } from "./keyHistory.js";
import { KeySearch, type Permit, type SearchResult } from "./keySearch.js";
import { checkDefaults, type CheckLimits } from "./limits.js";
import { HistoryError, validateOperation, type Operation } from "./operation.js";
import { sortBytes } from "./sortedBytes.js";
import type { Illegal, Legal, Undecided, Verdict } from "./verdict.js";

export interface CheckOptions {
  readonly limits?: Partial<CheckLimits>;
  /** Clock in milliseconds. Defaults to `performance.now`. */
  readonly now?: () => number;
}

/**
 * The history is illegal if any key is illegal, otherwise undecided if any key is undecided. `operations` may be in any
 * order.
 * @throws HistoryError with INVALID_OPERATION.
 */
export function checkHistory(
  operations: readonly Operation[],
  { limits = {}, now = () => performance.now() }: CheckOptions = {},
): Verdict {
  operations.forEach(validateOperation);
  const budget = new Budget({ ...checkDefaults, ...limits }, now);
  const groups = groupByKey(operations);
  let undecided: Undecided | null = null;
  for (const group of groups) {
    const verdict = checkKey(group, budget);
    if (verdict?.verdict === "illegal") return verdict;
    undecided ??= verdict;
  }
  return (
    undecided ?? {
      verdict: "legal",
      keys: groups.length,
      operations: operations.length,
      steps: budget.steps,
    }
  );
}

export interface AssertOptions extends CheckOptions {
  /** Path of the HTML visualization written for an illegal or undecided history. */
  readonly drawTo?: string;
}

/** @throws HistoryError with NOT_LINEARIZABLE unless the verdict is legal; the message says why. */
export function assertLinearizable(
  operations: readonly Operation[],
  { drawTo, ...options }: AssertOptions = {},
): Legal {
  const verdict = checkHistory(operations, options);
  if (verdict.verdict === "legal") return verdict;
  let detail = explain(verdict);
  if (drawTo !== undefined) {
    drawVerdict(drawTo, verdict);
    detail += `; drawn in ${drawTo}`;
  }
  throw new HistoryError("NOT_LINEARIZABLE", detail);
}

/** Counts search steps and enforces the limits. */
class Budget {
  steps = 0;
  reached: keyof CheckLimits | null = null;
  readonly #limits: CheckLimits;
  readonly #now: () => number;
  readonly #deadline: number;

  constructor(limits: CheckLimits, now: () => number) {
    this.#limits = limits;
    this.#now = now;
    this.#deadline = now() + limits.maxCheckMs;
  }

  permitKey(): Permit {
    const end = this.steps + this.#limits.maxStepsPerKey;
    this.reached = null;
    return (memoryBytes) => {
      if (this.steps >= end) this.reached = "maxStepsPerKey";
      else if (memoryBytes > this.#limits.maxMemoryPerKeyBytes)
        this.reached = "maxMemoryPerKeyBytes";
      // Reading the clock costs more than a step, so check it only periodically.
      else if ((this.steps & 1023) === 0 && this.#now() > this.#deadline)
        this.reached = "maxCheckMs";
      this.steps++;
      return this.reached === null;
    };
  }
}

function checkKey(operations: readonly Operation[], budget: Budget): Illegal | Undecided | null {
  const { key } = operations[0]!;
  const search = (history: readonly Operation[]): SearchResult =>
    new KeySearch(keyHistory(history)).run(budget.permitKey());
  const result = search(operations);
  if (result === "stopped") {
    const limit = budget.reached!;
    return { verdict: "undecided", key, operations, limit, steps: budget.steps };
  }
  if (result) return null;
  const { linearized, unexplained } = findContradiction(operations, search);
  const value = valueAfter(linearized);
  const { steps } = budget;
  return { verdict: "illegal", key, operations, linearized, value, unexplained, steps };
}

function groupByKey(operations: readonly Operation[]): Operation[][] {
  const { ranks } = sortBytes(operations.map(({ key }) => key));
  const groups: Operation[][] = [];
  for (const [at, operation] of operations.entries()) (groups[ranks[at]!] ??= []).push(operation);
  return groups;
}
