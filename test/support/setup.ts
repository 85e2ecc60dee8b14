import fc from "fast-check";
import { afterEach } from "vitest";
import { closeAll } from "./cleanup.js";

// A random seed could fail an unrelated commit. The stage `sweeps` varies it.
fc.configureGlobal({ seed: Number(process.env["PROPERTY_SEED"] ?? 1) });

afterEach(closeAll);
