/** Runs the tests against mutants. Exits with 1 if one survives. */
import { fork } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { parseArgs } from "node:util";
import { applyEdit, getEdits, type Mutant } from "./mutant.js";
import { mutants } from "./mutants.js";
import {
  documentFile,
  isCaught,
  knownFailure,
  formatVerdict,
  renewed,
  getSurvivors,
  type Outcome,
  type Verdict,
} from "./report.js";
import type { SuiteResult } from "./runSuite.js";
import { getSuiteFiles, suiteNames, type SuiteName } from "./suites.js";

/** A suite that exceeds this timeout is considered hung, which counts as catching the mutant. */
const maxSuiteMs = 900_000;
const runner = new URL("./runSuite.js", import.meta.url);
const usage = `usage: npm run mutate -- [--only TEXT] [--layer LAYER] [--write] [--check]

  --check        only check that the mutants still apply to the source; runs no tests
  --only TEXT    only mutants whose name contains TEXT
  --layer LAYER  one of ${[...new Set(mutants.map(({ layer }) => layer))].join(", ")}
  --write        record the results in ${documentFile}`;

/**
 * Runs a suite against the mutant `name`, or against the unmodified source.
 * @param test runs only this test.
 */
function run(layer: Mutant["layer"], suite: SuiteName, name = "", test = ""): Promise<Outcome> {
  const startedAt = performance.now();
  const child = fork(runner, [layer, suite, name, test], { stdio: "ignore" });
  let result: SuiteResult | null = null;
  let isOverdue = false;
  const watchdog = setTimeout(() => {
    isOverdue = true;
    child.kill("SIGKILL");
  }, maxSuiteMs);
  child.on("message", (message) => {
    result = message as SuiteResult;
  });
  return new Promise((resolve, reject) => {
    child.on("exit", (code) => {
      clearTimeout(watchdog);
      const seconds = (performance.now() - startedAt) / 1_000;
      if (result !== null || isOverdue) resolve({ result, seconds });
      else reject(new Error(`the runner for ${suite} exited with code ${code} and sent no result`));
    });
  });
}

const greenSuites = new Set<string>();

/** Verifies the baseline: the suite must pass on the unmodified source. */
async function assertBaselinePasses(layer: Mutant["layer"], suite: SuiteName): Promise<void> {
  const files = getSuiteFiles(layer, suite).join(" ");
  if (greenSuites.has(files)) return;
  const { result, seconds } = await run(layer, suite);
  const { failure, tests } = result ?? { failure: { test: "", message: "no result" }, tests: 0 };
  if (failure !== null)
    throw new Error(`without a mutant, ${files} fails: ${failure.test}: ${failure.message}`);
  greenSuites.add(files);
  console.log(`${tests} tests in ${files} pass without a mutant in ${seconds.toFixed(1)} s`);
}

/** Cached results, keyed by layer, suite and test name. */
const passAlone = new Map<string, boolean>();

/** Checks that a test passes in isolation on the unmodified source. Some tests depend on earlier ones. */
async function passesAlone(
  layer: Mutant["layer"],
  suite: SuiteName,
  test: string,
): Promise<boolean> {
  const key = [layer, suite, test].join(" ");
  const known = passAlone.get(key);
  if (known !== undefined) return known;
  const { result } = await run(layer, suite, "", test);
  const passes = result !== null && result.failure === null && result.tests > 0;
  passAlone.set(key, passes);
  return passes;
}

/** Runs a suite against a mutant, starting with the test that caught it last time. */
async function runAgainst(
  { name, layer }: Mutant,
  suite: SuiteName,
  known: string | null,
): Promise<Outcome> {
  if (suite !== "seeds" && known !== null && (await passesAlone(layer, suite, known))) {
    const outcome = await run(layer, suite, name, known);
    if (isCaught(outcome)) return outcome;
  }
  await assertBaselinePasses(layer, suite);
  return run(layer, suite, name);
}

/** Runs suites until one catches the mutant. */
async function judge(mutant: Mutant): Promise<Verdict> {
  const outcomes: Partial<Record<SuiteName, Outcome>> = {};
  // The rule tests are the fastest and catch most mutants, so they run first.
  const suites = suiteNames
    .toReversed()
    .filter((suite) => getSuiteFiles(mutant.layer, suite).length > 0)
    .map((suite) => ({ suite, known: knownFailure(page, mutant, suite) }));
  const haveNoticed = suites.filter(({ known }) => known !== null);
  for (const { suite, known } of new Set([...haveNoticed, ...suites])) {
    const outcome = await runAgainst(mutant, suite, known);
    outcomes[suite] = outcome;
    if (isCaught(outcome)) break;
  }
  return { mutant, outcomes };
}

/** Returns the reasons why a mutant cannot be run or reported. */
function findProblems(mutant: Mutant): string[] {
  const problems: string[] = [];
  if (mutants.find(({ name }) => name === mutant.name) !== mutant) problems.push("duplicate name");
  if (check && !page.includes(`| ${mutant.name} `))
    problems.push(`missing from ${documentFile}; run it with --write`);
  const sources = new Map<string, string>();
  try {
    for (const edit of getEdits(mutant))
      sources.set(
        edit.file,
        applyEdit(sources.get(edit.file) ?? readFileSync(edit.file, "utf8"), edit),
      );
  } catch (error) {
    problems.push((error as Error).message);
  }
  return problems.map((problem) => `"${mutant.name}": ${problem}`);
}

function chosenBy(name = "", layer?: string): Mutant[] {
  const chosen = mutants.filter(
    (mutant) => mutant.name.includes(name) && (layer ?? mutant.layer) === mutant.layer,
  );
  if (chosen.length === 0) throw new Error("no mutant matches the filter");
  return chosen;
}

function optionsOrEnd() {
  try {
    const { values } = parseArgs({
      options: {
        only: { type: "string" },
        layer: { type: "string" },
        write: { type: "boolean", default: false },
        check: { type: "boolean", default: false },
        help: { type: "boolean", short: "h", default: false },
      },
    });
    if (!values.help) return { ...values, chosen: chosenBy(values.only, values.layer) };
    console.log(usage);
  } catch (error) {
    console.error(`${(error as Error).message}\n${usage}`);
    return process.exit(2);
  }
  return process.exit(0);
}

const page = readFileSync(documentFile, "utf8");
const { write, check, chosen } = optionsOrEnd();
// A mutant that does not apply would fail its suite and count as caught.
const problems = chosen.flatMap(findProblems);
for (const problem of problems) console.error(problem);
if (problems.length > 0) process.exit(1);
if (check) {
  console.log(`All ${chosen.length} mutants apply.`);
  process.exit(0);
}
const verdicts: Verdict[] = [];
for (const mutant of chosen) {
  const verdict = await judge(mutant);
  verdicts.push(verdict);
  console.log(formatVerdict(verdict));
}
if (write) {
  // Re-read the report, since a concurrent run may have updated it.
  writeFileSync(documentFile, await renewed(readFileSync(documentFile, "utf8"), verdicts));
}
const survivors = getSurvivors(verdicts);
console.log(
  `The tests caught ${verdicts.length - survivors.length} of ${verdicts.length} mutants.`,
);
for (const name of survivors) console.log(`Mutant "${name}" survived.`);
if (survivors.length > 0) process.exitCode = 1;
