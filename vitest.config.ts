import { defineConfig } from "vitest/config";

const all = "test/**/*.test.ts";
const files: Readonly<Record<string, string>> = {
  test: all,
  /** For `npm test`: without those of `npm run test:clusters`. */
  quick: all,
  /** C++ nodes beside this project's: needs a C++ compiler, see `npm run test:interop`. */
  interop: "test/interop/**/*.interop.ts",
  /** Nodes in network namespaces: needs `unshare --net`, see `npm run soak -- network`. */
  netns: "test/process/network/*.netns.ts",
};

/** The simulation of servers replaces the timers of its process. */
const withoutTimers = ["test/sim/{servers,labs/kv}/*.test.ts"];
/** What a mode leaves out of its files: clusters of whole nodes under faults and attacks. */
const excludedIn = (mode: string): string[] =>
  mode === "quick" ? ["test/{process,security}/**", ...withoutTimers] : [];

export default defineConfig(({ mode }) => ({
  test: {
    // Only a test that hangs takes so long: a busy machine can be fifty times slower than an idle one.
    testTimeout: 300_000,
    hookTimeout: 300_000,
    // Many tests mostly wait, so four workers keep two cores busy.
    maxWorkers: 4,
    globalSetup: "test/support/nodeBundle.ts",
    setupFiles: "test/support/setup.ts",
    projects: [
      {
        extends: true,
        // Starting a process for each file would take longer than most tests.
        test: {
          name: "shared",
          include: [files[mode]!],
          exclude: [...withoutTimers, ...excludedIn(mode)],
          isolate: false,
        },
      },
      {
        extends: true,
        test: {
          name: "simulated",
          include: files[mode] === all ? withoutTimers : [],
          exclude: excludedIn(mode),
          isolate: false,
        },
      },
    ],
  },
}));
