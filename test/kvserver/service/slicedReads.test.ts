import { expect, test } from "vitest";
import { SlicedReads } from "../../../kvserver/service/slicedReads.js";

/** A simulated event loop, stepped one iteration at a time, with time-sliced reads. */
class Turns {
  now = 0;
  readonly done: string[] = [];
  readonly begun = new Set<string>();
  readonly #tasks: (() => void)[] = [];
  readonly #reads = new SlicedReads({
    now: () => this.now,
    setTimer: (_ms, task) => {
      this.#tasks.push(task);
      return () => {};
    },
  });

  read(name: string, slices: number, sliceMs: number): void {
    let left = slices;
    this.#reads.run(() => {
      this.now += sliceMs;
      if (--left === 0) this.done.push(name);
      return left === 0;
    });
  }

  /** Starts a read that takes `ms` in total and checks its time budget every 1/64 ms. */
  interruptibleRead(name: string, ms: number): void {
    let leftMs = ms;
    this.#reads.run((isTimeUp) => {
      this.begun.add(name);
      do {
        this.now += 1 / 64;
        leftMs -= 1 / 64;
      } while (leftMs > 0 && !isTimeUp());
      if (leftMs <= 0) this.done.push(name);
      return leftMs <= 0;
    });
  }

  /** Runs the next iteration and returns its duration, or 0 if none is scheduled. */
  next(): number {
    const start = this.now;
    for (const task of this.#tasks.splice(0)) task();
    return this.now - start;
  }
}

test("short reads are served immediately", () => {
  const turns = new Turns();
  for (let i = 0; i < 100; i++) turns.read(`${i}`, 1, 0.01);
  expect(turns.done.length).toBe(100);
});

test("a burst of reads leaves time for other calls", () => {
  const turns = new Turns();
  for (let i = 0; i < 100; i++) turns.read(`${i}`, 1, 1);
  expect(turns.now).toBeLessThan(10);
  while (turns.done.length < 100) {
    const tickMs = turns.next();
    expect(tickMs).toBeGreaterThan(0);
    expect(tickMs).toBeLessThan(10);
  }
  expect(turns.next()).toBe(0);
});

test("a short read waits for no more than a slice of each long one", () => {
  const turns = new Turns();
  turns.read("long", 100, 1);
  turns.read("longer", 200, 1);
  turns.read("short", 1, 1);
  while (turns.done.length < 1) turns.next();
  expect(turns.done).toEqual(["short"]);
  expect(turns.now).toBeLessThan(10);
  while (turns.done.length < 3) turns.next();
  expect(turns.done).toEqual(["short", "long", "longer"]);
});

test("on an idle node, a long read yields several times per millisecond", () => {
  const turns = new Turns();
  turns.interruptibleRead("long", 50);
  expect(turns.now).toBeLessThan(0.5);
  while (turns.done.length < 1) expect(turns.next()).toBeLessThan(0.5);
});

test("on a busy node, a long read gets half of the time", () => {
  const turns = new Turns();
  turns.interruptibleRead("long", 50);
  while (turns.done.length < 1) {
    turns.now += 2;
    turns.next();
  }
  expect(turns.now).toBeLessThan(105);
});

test("the number of large replies being built concurrently is bounded", () => {
  const turns = new Turns();
  for (let i = 0; i < 100; i++) turns.interruptibleRead(`${i}`, 1);
  while (turns.done.length < 100) {
    turns.next();
    expect(turns.begun.size - turns.done.length).toBeLessThanOrEqual(1);
  }
});

test("a short read does not wait for an interrupted one to finish", () => {
  const turns = new Turns();
  turns.interruptibleRead("long", 100);
  turns.interruptibleRead("short", 0.1);
  while (turns.done.length < 1) turns.next();
  expect(turns.done).toEqual(["short"]);
  expect(turns.now).toBeLessThan(10);
});
