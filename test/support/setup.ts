import fc from "fast-check";
import { afterAll, afterEach } from "vitest";
import { closeAll } from "./cleanup.js";
import { injectStalls } from "./stalls.js";

// A random seed could fail an unrelated commit. The stage `sweeps` varies it.
fc.configureGlobal({ seed: Number(process.env["PROPERTY_SEED"] ?? 1) });

afterEach(closeAll);

if (process.env["STALLS"]) injectStalls(Number(process.env["STALLS"]));

// A worker runs one file at a time, and this module before each. See `CostReporter`.
const cpuBefore = process.cpuUsage();
// Vitest requires the first parameter to be a pattern.
// oxlint-disable-next-line no-empty-pattern
afterAll(({}, file) => {
  const { user, system } = process.cpuUsage(cpuBefore);
  file.meta.cpuMs = (user + system) / 1_000;
});
