/** Checks mutual exclusion for locks and the permit limit for semaphores. */

import { HistoryError } from "../operation.js";

/** An interval during which a permit was held continuously. */
export interface Span {
  /** The fencing token. */
  readonly token: number;
  /** Revisions, or timestamps from a single clock. */
  readonly from: number;
  readonly to: number;
}

/** A write guarded, in the same transaction, by a check that `token` still holds the lock. */
export interface FencedWrite {
  readonly token: number;
  readonly revision: number;
}

/** Derives holding intervals from successful fenced writes: from each holder's first write to its last. */
export function fencedSpans(writes: readonly FencedWrite[]): Span[] {
  const spans = new Map<number, Span>();
  for (const { token, revision } of writes) {
    const { from, to } = spans.get(token) ?? { from: Infinity, to: -Infinity };
    spans.set(token, { token, from: Math.min(from, revision), to: Math.max(to, revision) });
  }
  return [...spans.values()];
}

/**
 * Checks that at most `permits` spans overlap. For a lock (one permit), holders must also appear in token order.
 * @throws HistoryError with NOT_EXCLUSIVE.
 */
export function checkExclusion(spans: readonly Span[], permits = 1): void {
  let holders: Span[] = [];
  let newest: Span | undefined;
  for (const span of spans.toSorted((a, b) => a.from - b.from)) {
    holders = [...holders.filter(({ to }) => to >= span.from), span];
    if (holders.length > permits) fail(`${holders.length} holders at ${span.from}`, holders);
    if (permits === 1 && newest !== undefined && newest.token > span.token)
      fail("a newer token preceded an older one", [newest, span]);
    newest = span;
  }
}

function fail(problem: string, spans: readonly Span[]): never {
  const shown = spans.map(({ token, from, to }) => `token ${token} from ${from} to ${to}`);
  throw new HistoryError("NOT_EXCLUSIVE", `${problem}: ${shown.join(", ")}`);
}
