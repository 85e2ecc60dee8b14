import { expect, onTestFinished, test, vi } from "vitest";
import { Queue, type Job } from "../../../clerk/recipes/index.js";
import { Changes } from "../../../clerk/watch/changes.js";
import { eventually } from "../../support/eventually.js";
import { startCluster } from "./support.js";

/** Returns a function that counts the watch events which all Clerks have received since this call. */
function countEvents(): () => number {
  const next = vi.spyOn(Changes.prototype, "next");
  onTestFinished(() => next.mockRestore());
  return () =>
    next.mock.settledResults.reduce(
      (sum, { type, value }) => sum + (type === "fulfilled" ? (value?.events.length ?? 0) : 0),
      0,
    );
}

async function startQueue(jobCount: number) {
  const cluster = await startCluster();
  const queue = new Queue<number>(cluster.clerk(), "q");
  await Promise.all(Array.from({ length: jobCount }, (_, at) => queue.enqueue(at)));
  const work = (handler: (job: Job<number>) => unknown) =>
    new Queue<number>(cluster.clerk(), "q").work(handler, {
      concurrency: 2,
      ttlMs: 120_000,
      stopTimeoutMs: 0,
    });
  return { queue, work };
}

test("busy workers receive few events, and notice new jobs once they are idle", async () => {
  const [jobCount, workerCount] = [2_000, 8];
  const { queue, work } = await startQueue(jobCount);
  const getEventCount = countEvents();
  const seen: number[] = [];
  for (let at = 0; at < workerCount; at++) work(({ message }) => seen.push(message));
  await eventually("the backlog", async () => seen.length >= jobCount);
  // A watch reports three events per job.
  expect(getEventCount()).toBeLessThan((3 * jobCount * workerCount) / 3);
  await queue.enqueue(jobCount, { delayMs: 1 });
  await eventually("the new job", async () => seen.length > jobCount);
  expect([seen.length, new Set(seen).size]).toEqual([jobCount + 1, jobCount + 1]);
});

test("a worker without a free slot stops its watch, and others take its share in time", async () => {
  const jobCount = 3_000;
  const { work } = await startQueue(jobCount);
  const seen: number[] = [];
  let finish!: () => void;
  const finished = new Promise<void>((resolve) => (finish = resolve));
  onTestFinished(() => finish());
  for (let at = 0; at < 4; at++)
    work(({ message }) => {
      seen.push(message);
      return finished;
    });
  await eventually("all slots to be taken", async () => seen.length === 8);
  const getEventCount = countEvents();
  for (let at = 0; at < 2; at++) work(({ message }) => seen.push(message));
  await eventually("the backlog", async () => seen.length >= jobCount);
  expect(getEventCount()).toBeLessThan(3 * jobCount);
  const maxOvertakes = Math.max(...seen.map((message, at) => at - message));
  expect(maxOvertakes).toBeLessThan(1_500);
});

test("a trickle of urgent jobs does not make busy workers watch the queue", async () => {
  const [jobCount, workerCount] = [2_000, 8];
  const { queue, work } = await startQueue(jobCount);
  const getEventCount = countEvents();
  let runs = 0;
  const handle = async ({ message }: Job<number>): Promise<void> => {
    if (message % 20 === 0) await queue.enqueue(-1, { priority: "high" });
    runs++;
  };
  for (let at = 0; at < workerCount; at++) work(handle);
  await eventually("the backlog", async () => runs >= jobCount + jobCount / 20);
  expect(getEventCount()).toBeLessThan((3 * jobCount * workerCount) / 5);
});
