/** Checks that watchers received exactly the changes in the log, in order. */

import { equalBytes, toLatin1, noBytes } from "../../../../lib/bytes.js";
import { Outcome, type KvEntry, type Range, type WatchReply } from "../../../../proto/keyValue.js";
import { isInRange } from "../../modelStore.js";
import { showBytes } from "../explain.js";
import { HistoryError } from "../operation.js";
import { type ChangeLog, type Item, type LoggedChange } from "./changeLog.js";
import { describe } from "./storeCall.js";

/** The fields of a Clerk entry that the checker uses. */
export interface SeenEntry {
  readonly keyBytes: Uint8Array;
  readonly value: Uint8Array;
  readonly revision: number;
  readonly createRevision: number;
  readonly version: number;
}

/** An event as `clerk.watch` yields it. */
export type SeenEvent =
  | (SeenEntry & { readonly type: "put"; readonly previous: SeenEntry | undefined })
  | {
      readonly type: "delete";
      readonly keyBytes: Uint8Array;
      readonly revision: number;
      readonly previous: SeenEntry | undefined;
    }
  | { readonly type: "reset"; readonly revision: number; readonly entries: readonly SeenEntry[] };

export interface Watched {
  readonly ranges: readonly Range[];
  /** The start revision of the watch. Defaults to the revision of its first event. */
  readonly from?: number | undefined;
  /** Whether the watch requested previous entries. */
  readonly previous: boolean;
}

export interface WatchProgress {
  /** Number of times the watcher was sent the current state because it had missed changes. */
  readonly resets: number;
  /** Number of logged changes that have not been delivered yet. */
  readonly missing: number;
}

/**
 * Checks the events of one Clerk watch.
 * @throws HistoryError with WRONG_EVENTS.
 */
export function checkWatcher(
  log: ChangeLog,
  watched: Watched,
  events: readonly SeenEvent[],
): WatchProgress {
  const expected = new ExpectedChanges(log, watched);
  let resets = 0;
  for (const event of events) {
    if (event.type !== "reset") {
      const now = event.type === "put" ? event : undefined;
      expected.take(event.revision, event.keyBytes, now, event.previous);
      continue;
    }
    expected.reset(event.revision, event.entries);
    resets++;
  }
  return { resets, missing: expected.countMissing(log.revision) };
}

/**
 * Checks the replies of one watch stream, which must contain complete revisions.
 * @throws HistoryError with WRONG_EVENTS.
 */
export function checkWatchReplies(
  log: ChangeLog,
  watched: Watched,
  replies: readonly WatchReply[],
): void {
  const expected = new ExpectedChanges(log, watched);
  for (const { outcome, revision, events } of replies) {
    if (outcome !== Outcome.ok) return;
    for (const { entry, previous } of events) {
      const now = entry.version === 0 ? undefined : seenEntry(entry);
      expected.take(entry.modRevision, entry.key, now, previous ? seenEntry(previous) : undefined);
    }
    const missing = expected.countMissing(revision);
    if (missing > 0) fail(`${missing} changes up to revision ${revision} are missing`);
  }
}

function seenEntry({ key, value, createRevision, modRevision, version }: KvEntry): SeenEntry {
  return { keyBytes: key, value, createRevision, revision: modRevision, version };
}

interface Expected extends LoggedChange {
  readonly revision: number;
}

/** The sequence of changes that a watcher of the given ranges must receive. */
class ExpectedChanges {
  readonly #log: ChangeLog;
  readonly #watched: Watched;
  /** The revision after the last one in `#next`. */
  #revision: number | undefined;
  /** Lookahead buffer of expected changes. */
  #next: Expected[] = [];

  constructor(log: ChangeLog, watched: Watched) {
    this.#log = log;
    this.#watched = watched;
    this.#revision = watched.from;
  }

  take(revision: number, key: Uint8Array, now?: SeenEntry, previous?: SeenEntry): void {
    this.#revision ??= revision;
    this.#readUpTo(this.#log.revision, 1);
    const change = this.#next.shift();
    const seen = `revision ${revision} of ${showBytes(key)}`;
    if (change === undefined) return fail(`received ${seen} after the last change in the log`);
    const isNext =
      revision === change.revision && equalBytes(key, change.key) && isItem(now, change.now);
    const before = this.#watched.previous ? change.before : undefined;
    if (isNext && isItem(previous, before)) return;
    return fail(`received ${seen} as ${describe({ now, previous })}, expected ${describe(change)}`);
  }

  reset(revision: number, entries: readonly SeenEntry[]): void {
    const reported = this.#next[0]?.revision ?? this.#revision ?? 1;
    if (revision < reported - 1) fail(`a reset to ${revision} came after revision ${reported - 1}`);
    const seen = new Map(entries.map((entry) => [toLatin1(entry.keyBytes), entry]));
    const state = [...this.#log.stateAt(revision).values()].filter(({ key }) => this.#isSeen(key));
    if (
      seen.size !== state.length ||
      !state.every((item) => isItem(seen.get(toLatin1(item.key)), item))
    )
      fail(`a reset to ${revision} contained ${describe(entries)}, expected ${describe(state)}`);
    this.#next = [];
    this.#revision = revision + 1;
  }

  countMissing(upTo: number): number {
    this.#readUpTo(upTo, Infinity);
    return this.#next.filter(({ revision }) => revision <= upTo).length;
  }

  /** Reads complete revisions until `count` changes are buffered. */
  #readUpTo(last: number, count: number): void {
    if (this.#revision === undefined) return;
    for (; this.#next.length < count && this.#revision <= last; this.#revision++) {
      for (const change of this.#log.changesOf(this.#revision))
        if (this.#isSeen(change.key)) this.#next.push({ revision: this.#revision, ...change });
    }
  }

  #isSeen(key: Uint8Array): boolean {
    return this.#watched.ranges.some((range) => isInRange(key, range));
  }
}

function isItem(seen: SeenEntry | undefined, item: Item | undefined): boolean {
  return (
    seen?.revision === item?.modRevision &&
    seen?.createRevision === item?.createRevision &&
    seen?.version === item?.version &&
    equalBytes(seen?.value ?? noBytes, item?.value ?? noBytes)
  );
}

function fail(detail: string): never {
  throw new HistoryError("WRONG_EVENTS", detail);
}
