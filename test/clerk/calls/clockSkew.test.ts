import { afterEach, beforeEach, expect, onTestFinished, test, vi } from "vitest";
import { getSkewMs } from "../../../clerk/clock.js";
import { Clerk, type ClerkSettings } from "../../../clerk/index.js";
import { Queue } from "../../../clerk/recipes/index.js";
import { Wakeup } from "../../../clerk/recipes/task.js";
import { settled } from "../../support/virtualClock.js";
import { captureWarnings } from "../../support/warnings.js";
import { knownHarness } from "../harness.js";
import { startCluster } from "../recipes/support.js";

const trueMs = Date.UTC(2030, 0, 1);
let warnings: string[];

beforeEach(() => void (warnings = captureWarnings()));
afterEach(() => void vi.useRealTimers().restoreAllMocks());

/** The readings of the clocks during OpenSession, relative to `trueMs`. An older node reports none. */
interface Readings {
  readonly sent: number;
  readonly leader?: number;
  readonly received: number;
}

function connect(settings?: ClerkSettings) {
  const { clerk, nodes } = knownHarness(1, settings);
  const write = async ({ sent, leader, received }: Readings): Promise<void> => {
    const now = vi.spyOn(Date, "now").mockReturnValue(trueMs + sent);
    const put = clerk.put("a", "1");
    now.mockReturnValue(trueMs + received);
    const reply = { leader: 0, leader_time_ms: leader === undefined ? 0 : trueMs + leader };
    nodes[0]!.only.replyKv(reply);
    await settled();
    nodes[0]!.only.reply("OK");
    await put;
  };
  return { clerk, write };
}

const ahead = { sent: 120_000, leader: 0, received: 120_010 };

test("the skew is the distance from the leader's time to the round trip", () => {
  expect(getSkewMs(2_001, 0, 9_000)).toBe(2_001);
  expect(getSkewMs(-9_000, 0, -2_001)).toBe(-2_001);
});

test.each<[string, Readings]>([
  ["a clock that is 2 s ahead", { sent: 2_000, leader: 0, received: 2_000 }],
  ["a clock that is 2 s behind", { sent: -2_000, leader: 0, received: -2_000 }],
  ["a slow request", { sent: -60_000, leader: 0, received: 1 }],
  ["a slow reply or a stalled process", { sent: -1, leader: 0, received: 60_000 }],
  ["a clock that was corrected meanwhile", { sent: 60_000, leader: 0, received: 1 }],
  ["a reply without the time", { sent: 0, received: 0 }],
])("%s causes no warning", async (_name, readings) => {
  const { clerk, write } = connect();
  clerk.clock.now();
  await write(readings);
  expect(warnings).toEqual([]);
});

test("a Clerk with its own clock is not warned", async () => {
  const { clerk, write } = connect({ clock: { now: () => 0, setTimer: () => () => {} } });
  clerk.clock.now();
  await write(ahead);
  expect(warnings).toEqual([]);
});

test("fake timers and an advanced test cluster cause no warning", async () => {
  const cluster = await startCluster();
  await cluster.advanceTime(86_400_000);
  vi.useFakeTimers({ now: 0 });
  const plain = new Clerk(cluster.nodes);
  onTestFinished(() => plain.close());
  for (const clerk of [cluster.clerk(), plain])
    await new Queue(clerk, "jobs").enqueue(1, { delayMs: 1_000 });
  expect(warnings).toEqual([]);
});

// This test must be the last, because nothing warns after it.
test("a process is warned once, when it first uses the clock, which is not corrected", async () => {
  const [first, second] = [connect(), connect()];
  await first.write(ahead);
  await second.write(ahead);
  const wakeup = new Wakeup();
  const endless = wakeup.wait(new AbortController().signal, first.clerk.clock);
  wakeup.notify();
  await endless;
  expect(warnings).toEqual([]);
  for (const { clerk } of [first, first, second])
    expect(clerk.namespace("app/").clock.now()).toBe(trueMs + ahead.received);
  expect(warnings).toEqual([expect.stringContaining("120.0 s ahead of the leader's")]);
});
