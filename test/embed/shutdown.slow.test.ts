import { once } from "node:events";
import { rm } from "node:fs/promises";
import { setTimeout as sleep } from "node:timers/promises";
import { expect, test } from "vitest";
import { cron, listSchedules, Queue } from "../../clerk/recipes/index.js";
import type { EmbeddedNode } from "../../embed/index.js";
import { eventually } from "../support/eventually.js";
import { tempDir } from "../support/tempDir.js";
import { start } from "./instances.js";

const getStatus = async (node: EmbeddedNode) => (await node.status())[0]!.status!;

/** Writes enough for an early snapshot, but not for a regular one. Returns the last index. */
async function age(node: EmbeddedNode): Promise<number> {
  for (let count = 0; count < 100; count++) await node.clerk.put("key", "x".repeat(15_000));
  return (await getStatus(node)).lastApplied;
}

test("each close leaves a snapshot, and keeps the log that a lagging follower would need", async () => {
  const compactedThrough: unknown[] = [];
  const info = (fields: object): void =>
    void ("through" in fields && compactedThrough.push(fields.through));
  const options = { dataDir: tempDir(), log: { info, debug() {}, warn() {}, error() {} } };
  let node = await start(options);
  for (let round = 0; round < 7; round++) {
    const lastIndex = await age(node);
    await node.close();
    node = await start(options);
    expect((await getStatus(node)).snapshotIndex).toBeGreaterThanOrEqual(lastIndex);
  }
  // Five rounds fit in the 8 MiB that a regular snapshot keeps.
  expect(compactedThrough.map(Boolean)).toEqual([false, false, false, false, false, true, true]);
});

test("a store takes a snapshot within about a minute after the writes have stopped", async () => {
  const node = await start({ dataDir: tempDir() });
  await age(node);
  const getIndex = async () => (await getStatus(node)).snapshotIndex;
  await expect.poll(getIndex, { interval: 1_000, timeout: 200_000 }).toBeGreaterThan(0);
});

test("close stores the results of the jobs and the cron run that finish meanwhile", async () => {
  const dataDir = tempDir();
  const node = await start({ dataDir });
  const queue = new Queue(node.clerk, "emails");
  let running = 0;
  const closing = new AbortController();
  const finishLate = async (): Promise<void> => {
    running++;
    await once(closing.signal, "abort");
    await sleep(200);
  };
  for (const message of "abcde") await queue.enqueue(message);
  queue.work(finishLate, { concurrency: 4 });
  cron(node.clerk, "report", "* * * * * *", finishLate);
  await eventually("all runs to start", async () => running === 5);
  closing.abort();
  await node.close();

  const { clerk } = await start({ dataDir });
  expect(await new Queue(clerk, "emails").counts()).toMatchObject({ waiting: 1, active: 0 });
  expect(await listSchedules(clerk)).toMatchObject([{ lastRun: { status: "succeeded" } }]);
});

test("a failed node does not wait for its jobs", async () => {
  const dataDir = tempDir();
  const node = await start({ dataDir });
  const queue = new Queue(node.clerk, "emails");
  const events: string[] = [];
  await queue.enqueue("a");
  const handler = async ({ signal }: { signal: AbortSignal }): Promise<void> => {
    events.push("started");
    await once(signal, "abort");
    await sleep(1_000);
    events.push("finished");
  };
  queue.work(handler, { onError() {} });
  await eventually("the job to start", async () => events.length > 0);
  await Promise.all([once(node, "error"), rm(dataDir, { recursive: true, maxRetries: 5 })]);
  expect(events).toEqual(["started"]);
});
