import { format, resolveConfig } from "prettier";
import type { Mutant } from "./mutant.js";
import { mutants } from "./mutants.js";
import type { SuiteResult } from "./runSuite.js";
import { suiteNames, type SuiteName } from "./suites.js";

export interface Outcome {
  /** Null if the suite timed out. */
  readonly result: SuiteResult | null;
  readonly seconds: number;
}

export interface Verdict {
  readonly mutant: Mutant;
  readonly outcomes: Readonly<Partial<Record<SuiteName, Outcome>>>;
}

export const documentFile = "docs/evidence/mutants.md";

/** Maximum length of a failure message in the table. */
const maxMessage = 110;

const introduction = `# Mutants

A mutant breaks one rule of the source on purpose, to verify that the tests catch it. \`npm run mutate\`
runs up to three suites against each mutant, until one catches it. With \`-- --write\` it updates this page:

- **Seeds**: simulated clusters under random faults (\`test/sim/core/seeds.test.ts\`, or
  \`test/sim/servers/seeds.slow.test.ts\` for mutants outside the Raft core). The table shows the first error.
- **Scenarios**: the labs of MIT 6.5840 (\`test/sim/labs\`) and \`test/sim/core/scenarios.test.ts\`.
- **Rules**: the tests of individual rules and modules.

Times are measured to the first failure and include test runner startup. "-" means that the suite
did not catch the mutant or was not needed.
`;

export function isCaught({ result }: Outcome): boolean {
  return result === null || result.failure !== null;
}

export function getSurvivors(verdicts: readonly Verdict[]): string[] {
  return verdicts
    .filter(({ outcomes }) => !Object.values(outcomes).some(isCaught))
    .map(({ mutant }) => mutant.name);
}

function seconds(outcome: Outcome): string {
  return `${outcome.seconds.toFixed(1)} s`;
}

/** Formats a suite's outcome as a table cell. */
function cell(suite: SuiteName, outcome?: Outcome): string {
  if (outcome === undefined) return nothing;
  const { result } = outcome;
  if (result === null) return `timed out after ${seconds(outcome)}`;
  if (result.failure === null) return nothing;
  const { test, message } = result.failure;
  const reported = suite === "seeds" ? withoutEvent(message) : (test.split(":")[0] ?? test);
  return `${shortened(reported).replaceAll("|", "\\|")} (${seconds(outcome)})`;
}

/** Strips the event number and time from "seed 3, event 5261, 1234.567 ms: message". */
function withoutEvent(message: string): string {
  return message.replace(/, event \d+, [\d.]+ ms/, "");
}

function shortened(text: string): string {
  return text.length <= maxMessage ? text : `${text.slice(0, maxMessage)}...`;
}

/** Table columns: mutant name, bug description, and one result per suite. */
type Row = readonly string[];

const nothing = "-";

function rowOf({ mutant, outcomes }: Verdict): Row {
  const cells = suiteNames.map((suite) => cell(suite, outcomes[suite]));
  return [mutant.name, mutant.breaks, ...cells];
}

/** Parses the report's table into rows, keyed by mutant name. */
function rowsIn(page: string): Map<string, Row> {
  const rows = page
    .split("\n")
    .filter((line) => line.startsWith("|"))
    .map((line) =>
      line
        .split(/(?<!\\)\|/)
        .slice(1, -1)
        .map((text) => text.trim()),
    );
  return new Map(rows.map((row) => [row[0]!, row]));
}

/**
 * Returns the failure recorded in the report: a prefix of the test name, or of the error for the seeds suite. Null if
 * the suite did not catch the mutant.
 */
export function knownFailure(page: string, mutant: Mutant, suite: SuiteName): string | null {
  const text = rowsIn(page).get(mutant.name)?.[2 + suiteNames.indexOf(suite)] ?? nothing;
  if (text === nothing) return null;
  return text.replace(/(\.\.\.)? \([\d.]+ s\)$/, "").replaceAll("\\|", "|");
}

export function formatVerdict({ mutant, outcomes }: Verdict): string {
  const ran = suiteNames.filter((suite) => outcomes[suite] !== undefined);
  return [mutant.name, ...ran.map((suite) => `    ${suite}: ${cell(suite, outcomes[suite])}`)].join(
    "\n",
  );
}

function summaryOf(rows: readonly Row[]): string {
  const survivors = rows.filter((row) => row.slice(2).every((text) => text === nothing));
  if (survivors.length === 0) return `The tests catch all ${rows.length} mutants.`;
  return `Of ${rows.length} mutants, no test catches ${survivors.map(([name]) => name).join(", ")}.`;
}

function tableOf(rows: readonly Row[]): string {
  const head = [["Mutant", "Bug", "Seeds", "Scenarios", "Rules"], Array(5).fill("---")];
  return [...head, ...rows].map((row) => `| ${row.join(" | ")} |`).join("\n");
}

/** Returns the report with the rows for `verdicts` updated. */
export async function renewed(page: string, verdicts: readonly Verdict[]): Promise<string> {
  const rows = rowsIn(page);
  for (const verdict of verdicts) rows.set(verdict.mutant.name, rowOf(verdict));
  const known = mutants.flatMap(({ name, breaks }) => {
    const row = rows.get(name);
    return row === undefined ? [] : [[name, breaks, ...row.slice(2)]];
  });
  const text = `${introduction}\n${summaryOf(known)}\n\n${tableOf(known)}\n`;
  return format(text, { ...(await resolveConfig(documentFile)), parser: "markdown" });
}
