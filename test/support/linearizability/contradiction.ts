/** Finds the result that makes a history illegal. */

import type { SearchResult } from "./keySearch.js";
import type { Operation } from "./operation.js";

export interface Contradiction {
  /** A linearization of all operations that returned before `unexplained`, and of the unknown writes they observed. */
  readonly linearized: readonly Operation[];
  readonly unexplained: Operation;
}

/**
 * Binary-searches for the shortest illegal prefix; later operations cannot make it legal again. The culprit is a get
 * unless a search hit a limit, because a completed write can always be linearized last.
 */
export function findContradiction(
  operations: readonly Operation[],
  search: (history: readonly Operation[]) => SearchResult,
): Contradiction {
  const completed = operations.filter(({ outcome }) => outcome === "ok");
  completed.sort((a, b) => a.returnTime - b.returnTime);
  let linearized: readonly Operation[] = [];
  let legal = 0;
  let illegal = completed.length;
  while (illegal - legal > 1) {
    const middle = (legal + illegal) >>> 1;
    const originals = upToReturn(operations, completed, middle);
    const order = search([...originals.keys()]);
    if (order === "stopped") break;
    if (order) {
      legal = middle;
      linearized = order.map((operation) => originals.get(operation)!);
    } else {
      illegal = middle;
    }
  }
  return { linearized, unexplained: completed[illegal - 1]! };
}

/** Returns the history as of the first `count` returns; each operation maps to its original. */
function upToReturn(
  operations: readonly Operation[],
  completed: readonly Operation[],
  count: number,
): Map<Operation, Operation> {
  const returned = new Set(completed.slice(0, count));
  const now = completed[count - 1]!.returnTime;
  const known = new Map<Operation, Operation>();
  for (const operation of operations) {
    if (operation.callTime > now) continue;
    const isKnown = operation.outcome !== "ok" || returned.has(operation);
    const seen: Operation = isKnown
      ? operation
      : { ...operation, outcome: "unknown", returnTime: Infinity };
    known.set(seen, operation);
  }
  return known;
}
