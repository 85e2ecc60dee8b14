import type { Mutant } from "./mutant.js";

const layer = "jobs";
const controls = "clerk/recipes/queue/controls.ts";
const worker = "clerk/recipes/queue/worker.ts";

export const cancelMutants: readonly Mutant[] = [
  {
    name: "cancel ignores the claim",
    breaks: "a cancel without force deletes a running job",
    layer,
    file: controls,
    from: "erase(steps.check(getKeys(position).claim, null), position)",
    to: "erase(steps, position)",
  },
  {
    name: "cancel does not start over",
    breaks: "a cancel gives up when its job has moved",
    layer,
    file: controls,
    from: "if (latest?.revision === entry.revision) return false;",
    to: "if (latest !== undefined) return false;",
  },
  {
    name: "cancel deletes a dead letter",
    breaks: "a dead letter loses its message, but stays in the counts",
    layer,
    file: controls,
    from: 'fenced.compare(getKeys(record.position).due, "version", ">", 0);',
    to: "",
  },
  {
    name: "cancel notice is no lock key",
    breaks: "a forced cancel fails in a store that is low on memory",
    layer,
    file: controls,
    from: "position, { lease })",
    to: "position, { ttlMs: 1 })",
  },
  {
    name: "canceled job starts",
    breaks: "a job that is canceled between its claim and its start runs, and is never aborted",
    layer,
    file: worker,
    from: "if (this.#canceled.has(record.position)) return false;",
    to: "",
  },
  {
    name: "stopping worker misses cancels",
    breaks: "stop waits for a job that was canceled",
    layer,
    file: worker,
    from: "this.#followCancels(revision, lease.signal)",
    to: "this.#followCancels(revision, signal)",
  },
  {
    name: "cancel lost in a compaction",
    breaks: "a worker that was disconnected keeps running a canceled job",
    layer,
    file: worker,
    from: "if (await this.#config.store.has(getKeys(position).due, limits)) return;",
    to: "if (limits) return;",
  },
  {
    name: "committed run taken for canceled",
    breaks: "a compaction aborts a handler that continues after its commit",
    layer,
    file: worker,
    from: "results.includes(true) || this.#cancel(position)",
    to: "this.#cancel(position)",
  },
  {
    name: "cancel lost between two leases",
    breaks: "a canceled run keeps its slot after an outage",
    layer,
    file: worker,
    from: "this.#jobs.size === 0 || revision < this.#cancelsRevision",
    to: "true",
  },
  {
    name: "concurrent pause shortens another",
    breaks: "the last of several concurrent pauses wins",
    layer,
    file: controls,
    from: '.compare(pauseKey, "value", "<=", rank)',
    to: '.compare(pauseKey, "value", "=", rank)',
  },
  {
    name: "idle ignores retries",
    breaks: "a script ends before its job's next attempt",
    layer,
    file: "clerk/recipes/queue/counts.ts",
    from: "options.ignoreDelayed ? 0 : counts.delayed",
    to: "0",
  },
];
