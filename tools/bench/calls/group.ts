/** What the groups of `npm run bench -- calls` have in common. */

import { randomUUID } from "node:crypto";
import { readFileSync } from "node:fs";
import { median } from "../support/results.js";

export interface GroupOptions {
  /** A built checkout. A group may use only the API that all compared versions have. */
  readonly checkout: string;
  /** Multiplies the duration of each measurement. */
  readonly scale: number;
  /** Whether the row with this name is to be measured. */
  readonly isSelected: (name: string) => boolean;
}

export interface CallRow {
  /** The call and its size, as in "put with a schema, 5 kB". */
  readonly name: string;
  readonly unit: "CPU µs" | "ms" | "MiB";
  readonly cost: number;
  /** The same work by hand or by a peer, in the same unit. */
  readonly reference?: { readonly name: string; readonly cost: number };
}

/** The export `measure` of a module in this folder. It runs in a process of its own for each checkout and round. */
export type Group = (options: GroupOptions) => AsyncIterable<CallRow>;

/** The number of items that gives an order about this size as JSON. */
export const orderSizes = { "300 B": 1, "5 kB": 45, "200 kB": 1_850 } as const;

export interface Order {
  id: string;
  status: "open" | "paid";
  total: number;
  createdAt: number;
  note: string | null;
  customer: { name: string; email: string; city: string };
  items: { sku: string; title: string; count: number; price: number; tags: string[] }[];
}

/** Returns a typed document with non-ASCII text. */
export function createOrder(itemCount: number): Order {
  return {
    id: randomUUID(),
    status: "open",
    total: 1_299,
    createdAt: Date.now(),
    note: null,
    customer: { name: "Zoë Müller", email: "zoe@example.com", city: "Łódź" },
    items: Array.from({ length: itemCount }, (_, at) => ({
      sku: `SKU-${100_000 + at}`,
      title: `Grüner Tee, 緑茶, tin ${at}`,
      count: 1 + (at % 5),
      price: 499 + at,
      tags: ["tea", "gift"],
    })),
  };
}

/** Returns the CPU time of this process's main thread. */
export function readMainThreadCpuMs(): number {
  return parseInt(readFileSync(`/proc/self/task/${process.pid}/schedstat`, "latin1"), 10) / 1e6;
}

/** Makes some calls, and returns their number. */
export type Batch = () => number | Promise<number>;

const sampleMs = 150;
const sampleCount = 3;

/** Runs the batches in turn, after a warm-up, and returns the median CPU time per call of each, in microseconds. */
export async function measureCpuUs(
  batches: readonly Batch[],
  scale: number,
  readCpuMs: () => number = readMainThreadCpuMs,
): Promise<number[]> {
  const samples = batches.map((): number[] => []);
  for (let round = 0; round <= sampleCount; round++)
    for (const [at, batch] of batches.entries()) {
      const [startMs, endsAt] = [readCpuMs(), performance.now() + sampleMs * scale];
      let calls = 0;
      do calls += await batch();
      while (performance.now() < endsAt);
      if (round > 0) samples[at]!.push(((readCpuMs() - startMs) * 1_000) / calls);
    }
  return samples.map(median);
}
