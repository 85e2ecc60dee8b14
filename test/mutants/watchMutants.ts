import type { Mutant } from "./mutant.js";

const layer = "watch";

export const watchMutants: readonly Mutant[] = [
  {
    name: "watch skips a revision",
    breaks: "a watch that begins with a revision of the past leaves that one out",
    layer,
    file: "kvserver/watch/watchHub.ts",
    from: "from === 0 ? this.#revision : from - 1",
    to: "from === 0 ? this.#revision : Math.min(from, this.#revision)",
  },
  {
    name: "watch splits a revision",
    breaks: "a reply with events of the history may end within a revision",
    layer,
    file: "kvserver/watch/events.ts",
    from: "if (change.now.modRevision > revision) {",
    to: "if (change.now.modRevision >= revision) {",
  },
  {
    name: "watch is silent after a snapshot",
    breaks: "watchers are not told that a snapshot has brought changes that the history lacks",
    layer,
    file: "kvserver/watch/watchHub.ts",
    from: "return this.#groups.values();",
    to: "return [];",
  },
  {
    name: "slow watcher loses events",
    breaks: "a watcher that could take nothing for long gets the last events without those before",
    layer,
    file: "kvserver/watch/watchGroup.ts",
    from: "oldest === undefined || reached < oldest.after || ",
    to: "oldest === undefined || ",
  },
  {
    name: "watch trusts another history",
    breaks: "after a backup was restored, a watch goes on from a revision of the time before",
    layer,
    file: "kvserver/watch/watchHub.ts",
    from: "history.length > 0 && !equalBytes(history, clusterVersion.id)",
    to: "false",
  },
];
