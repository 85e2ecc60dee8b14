/**
 * Runs tests against one mutant, until the first failure, and sends the result to the parent
 * process. A plugin changes the source while vitest loads it; the files on disk stay as they are.
 *
 *     node runSuite.js CACHE_DIRECTORY SELECTION_AS_JSON MUTANT
 *
 * With an empty MUTANT, the tests run against the unmodified source.
 */

import { relative } from "node:path";
import type { Plugin } from "vitest/config";
import { startVitest, type Vitest } from "vitest/node";
import { applyEdit, getEdits, type Edit } from "./mutant.js";
import { mutants } from "./mutants.js";

/** Generous, so that tests don't time out on a busy machine. The parent process kills a hung suite. */
const maxTestMs = 600_000;

export interface Selection {
  /** Test files or directories. */
  readonly files: readonly string[];
  /** Only tests whose names contain this text run. */
  readonly test: string;
}

export interface Failure {
  /** Absent if the failure can't be traced to one file. */
  readonly file?: string;
  /** Absent if the failure occurred outside a test. */
  readonly test?: string;
  readonly message: string;
}

export interface SuiteResult {
  /** Null if no test failed. */
  readonly failure: Failure | null;
  readonly passedTests: number;
}

function createMutationPlugin(edits: readonly Edit[]): Plugin {
  const findEdits = (id: string): Edit[] =>
    edits.filter(({ file }) => file === relative(process.cwd(), id.split("?")[0]!));
  return {
    name: "mutation",
    enforce: "pre",
    configureVitest(context) {
      // The cache is keyed by the text on disk, so a mutated file must bypass it, which `false` requests. Otherwise,
      // this run would load the original module, or later runs would load the mutated one.
      context.experimental_defineCacheKeyGenerator(({ id }) =>
        findEdits(id).length > 0 ? false : undefined,
      );
    },
    transform(code, id) {
      const here = findEdits(id);
      return here.length === 0 ? undefined : here.reduce(applyEdit, code);
    },
  };
}

function findFailure(vitest: Vitest): Failure | null {
  for (const module of vitest.state.getTestModules()) {
    const file = module.relativeModuleId;
    const [error] = module.errors();
    if (error !== undefined) return { file, message: error.message };
    const [test] = module.children.allTests("failed");
    if (test !== undefined)
      return { file, test: test.name, message: test.result().errors?.[0]?.message ?? "" };
  }
  const [unhandled] = vitest.state.getUnhandledErrors();
  if (unhandled === undefined) return null;
  return { message: `unhandled error: ${(unhandled as Error).message}` };
}

async function main(): Promise<void> {
  const [cacheDir, selection, name] = process.argv.slice(2);
  const { files, test } = JSON.parse(selection!) as Selection;
  process.env["THOROUGH"] = "1";
  const mutant = mutants.find((each) => each.name === name);
  const vitest = await startVitest(
    "test",
    [...files],
    {
      // Ignore the config file, whose projects would bypass the mutation plugin below.
      config: false,
      setupFiles: "test/support/setup.ts",
      watch: false,
      bail: 1,
      testNamePattern: test.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&"),
      // Threads terminate with this process, even in an infinite loop.
      pool: "threads",
      maxWorkers: 1,
      testTimeout: maxTestMs,
      hookTimeout: maxTestMs,
      reporters: [{}],
      experimental: { fsModuleCache: true, fsModuleCachePath: cacheDir! },
    },
    { plugins: [createMutationPlugin(mutant === undefined ? [] : getEdits(mutant))] },
  );
  const passed = vitest.state
    .getTestModules()
    .flatMap((module) => [...module.children.allTests("passed")]);
  const result: SuiteResult = { failure: findFailure(vitest), passedTests: passed.length };
  await vitest.close();
  process.send!(result, () => process.exit(0));
}

await main();
