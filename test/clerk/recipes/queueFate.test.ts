import { expect, test } from "vitest";
import {
  decideFate,
  PostponeError,
  UnrecoverableError,
  type Fate,
  type RunReport,
} from "../../../clerk/recipes/queue/fate.js";

const outcomes = {
  returns: { status: "returned" },
  "is abandoned": { status: "abandoned" },
  throws: { status: "threw", error: new Error() },
  "gives up": { status: "threw", error: new UnrecoverableError() },
  postpones: { status: "threw", error: new PostponeError(1) },
  "times out": { status: "timedOut", error: new Error() },
} as const;
const calm = { hasStalled: false, wasInterrupted: false, lackedSpace: false, isSuspect: false };
const troubled = { hasStalled: true, wasInterrupted: true, lackedSpace: true };

test.each<[keyof typeof outcomes, Partial<RunReport>, first: Fate, last: Fate]>([
  ["returns", {}, "finished", "finished"],
  ["returns", troubled, "finished", "finished"],
  ["is abandoned", troubled, "released", "released"],
  ["is abandoned", { isSuspect: true }, "lost", "lost"],
  ["throws", { isSuspect: true, wasInterrupted: true }, "lost", "lost"],
  ["throws", { isSuspect: true }, "retried", "dead"],
  ["returns", { isSuspect: true, wasInterrupted: true }, "finished", "finished"],
  ["times out", {}, "retried", "dead"],
  ["times out", troubled, "retried", "dead"],
  ["gives up", troubled, "dead", "dead"],
  ["throws", {}, "retried", "dead"],
  ["throws", troubled, "lost", "lost"],
  ["throws", { wasInterrupted: true, lackedSpace: true }, "released", "released"],
  ["throws", { lackedSpace: true }, "skipped", "skipped"],
  ["postpones", { wasInterrupted: true, lackedSpace: true }, "postponed", "postponed"],
  ["postpones", { hasStalled: true }, "lost", "lost"],
])("a job that %s with %j is %s, or %s in its last attempt", (name, details, first, last) => {
  const report = { ...calm, ...details, outcome: outcomes[name] };
  const limits = { maxAttempts: 2, maxLosses: 2 };
  expect([0, 1].map((attempts) => decideFate(report, { attempts, losses: 0 }, limits))).toEqual([
    first,
    last,
  ]);
});
