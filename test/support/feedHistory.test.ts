import { expect, test } from "vitest";
import { checkFeedHistory, type FeedAppend, type FeedHistory } from "./feedHistory.js";

/** Parses entries such as "1a 2b". */
const parse = (text: string) =>
  text.split(" ").map((entry) => ({ id: Number(entry[0]), value: entry[1]! }));

/** Appends "a", "b" and so on, one after the other. */
const inSequence = (...outcomes: FeedAppend["outcome"][]): FeedAppend[] =>
  outcomes.map((outcome, at) => ({
    value: "abc"[at]!,
    calledAt: 2 * at,
    returnedAt: 2 * at + 1,
    outcome,
  }));

const following = (seen: string, after = 0) => ({ followers: [{ after, seen: parse(seen) }] });

const valid: FeedHistory = {
  appends: inSequence(1, 2, 3),
  followers: [],
  stored: parse("1a 2b 3c"),
};

test.each<[string, Partial<FeedHistory>]>([
  ["a follower from the start", following("1a 2b 3c")],
  ["a follower from a cursor", following("3c", 2)],
  ["an unknown outcome that is lost", { appends: inSequence(1, "unknown"), stored: parse("1a") }],
  [
    "an unknown outcome that is applied late",
    { appends: inSequence("unknown", 1), stored: parse("1b 2a") },
  ],
  [
    "concurrent appends in any order",
    { appends: inSequence(2, 1).map((it) => ({ ...it, calledAt: 0 })), stored: parse("1b 2a") },
  ],
])("accepts %s", (_, change) => {
  expect(checkFeedHistory({ ...valid, ...change })).toEqual([]);
});

test.each<[string, Partial<FeedHistory>]>([
  ["entry 3 has ID 4", { appends: inSequence(1, 2, 4), stored: parse("1a 2b 4c") }],
  ["c is stored twice", { appends: inSequence(1, 2, "unknown"), stored: parse("1a 2b 3c 4c") }],
  ["x was never appended", { stored: parse("1a 2b 3c 4x") }],
  ["c is stored although its append failed", { appends: inSequence(1, 2, "failed") }],
  ["c got ID 3, but is stored under none", { stored: parse("1a 2b") }],
  ["c got ID 2, but is stored under 3", { appends: inSequence(1, 2, 2) }],
  ["c has overtaken b", { appends: inSequence(1, 3, 2), stored: parse("1a 2c 3b") }],
  ["follower 0 got 3=c instead of 2=b", following("1a 3c")],
  ["follower 0 got 2=b instead of 3=c", following("1a 2b 2b 3c")],
  ["follower 0 got 2=x instead of 2=b", following("1a 2x 3c")],
  ["follower 0 got nothing instead of 3=c", following("1a 2b")],
  ["follower 0 got 4=x instead of nothing", following("3c 4x", 2)],
])("reports that %s", (violation, change) => {
  expect(checkFeedHistory({ ...valid, ...change })).toEqual([violation]);
});
