/** What a run leaves behind: a report for people, and hints that make the next run faster. */

import { readFileSync, writeFileSync } from "node:fs";
import type { Mutant } from "./mutant.js";
import { mutants } from "./mutants.js";
import type { Failure } from "./runSuite.js";

export interface Outcome {
  /** An outcome is inconclusive if the tests also fail without the mutant, or if their runner crashes. */
  readonly status: "caught" | "survived" | "inconclusive";
  readonly failure?: Failure;
}

export interface Verdict extends Outcome {
  readonly mutant: Mutant;
  readonly seconds: number;
}

export const reportFile = "build/mutants.md";
export const hintsFile = "tools/mutants/caughtBy.json";

const maxMessageLength = 200;

function formatFailure({ failure }: Outcome): string {
  if (failure === undefined) return "no test failed";
  const message = failure.message.split("\n")[0]!.slice(0, maxMessageLength);
  return [failure.file, failure.test, message].filter(Boolean).join(" > ");
}

export function formatVerdict(verdict: Verdict): string {
  const { status, mutant, seconds } = verdict;
  return `${status}: ${mutant.name} (${seconds.toFixed(1)} s)\n    ${formatFailure(verdict)}`;
}

export function summarize(verdicts: readonly Verdict[], total: number): string {
  const caught = verdicts.filter(({ status }) => status === "caught");
  return `The tests caught ${caught.length} of ${total} mutants.`;
}

export function writeReport(verdicts: readonly Verdict[], total: number): void {
  const header = ["Mutant", "Bug", "Result", "First failure", "Seconds"];
  const rows = verdicts.map((verdict) => {
    const { mutant, status, seconds } = verdict;
    return [mutant.name, mutant.breaks, status, formatFailure(verdict), seconds.toFixed(1)];
  });
  const lines = [header, header.map(() => "---"), ...rows].map(
    (cells) => `| ${cells.map((cell) => cell.replaceAll(/[|<]/g, "\\$&")).join(" | ")} |`,
  );
  writeFileSync(reportFile, `# Mutants\n\n${summarize(verdicts, total)}\n\n${lines.join("\n")}\n`);
}

/** The test that caught a mutant last time. It runs first, so a missing or outdated hint only costs time. */
interface Hint {
  readonly file: string;
  /** A part of the test's name. Empty for all tests in the file. */
  readonly test: string;
}

/** Test names, by test file and then by mutant. */
type StoredHints = Record<string, Record<string, string>>;

/** Returns the hints by mutant name. */
export function readHints(): Map<string, Hint> {
  const stored = JSON.parse(readFileSync(hintsFile, "utf8")) as StoredHints;
  const hints = new Map<string, Hint>();
  for (const [file, tests] of Object.entries(stored))
    for (const [name, test] of Object.entries(tests)) hints.set(name, { file, test });
  return hints;
}

/** Records the test that caught a mutant, and drops the hints of mutants that no longer exist. */
export function updateHints({ mutant, status, failure }: Verdict): void {
  if (status !== "caught" || failure?.file === undefined) return;
  const hints = readHints().set(mutant.name, { file: failure.file, test: failure.test ?? "" });
  const stored: StoredHints = {};
  for (const { name } of mutants) {
    const hint = hints.get(name);
    if (hint !== undefined) (stored[hint.file] ??= {})[name] = hint.test;
  }
  writeFileSync(hintsFile, `${JSON.stringify(stored, null, 2)}\n`);
}
