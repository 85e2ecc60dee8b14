import type { Reporter, TestModule } from "vitest/node";

declare module "vitest" {
  interface TaskMeta {
    /** Of a test file, including its imports, but not the processes that it starts. Set in `setup.ts`. */
    cpuMs?: number;
  }
}

const shownFiles = 10;

/** Prints the files that have taken the most CPU time, so that a costly new test shows at once. */
export default class CostReporter implements Reporter {
  onTestRunEnd(modules: readonly TestModule[]): void {
    if (modules.length <= shownFiles) return;
    const costs = modules.map((it) => ({ file: it.relativeModuleId, ms: it.meta().cpuMs ?? 0 }));
    const totalMs = costs.reduce((sum, { ms }) => sum + ms, 0);
    console.log(
      `The costliest files, of ${formatSeconds(totalMs)} of CPU time in the test workers:`,
    );
    for (const { file, ms } of costs.toSorted((a, b) => b.ms - a.ms).slice(0, shownFiles))
      console.log(`${formatSeconds(ms).padStart(9)}  ${file}`);
  }
}

function formatSeconds(ms: number): string {
  return `${(ms / 1_000).toFixed(1)} s`;
}
