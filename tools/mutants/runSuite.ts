/**
 * Runs one suite against one mutant, until the first failure, and sends the result to the parent
 * process. A plugin changes the source while vitest loads it; the files on disk stay as they are.
 *
 *     node runSuite.js LAYER SUITE NAME TEST
 *
 * Only tests whose names contain TEST run. With an empty NAME, the source stays as it is.
 */
import { readdirSync, readFileSync } from "node:fs";
import { relative } from "node:path";
import { startVitest, type TestCase, type Vitest } from "vitest/node";
import { applyEdit, getEdits, type Edit, type Mutant } from "./mutant.js";
import { mutants } from "./mutants.js";
import { getSuiteFiles, type SuiteName } from "./suites.js";

/** Generous, so that tests don't time out on a busy machine. The parent process kills a hung suite. */
const maxTestMs = 600_000;

export interface SuiteResult {
  /** Null if all tests passed. */
  readonly failure: { readonly test: string; readonly message: string } | null;
  readonly tests: number;
}

function mutation(edits: readonly Edit[]): {
  name: string;
  enforce: "pre";
  transform: (code: string, id: string) => string | undefined;
} {
  return {
    name: "mutation",
    enforce: "pre",
    transform(code, id) {
      const file = relative(process.cwd(), id.split("?")[0]!);
      const here = edits.filter((edit) => edit.file === file);
      return here.length === 0 ? undefined : here.reduce(applyEdit, code);
    },
  };
}

function resultOf(vitest: Vitest): SuiteResult {
  let tests = 0;
  let failed: TestCase | undefined;
  for (const module of vitest.state.getTestModules()) {
    for (const error of module.errors())
      return broken(module.relativeModuleId, error.message, tests);
    for (const test of module.children.allTests()) {
      const { state } = test.result();
      if (state === "passed" || state === "failed") tests++;
      if (state === "failed") failed ??= test;
    }
  }
  if (failed !== undefined)
    return broken(failed.name, failed.result().errors?.[0]?.message ?? "", tests);
  const [unhandled] = vitest.state.getUnhandledErrors();
  if (unhandled !== undefined) return broken("unhandled", (unhandled as Error).message, tests);
  return { failure: null, tests };
}

function broken(test: string, message: string, tests: number): SuiteResult {
  return { failure: { test, message: message.split("\n")[0]! }, tests };
}

/** Shorter phrases occur in too many files. */
const minPhraseWords = 3;

/**
 * Returns the files that contain the longest phrase of the test's name, because importing a whole suite can take
 * minutes. The name of a parameterized test is nowhere in one piece.
 */
function narrowFiles(paths: string[], test: string): string[] {
  const sources = paths
    .flatMap((path) =>
      path.endsWith("/")
        ? readdirSync(path, { recursive: true, encoding: "utf8" }).map((file) => path + file)
        : path,
    )
    .filter((file) => file.endsWith(".test.ts"))
    .map((file) => ({ file, text: readFileSync(file, "utf8") }));
  const words = test.split(" ");
  for (let count = words.length; count >= Math.min(minPhraseWords, words.length); count--) {
    const phrases = words.slice(count - 1).map((_, at) => words.slice(at, at + count).join(" "));
    const matches = sources.filter(({ text }) => phrases.some((phrase) => text.includes(phrase)));
    if (matches.length > 0) return matches.map(({ file }) => file);
  }
  return paths;
}

async function main(): Promise<void> {
  const [layer, suite, name, test] = process.argv.slice(2);
  process.env["THOROUGH"] = "1";
  const mutant = mutants.find((each) => each.name === name);
  const files = narrowFiles(getSuiteFiles(layer as Mutant["layer"], suite as SuiteName), test!);
  const vitest = await startVitest(
    "test",
    files,
    {
      // Ignore the config file, whose projects would bypass the mutation plugin below.
      config: false,
      setupFiles: "test/support/setup.ts",
      watch: false,
      bail: 1,
      testNamePattern: test!.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&"),
      // Threads terminate with this process, even in an infinite loop.
      pool: "threads",
      maxWorkers: 1,
      testTimeout: maxTestMs,
      hookTimeout: maxTestMs,
      reporters: [{}],
    },
    { plugins: [mutation(mutant === undefined ? [] : getEdits(mutant))] },
  );
  const result = resultOf(vitest);
  await vitest.close();
  process.send!(result, () => process.exit(0));
}

await main();
