import type { Mutant } from "./mutant.js";

const layer = "watch";

export const watchMutants: readonly Mutant[] = [
  {
    name: "watch skips a revision",
    breaks: "a watch from a past revision skips that revision",
    layer,
    file: "kvserver/watch/watchHub.ts",
    from: "from === 0 ? data.revision : Math.max(1, from - 1)",
    to: "from === 0 ? data.revision : Math.min(from, data.revision)",
  },
  {
    name: "watch splits a revision",
    breaks: "the historical events of one revision can be split across replies",
    layer,
    file: "kvserver/watch/watcher.ts",
    from: "this.#isWithinRevision = end.offset > 0;",
    to: "this.#isWithinRevision = false;",
  },
  {
    name: "watch is silent after a snapshot",
    breaks:
      "watchers are not notified when a snapshot installs changes that are not in the history",
    layer,
    file: "kvserver/watch/watchHub.ts",
    from: "if (watcher.scan === scan && !scan.isUpToDate(watcher)) this.#fallBehind(watcher);",
    to: "void watcher;",
  },
  {
    name: "slow watcher loses events",
    breaks:
      "a watcher that was blocked by backpressure receives later events but misses earlier ones",
    layer,
    file: "kvserver/watch/watcher.ts",
    from: "if (!this.#sendOrBuffer(all, allBytes, end)) return false;",
    to: "this.#sendOrBuffer(all, allBytes, end);",
  },
  {
    name: "watch trusts another history",
    breaks: "after a restore from backup, a watch resumes from a pre-restore revision",
    layer,
    file: "kvserver/watch/watchHub.ts",
    from: "history.length > 0 && !equalBytes(history, clusterVersion.id)",
    to: "false",
  },
  {
    name: "a watch that has caught up stays silent",
    breaks: "a live map waits for a heartbeat to reach a revision that changed other keys",
    layer,
    file: "kvserver/watch/watcher.ts",
    from: "!this.options.reportsCatchUp ||",
    to: "true ||",
  },
];
