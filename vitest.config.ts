import { defineConfig } from "vitest/config";

const all = "test/**/*.test.ts";
const files: Readonly<Record<string, string>> = {
  test: all,
  /** `npm test`: excludes the files of `npm run test:clusters`. */
  quick: all,
  /** Interop with C++ nodes. Requires a C++ compiler; see `npm run test:interop`. */
  interop: "test/interop/**/*.interop.ts",
  /** Nodes in network namespaces. Requires `unshare --net`; see `npm run soak -- network`. */
  netns: "test/process/network/*.netns.ts",
};

/** The server simulation replaces its process's global timers. */
const withoutTimers = ["test/sim/{servers,labs/kv}/*.test.ts"];
/** In-process tests that inject faults into whole clusters, or drive a browser. */
const slow = [
  "test/cli/doctor.test.ts",
  "test/kvserver/service/survival.test.ts",
  "test/ui/ui.test.ts",
];
/** Quick mode excludes the full-cluster fault and security tests. */
const getExcludes = (mode: string): string[] =>
  mode === "quick" ? ["test/{process,security}/**", ...withoutTimers, ...slow] : [];

export default defineConfig(({ mode }) => ({
  test: {
    // Meant to catch only hangs: a busy machine can be fifty times slower than an idle one.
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
          exclude: [...withoutTimers, ...getExcludes(mode)],
          isolate: false,
        },
      },
      {
        extends: true,
        test: {
          name: "simulated",
          include: files[mode] === all ? withoutTimers : [],
          exclude: getExcludes(mode),
          isolate: false,
        },
      },
    ],
  },
}));
