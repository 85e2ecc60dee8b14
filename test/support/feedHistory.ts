/** Checks what the appenders and followers of one feed have seen against what it stores in the end. */

export interface SeenEntry {
  readonly id: number;
  readonly value: string;
}

export interface FeedAppend {
  /** Unique in its history. */
  readonly value: string;
  /** Positions in the order of all calls and returns. */
  readonly calledAt: number;
  readonly returnedAt: number;
  /** The returned ID, or whether a failed append may have been applied. */
  readonly outcome: number | "unknown" | "failed";
}

export interface FeedHistory {
  readonly appends: readonly FeedAppend[];
  /** The cursor at which each follower began, and all that it has yielded once it has caught up. */
  readonly followers: readonly { readonly after: number; readonly seen: readonly SeenEntry[] }[];
  /** The final entries of a feed from which nothing was deleted. */
  readonly stored: readonly SeenEntry[];
}

/** Returns a description of each violation. */
export function checkFeedHistory(history: FeedHistory): string[] {
  return [...checkStored(history), ...checkAppends(history), ...checkFollowers(history)];
}

function* checkStored({ appends, stored }: FeedHistory): Generator<string> {
  const outcomes = new Map(appends.map(({ value, outcome }) => [value, outcome]));
  const values = new Set<string>();
  for (const [at, { id, value }] of stored.entries()) {
    if (id !== at + 1) yield `entry ${at + 1} has ID ${id}`;
    if (values.has(value)) yield `${value} is stored twice`;
    if (!outcomes.has(value)) yield `${value} was never appended`;
    if (outcomes.get(value) === "failed") yield `${value} is stored although its append failed`;
    values.add(value);
  }
}

function* checkAppends({ appends, stored }: FeedHistory): Generator<string> {
  const ids = new Map(stored.map(({ id, value }) => [value, id]));
  for (const { value, outcome, returnedAt } of appends) {
    // An append with an unknown outcome may be applied at any later time.
    if (typeof outcome !== "number") continue;
    const id = ids.get(value);
    if (id !== outcome) yield `${value} got ID ${outcome}, but is stored under ${id ?? "none"}`;
    const overtaker = appends.find(
      (later) => later.calledAt > returnedAt && (ids.get(later.value) ?? Infinity) < outcome,
    );
    if (overtaker !== undefined) yield `${overtaker.value} has overtaken ${value}`;
  }
}

function* checkFollowers({ followers, stored }: FeedHistory): Generator<string> {
  for (const [follower, { after, seen }] of followers.entries()) {
    const expected = stored.slice(after);
    for (let at = 0; at < Math.max(seen.length, expected.length); at++) {
      if (format(seen[at]) === format(expected[at])) continue;
      yield `follower ${follower} got ${format(seen[at])} instead of ${format(expected[at])}`;
      break;
    }
  }
}

function format(entry: SeenEntry | undefined): string {
  return entry === undefined ? "nothing" : `${entry.id}=${entry.value}`;
}
