import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { FrameWatch } from "../../../rpc/connection/frameWatch.js";
import { maxTransferMs } from "../../../rpc/options.js";
import { useFakeTimers, useRealTimers } from "../../support/fakeTimers.js";

const timeoutMs = 100;
const reader = { framesRead: 0, midFrame: true, frameBytes: 0, paused: false };
let stuck = 0;
let watch: FrameWatch;

beforeEach(() => {
  useFakeTimers();
  Object.assign(reader, { framesRead: 0, midFrame: true, frameBytes: 0, paused: false });
  stuck = 0;
  watch = new FrameWatch(reader, timeoutMs, () => stuck++);
  watch.onChunk();
});
afterEach(() => {
  watch.stop();
  useRealTimers();
});

test("a frame that stays incomplete is reported once, even if bytes still trickle in", () => {
  for (let ms = 0; ms < timeoutMs - 1; ms++) {
    vi.advanceTimersByTime(1);
    watch.onChunk();
  }
  expect(stuck).toBe(0);
  vi.advanceTimersByTime(1_000);
  expect(stuck).toBe(1);
});

test("after a long process pause, the frame still gets time to be read", () => {
  // A timer that became overdue during the pause fires only once.
  vi.advanceTimersToNextTimer();
  expect(stuck).toBe(0);
  Object.assign(reader, { framesRead: 1, midFrame: false });
  vi.advanceTimersByTime(1_000);
  expect(stuck).toBe(0);
  expect(vi.getTimerCount()).toBe(0);
});

test("the timeout restarts with each complete frame, and while the reader is paused", () => {
  for (let round = 0; round < 20; round++) {
    vi.advanceTimersByTime(timeoutMs * 0.75);
    reader.framesRead++;
  }
  reader.paused = true;
  vi.advanceTimersByTime(10 * timeoutMs);
  reader.paused = false;
  expect(stuck).toBe(0);
  vi.advanceTimersByTime(2 * timeoutMs);
  expect(stuck).toBe(1);
});

test("a large frame gets extra time for its bytes on the slowest supported link", () => {
  reader.frameBytes = 4 << 20;
  vi.advanceTimersByTime(maxTransferMs(reader.frameBytes) + timeoutMs - 1);
  expect(stuck).toBe(0);
  vi.advanceTimersByTime(timeoutMs);
  expect(stuck).toBe(1);
});

test("stop leaves no timer", () => {
  watch.stop();
  expect(vi.getTimerCount()).toBe(0);
});
