import { expect, test } from "vitest";
import { readAhead } from "../../lib/readAhead.js";
import { deferred, type Deferred } from "../rpc/support.js";

/** A disk whose reads complete when the test calls `end`. */
class Disk {
  readonly begun: number[] = [];
  readonly bad = new Set<number>();
  readonly #gates: Deferred[] = [];

  readonly read = async (part: number): Promise<number> => {
    this.begun.push(part);
    await this.#gate(part).promise;
    if (this.bad.has(part)) throw new Error(`bad block ${part}`);
    return part;
  };

  end(part: number): void {
    this.#gate(part).resolve();
  }

  #gate(part: number): Deferred {
    return (this.#gates[part] ??= deferred());
  }
}

async function collect(parts: AsyncIterable<number>): Promise<number[]> {
  const found: number[] = [];
  for await (const part of parts) found.push(part);
  return found;
}

/** Returns whether `promise` is settled once all pending callbacks have run. */
async function isSettled(promise: Promise<unknown>): Promise<boolean> {
  let settled = false;
  promise.then(
    () => (settled = true),
    () => (settled = true),
  );
  await new Promise(setImmediate);
  return settled;
}

test("yields the parts in order, and nothing for a count of 0", async () => {
  expect(await collect(readAhead(4, async (part) => part * 10))).toEqual([0, 10, 20, 30]);
  expect(await collect(readAhead(0, async (part) => part))).toEqual([]);
});

test("prefetches exactly one part", async () => {
  const disk = new Disk();
  const parts = readAhead(3, disk.read);
  const first = parts.next();
  expect(disk.begun).toEqual([0, 1]);
  disk.end(0);
  expect(await first).toEqual({ done: false, value: 0 });
  expect(disk.begun).toEqual([0, 1]);
  void parts.next();
  await new Promise(setImmediate);
  expect(disk.begun).toEqual([0, 1, 2]);
});

test("a failure is reported only after the prefetch has completed", async () => {
  const disk = new Disk();
  disk.bad.add(0).add(1);
  const all = collect(readAhead(3, disk.read));
  disk.end(0);
  expect(await isSettled(all.catch(() => {}))).toBe(false);
  disk.end(1);
  await expect(all).rejects.toThrow("bad block 0");
});

test("stopping early waits for the read in flight", async () => {
  const disk = new Disk();
  const parts = readAhead(3, disk.read);
  const first = parts.next();
  disk.end(0);
  await first;
  const stopped = parts.return();
  expect(await isSettled(stopped)).toBe(false);
  disk.end(1);
  expect(await stopped).toEqual({ done: true, value: undefined });
});
