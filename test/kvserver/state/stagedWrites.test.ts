import { expect, test } from "vitest";
import { StagedWrites } from "../../../kvserver/state/stagedWrites.js";
import { noBytes } from "../../../lib/bytes.js";
import type { KvEntry } from "../../../proto/keyValue.js";
import { noEntry } from "../../../proto/keyValueParts.js";

type Step = (staged: StagedWrites, name: string) => unknown;

const toRange = (from: string, to: string) => ({ key: Buffer.from(from), end: Buffer.from(to) });

/** Takes the first entry of a range, in which one key is stored. */
function readFirst(staged: StagedWrites, from: string, reverse: boolean): unknown {
  const stored = [{ ...noEntry, key: Buffer.from(`${from}~`), version: 1 }];
  return staged.applyTo({ next: () => stored.pop() ?? null }, toRange(from, "z"), reverse).next();
}

const steps: Record<string, Step> = {
  "range reads": (staged, name) => readFirst(staged, name, name.endsWith("0")),
  "range deletions": (staged, name) => staged.delete(toRange(name, `${name}\0`)),
  revocations: (staged, name) => staged.revoke(Buffer.from(name)),
};

/** Returns how often the staged entries are inspected, if each put is followed by `others`. */
function countInspections(count: number, others: readonly Step[]): number {
  const staged = new StagedWrites();
  let inspections = 0;
  const handler: ProxyHandler<KvEntry> = {
    get(entry, field: keyof KvEntry) {
      inspections++;
      return entry[field];
    },
  };
  const names = Array.from({ length: count }, (_, at) => `k${(at * 7_919) % count}`);
  for (const name of names) {
    const bytes = Buffer.from(name);
    for (const [key, lease] of [
      [bytes, bytes],
      [Buffer.from(`${name}/kept`), noBytes],
    ] as const)
      staged.put(new Proxy({ ...noEntry, key, lease, version: 1 }, handler));
    for (const step of others) step(staged, name);
  }
  return inspections;
}

test.each([
  ...Object.entries(steps).map(([name, step]) => [name, [step]] as const),
  ["all of them", Object.values(steps)] as const,
])("ten times the puts and %s cost at most twelve times as much", (_, others) => {
  expect(countInspections(1_000, others) / countInspections(100, others)).toBeLessThan(12);
});
