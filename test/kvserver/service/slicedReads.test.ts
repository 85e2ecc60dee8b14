import { expect, test } from "vitest";
import { SlicedReads } from "../../../kvserver/service/slicedReads.js";

/** A simulated event loop, stepped one iteration at a time, with time-sliced reads. */
class SimulatedEventLoop {
  now = 0;
  readonly done: string[] = [];
  readonly started = new Set<string>();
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
      this.started.add(name);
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
  const ticks = new SimulatedEventLoop();
  for (let i = 0; i < 100; i++) ticks.read(`${i}`, 1, 0.01);
  expect(ticks.done.length).toBe(100);
});

test("a burst of reads leaves time for other calls", () => {
  const ticks = new SimulatedEventLoop();
  for (let i = 0; i < 100; i++) ticks.read(`${i}`, 1, 1);
  expect(ticks.now).toBeLessThan(10);
  while (ticks.done.length < 100) {
    const tickMs = ticks.next();
    expect(tickMs).toBeGreaterThan(0);
    expect(tickMs).toBeLessThan(10);
  }
  expect(ticks.next()).toBe(0);
});

test("a short read waits for no more than a slice of each long one", () => {
  const ticks = new SimulatedEventLoop();
  ticks.read("long", 100, 1);
  ticks.read("longer", 200, 1);
  ticks.read("short", 1, 1);
  while (ticks.done.length < 1) ticks.next();
  expect(ticks.done).toEqual(["short"]);
  expect(ticks.now).toBeLessThan(10);
  while (ticks.done.length < 3) ticks.next();
  expect(ticks.done).toEqual(["short", "long", "longer"]);
});

test("on an idle node, a long read yields several times per millisecond", () => {
  const ticks = new SimulatedEventLoop();
  ticks.interruptibleRead("long", 50);
  expect(ticks.now).toBeLessThan(0.5);
  while (ticks.done.length < 1) expect(ticks.next()).toBeLessThan(0.5);
});

test("on a busy node, a long read gets half of the time", () => {
  const ticks = new SimulatedEventLoop();
  ticks.interruptibleRead("long", 50);
  while (ticks.done.length < 1) {
    ticks.now += 2;
    ticks.next();
  }
  expect(ticks.now).toBeLessThan(105);
});

test("the number of large replies being built concurrently is bounded", () => {
  const ticks = new SimulatedEventLoop();
  for (let i = 0; i < 100; i++) ticks.interruptibleRead(`${i}`, 1);
  while (ticks.done.length < 100) {
    ticks.next();
    expect(ticks.started.size - ticks.done.length).toBeLessThanOrEqual(1);
  }
});

test("a short read does not wait for an interrupted one to finish", () => {
  const ticks = new SimulatedEventLoop();
  ticks.interruptibleRead("long", 100);
  ticks.interruptibleRead("short", 0.1);
  while (ticks.done.length < 1) ticks.next();
  expect(ticks.done).toEqual(["short"]);
  expect(ticks.now).toBeLessThan(10);
});
