import type { Mutant } from "./mutant.js";

const layer = "recipes";
const controls = "clerk/recipes/queue/controls.ts";

/** Forced cancels and the rate limit. Their layer has no other suite, so the simulation itself must catch these. */
export const jobControlMutants: readonly Mutant[] = [
  {
    name: "job control: a forced cancel ignores a faster commit",
    breaks: "a job is both canceled and committed",
    layer,
    file: controls,
    from: "if (latest?.revision === entry.revision) return false;",
    to: "if (latest === undefined) return true;\nif (latest.revision === entry.revision) return false;",
  },
  {
    name: "job control: a forced cancel is not noticed",
    breaks: "the handler of a canceled job is not aborted",
    layer,
    file: "clerk/recipes/queue/worker.ts",
    from: 'if (event.type === "put") this.#cancel(event.value);',
    to: "",
  },
  {
    name: "job control: a counter has a fixed window",
    breaks: "an interval that spans two windows has more than `max` claims",
    layer,
    file: "clerk/recipes/queue/limiter.ts",
    from: "steps.put(counter.key, String(this.#limit.max), { ttlMs: this.#limit.windowMs });",
    to: "steps.add(counter.key, 1, { initialTtlMs: this.#limit.windowMs });",
  },
];
