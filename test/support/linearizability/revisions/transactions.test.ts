import { describe, expect, test } from "vitest";
import { Outcome } from "../../../../proto/keyValue.js";
import { HistoryError } from "../index.js";
import type { ChangeLog } from "./changeLog.js";
import {
  add,
  append,
  comparedFalse,
  counted,
  entry,
  found,
  createLog,
  ok,
  put,
  read,
  readCall,
  remove,
  revoke,
  steps,
  unchanged,
  write,
} from "./handMade.js";
import type { StoreCall } from "./storeCall.js";
import { checkTransactions } from "./transactions.js";

interface Case {
  readonly name: string;
  readonly log: ChangeLog;
  readonly calls: readonly StoreCall[];
}

const swap = {
  compares: [unchanged("a", 2)],
  operations: [put("a", "new")],
  otherwise: [read("a")],
};

const right: readonly Case[] = [
  { name: "nothing", log: createLog(), calls: [] },
  {
    name: "a two-key transaction that a read observes atomically",
    log: createLog([
      ["a", "1"],
      ["b", "2"],
    ]),
    calls: [
      write([0, 1], steps(put("a", "1"), put("b", "2")), ok(2)),
      readCall([2, 3], "b", ok(2, found(entry("b", "2", 2)))),
    ],
  },
  {
    name: "a second swap that observes the first",
    log: createLog([["a", "old"]], [["a", "new"]]),
    calls: [
      write([0, 1], steps(put("a", "old")), ok(2)),
      write([2, 5], swap, ok(3, found())),
      write([2, 5], swap, comparedFalse(3, found(entry("a", "new", 2, 3, 2)))),
    ],
  },
  {
    name: "appends, additions, deletions and rejections",
    log: createLog([["a", "x"]], [["a", "xy"]], [["n", "5"]], [["a", null]]),
    calls: [
      write([0, 1], steps(append("a", "x")), ok(2)),
      write([2, 3], steps(append("a", "y")), ok(3)),
      write([4, 5], steps(add("n", 5)), ok(4)),
      write([6, 7], steps(add("a", 5)), { ...ok(4), outcome: Outcome.notANumber }),
      write([8, 9], steps(remove("a", "c")), ok(5, counted(1))),
      write([10, 11], steps(remove("a", "c")), ok(5, counted(0))),
    ],
  },
  {
    name: "one indeterminate transaction that was applied, and one that was not",
    log: createLog([["a", "1"]]),
    calls: [write([0, 1], steps(put("a", "1"))), write([0, 1], steps(put("a", "2")))],
  },
  {
    name: "an indeterminate transaction that was applied late",
    log: createLog([["a", "1"]], [["a", "late"]]),
    calls: [write([0, 1], steps(put("a", "late"))), write([2, 3], steps(put("a", "1")), ok(2))],
  },
  {
    name: "two identical transactions, each applied once",
    log: createLog([["a", "x"]], [["a", "xx"]]),
    calls: [write([0, 1], steps(append("a", "x"))), write([0, 1], steps(append("a", "x")))],
  },
  {
    name: "keys that expire with their lease",
    log: createLog([["a", "1", 7]], [["a", null]], [["b", "1", 7]], [["b", null]]),
    calls: [
      write([0, 1], steps(put("a", "1", "lease7")), ok(2)),
      write([2, 3], steps(put("b", "1", "lease7")), ok(4)),
      write([4, 5], steps(revoke("lease7")), ok(5)),
      write([4, 5], steps(revoke("lease7")), ok(5)),
      write([6, 7], steps(put("a", "1", "lease7")), { ...ok(5), outcome: Outcome.leaseNotFound }),
    ],
  },
];

const wrong: readonly Case[] = [
  {
    name: "a partially applied transaction",
    log: createLog([["a", "1"]]),
    calls: [write([0, 1], steps(put("a", "1"), put("b", "2")), ok(2))],
  },
  {
    name: "two conflicting swaps that both succeeded",
    log: createLog([["a", "old"]], [["a", "new"]], [["a", "new"]]),
    calls: [
      write([0, 1], steps(put("a", "old")), ok(2)),
      write([2, 5], swap, ok(3, found())),
      write([2, 5], swap, ok(4, found())),
    ],
  },
  {
    name: "a compare that failed although it holds",
    log: createLog([["a", "old"]]),
    calls: [
      write([0, 1], steps(put("a", "old")), ok(2)),
      write([2, 3], swap, comparedFalse(2, found(entry("a", "old", 2)))),
    ],
  },
  {
    name: "a lost write",
    log: createLog(),
    calls: [write([0, 1], steps(put("a", "1")), ok(2))],
  },
  {
    name: "a write that no client requested",
    log: createLog([["a", "1"]]),
    calls: [],
  },
  {
    name: "a retried transaction that was evaluated again",
    log: createLog([["a", "x"]], [["a", "xx"]]),
    calls: [write([0, 1], steps(append("a", "x")), ok(3))],
  },
  {
    name: "an indeterminate transaction that was applied twice",
    log: createLog([["a", "x"]], [["a", "xx"]]),
    calls: [write([0, 1], steps(append("a", "x")))],
  },
  {
    name: "an indeterminate transaction that was applied before its call",
    log: createLog([["a", "1"]]),
    calls: [
      readCall([0, 1], "a", ok(2, found(entry("a", "1", 2)))),
      write([2, 3], steps(put("a", "1"))),
    ],
  },
  {
    name: "a revision order that contradicts real time",
    log: createLog([["a", "1"]], [["b", "1"]]),
    calls: [write([0, 1], steps(put("b", "1")), ok(3)), write([2, 3], steps(put("a", "1")), ok(2))],
  },
  {
    name: "a stale read of another key",
    log: createLog([["a", "1"]], [["b", "1"]]),
    calls: [
      write([0, 1], steps(put("a", "1")), ok(2)),
      write([2, 3], steps(put("b", "1")), ok(3)),
      readCall([4, 5], "a", ok(2, found(entry("a", "1", 2)))),
    ],
  },
  {
    name: "a read with a wrong version",
    log: createLog([["a", "1"]], [["a", "2"]]),
    calls: [
      write([0, 1], steps(put("a", "1")), ok(2)),
      write([2, 3], steps(put("a", "2")), ok(3)),
      readCall([4, 5], "a", ok(3, found(entry("a", "2", 2, 3, 1)))),
    ],
  },
  {
    name: "a deletion that counts one key too many",
    log: createLog([["a", "1"]], [["a", null]]),
    calls: [
      write([0, 1], steps(put("a", "1")), ok(2)),
      write([2, 3], steps(remove("a", "b")), ok(3, counted(2))),
    ],
  },
  {
    name: "a read in a transaction that misses its writes",
    log: createLog([["a", "1"]]),
    calls: [write([0, 1], steps(put("a", "1"), read("a")), ok(2, found(), found()))],
  },
  {
    name: "a key without a lease that vanishes",
    log: createLog([["a", "1"]], [["a", null]]),
    calls: [write([0, 1], steps(put("a", "1")), ok(2))],
  },
];

describe("checkTransactions", () => {
  test.each(right)("accepts $name", ({ log, calls }) => {
    checkTransactions(log, calls);
    checkTransactions(log, calls.toReversed());
  });

  test.each(wrong)("rejects $name", ({ log, calls }) => {
    expect(() => checkTransactions(log, calls)).toThrow(HistoryError);
    expect(() => checkTransactions(log, calls.toReversed())).toThrow(HistoryError);
  });

  test("reports the offending call and the violation", () => {
    const stale = readCall([2, 3], "a", ok(2, found()));
    const calls = [write([0, 1], steps(put("a", "1")), ok(2)), stale];
    expect(() => checkTransactions(createLog([["a", "1"]]), calls)).toThrow(
      /expected .*value:1.* at this revision: reader's read .*key:a.*, returned .*revision:2/,
    );
  });
});
