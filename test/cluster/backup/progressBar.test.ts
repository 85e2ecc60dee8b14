/** Tests progress output to terminals and log files. */

import { expect, test } from "vitest";
import { run, Store } from "./support.js";

const directory = "/data";
const file = "/backup";
/** Clears the rest of the line on a terminal. */
const toEndOfLine = "\u001b[K";

async function someStore(): Promise<Store> {
  const store = await Store.create();
  for (let i = 0; i < 20; i++) await store.put(`key ${i}`, "v".repeat(500));
  await store.snapshot();
  await store.close();
  return store;
}

/** A clock that advances by `ms` each time it is read. */
function clockOf(ms: number): () => number {
  let now = 0;
  return () => (now += ms);
}

const bars = [
  ["verify", ["verify", directory]],
  ["backup", ["export", directory, file]],
] as const;

test.each(bars)(
  "a terminal shows a progress bar during a long %s and clears it afterwards",
  async (doing, argv) => {
    const { disk } = await someStore();
    const { code, err } = await run(disk, argv, { stderrIsTty: true, now: clockOf(1_000) });
    expect(code).toBe(0);
    const parts = err.replaceAll(toEndOfLine, "").split("\r");
    const shown = parts.filter((text) => text.startsWith(`${doing} [`));
    expect(shown.length).toBeGreaterThan(1);
    for (const line of shown) {
      expect(line).toMatch(/^\w+ \[#* *\] {1,4}\d+% {2}[\d.]+ \w+ of [\d.]+ \w+, [\d.]+ \w+\/s$/);
      expect(line.indexOf("]") - line.indexOf("[")).toBe(25);
    }
    expect(shown.at(-1)).toMatch(/100%/);
    // The bar is removed before anything else is written.
    expect(parts.at(-1)).not.toContain("[");
  },
);

test("a log file gets periodic progress lines", async () => {
  const { disk } = await someStore();
  const { err } = await run(disk, ["verify", directory], { now: clockOf(2_500) });
  const lines = err.split("\n").slice(0, -1);
  expect(lines.length).toBeGreaterThan(0);
  for (const line of lines) expect(line).toMatch(/^verify {1,4}\d+% {2}[\d.]+ \w+ of .*\/s$/);
});

test("a quick step shows no progress", async () => {
  const { disk } = await someStore();
  const { err } = await run(disk, ["verify", directory], { stderrIsTty: true });
  expect(err).toBe("");
});
