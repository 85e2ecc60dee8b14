import { describe, expect, test } from "vitest";
import { Outcome, prefixRange, type WatchReply } from "../../../../proto/keyValue.js";
import { latin1Bytes } from "../../bytes.js";
import { HistoryError } from "../index.js";
import { entry, createLog } from "./handMade.js";
import { checkWatcher, checkWatchReplies, type SeenEntry, type SeenEvent } from "./watchers.js";

const log = createLog(
  [
    ["a1", "x"],
    ["b", "?"],
    ["a2", "y"],
  ],
  [["b", "??"]],
  [["a1", "xx"]],
  [["a2", null]],
);
const watched = { ranges: [prefixRange(latin1Bytes("a"))], from: 2, previous: false };

const seen = (key: string, value: string, created: number, revision = created, version = 1) => ({
  keyBytes: latin1Bytes(key),
  value: latin1Bytes(value),
  createRevision: created,
  revision,
  version,
});
const put = (entryNow: SeenEntry, previous?: SeenEntry): SeenEvent => ({
  ...entryNow,
  type: "put",
  previous,
});
const deleted = (key: string, revision: number, previous?: SeenEntry): SeenEvent => ({
  type: "delete",
  keyBytes: latin1Bytes(key),
  revision,
  previous,
});
const reset = (revision: number, ...entries: readonly SeenEntry[]): SeenEvent => ({
  type: "reset",
  revision,
  entries,
});

const [a1, a2, newA1] = [seen("a1", "x", 2), seen("a2", "y", 2), seen("a1", "xx", 2, 4, 2)];
const all = [put(a1), put(a2), put(newA1), deleted("a2", 5)];

describe("checkWatcher", () => {
  test.each([
    { name: "all events", events: all, progress: { resets: 0, missing: 0 } },
    { name: "the first events", events: all.slice(0, 1), progress: { resets: 0, missing: 3 } },
    { name: "no events", events: [], progress: { resets: 0, missing: 4 } },
    {
      name: "a reset after missed changes",
      events: [put(a1), reset(4, a2, newA1), deleted("a2", 5)],
      progress: { resets: 1, missing: 0 },
    },
  ])("accepts $name", ({ events, progress }) => {
    expect(checkWatcher(log, watched, events)).toEqual(progress);
  });

  test.each([
    { name: "a missed event", events: [put(a1), put(newA1)] },
    { name: "a duplicate event", events: [put(a1), put(a1)] },
    { name: "events in the wrong order", events: [put(a2), put(a1)] },
    { name: "an event outside of the ranges", events: [put(a1), put(seen("b", "?", 2))] },
    { name: "a wrong value", events: [put(seen("a1", "?", 2))] },
    { name: "a wrong version", events: [put(seen("a1", "x", 2, 2, 2))] },
    { name: "an event that is not in the log", events: [...all, deleted("a1", 6)] },
    { name: "a deletion that looks like a put", events: [put(a1), put(a2), deleted("a1", 4)] },
    { name: "a previous entry that was not requested", events: [put(a1), put(a2), put(newA1, a1)] },
    { name: "a reset that omits a key", events: [reset(4, newA1)] },
    { name: "a reset with a deleted key", events: [reset(5, newA1, a2)] },
    { name: "a reset to an older revision", events: [...all.slice(0, 3), reset(2, a1, a2)] },
    { name: "an event from before a reset", events: [reset(4, newA1, a2), put(newA1)] },
  ])("rejects $name", ({ events }) => {
    expect(() => checkWatcher(log, watched, events)).toThrow(HistoryError);
  });

  test("a watch that requested previous entries must receive them", () => {
    const withPrevious = { ...watched, from: 4, previous: true };
    const events = [put(newA1, a1), deleted("a2", 5, a2)];
    expect(checkWatcher(log, withPrevious, events)).toEqual({ resets: 0, missing: 0 });
    expect(() => checkWatcher(log, withPrevious, [put(newA1)])).toThrow(HistoryError);
  });

  test("a watch without a start revision must start at a revision boundary", () => {
    const { from: _, ...anywhere } = watched;
    expect(checkWatcher(log, anywhere, all.slice(2))).toEqual({ resets: 0, missing: 0 });
    expect(() => checkWatcher(log, anywhere, all.slice(1))).toThrow(HistoryError);
  });
});

describe("checkWatchReplies", () => {
  const events = [entry("a1", "x", 2), entry("a2", "y", 2), entry("a1", "xx", 2, 4, 2)];
  const reply = (revision: number, from: number, to: number): WatchReply => ({
    outcome: Outcome.ok,
    revision,
    fragment: false,
    events: events.slice(from, to).map((now) => ({ entry: now, previous: null })),
    history: latin1Bytes(""),
  });

  test("accepts replies with complete revisions, and empty replies", () => {
    checkWatchReplies(log, watched, [reply(2, 0, 2), reply(3, 0, 0), reply(4, 2, 3)]);
    const end = { ...reply(5, 0, 0), outcome: Outcome.compacted };
    checkWatchReplies(log, watched, [reply(4, 0, 3), end]);
  });

  test("rejects a revision split across replies, and a lost change", () => {
    expect(() => checkWatchReplies(log, watched, [reply(2, 0, 1), reply(4, 1, 3)])).toThrow(
      "1 changes up to revision 2 are missing",
    );
    expect(() => checkWatchReplies(log, watched, [reply(5, 0, 3)])).toThrow(HistoryError);
  });
});
