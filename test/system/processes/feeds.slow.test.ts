/** Feeds on real processes: under faults, and through the tools that copy a store. */

import path from "node:path";
import { expect, it } from "vitest";
import { ClerkError, Feed, toKey, type Clerk } from "../../../clerk/index.js";
import { command as backup } from "../../../cli/backup.js";
import { command as kv } from "../../../cli/kv.js";
import { command as restore } from "../../../cli/restore.js";
import { BackgroundLoad } from "../../support/backgroundLoad.js";
import { callPauseMs, eventually, waitTimeoutMs } from "../../support/eventually.js";
import { checkFeedHistory, type FeedAppend, type SeenEntry } from "../../support/feedHistory.js";
import { startProcesses } from "../../support/fixtures.js";
import type { ProcessCluster } from "../../support/processCluster.js";
import { runInTerminal } from "../../support/terminal.js";

const historyBytes = 65_536;

const openFeed = (clerk: Clerk) => new Feed<string>(clerk, "events");

/** Follows until its Clerk is closed. `ended` resolves to the error that ends the loop. */
function startFollower(clerk: Clerk, after: number) {
  const seen: SeenEntry[] = [];
  const follow = async (): Promise<void> => {
    for await (const entry of openFeed(clerk).follow({ after })) seen.push(entry);
  };
  const follower = { after, seen, isRunning: true };
  const ended = follow().catch((error: unknown) => error);
  void ended.finally(() => (follower.isRunning = false));
  return Object.assign(follower, { ended });
}

/** Starts two appenders for each Clerk, so that their writes also share batches. */
function startAppenders(clerks: readonly Clerk[], appends: FeedAppend[]): BackgroundLoad[] {
  let now = 0;
  const append = async (clerk: Clerk, value: string): Promise<void> => {
    const calledAt = now++;
    const outcome = await openFeed(clerk).append(value).catch(toOutcome);
    appends.push({ value, calledAt, returnedAt: now++, outcome });
  };
  return [...clerks, ...clerks].map(
    (clerk, appender) =>
      new BackgroundLoad((step) => append(clerk, `${appender}.${step}`), callPauseMs),
  );
}

function toOutcome(error: unknown): FeedAppend["outcome"] {
  if (!(error instanceof ClerkError)) throw error;
  return error.mayHaveHappened ? "unknown" : "failed";
}

/** Overflows the history, and checks that all earlier revisions are gone. */
async function compact(clerk: Clerk): Promise<void> {
  const { revision } = await clerk.put("filler", "");
  for (let n = 0; n < 4; n++) await clerk.put("filler", "x".repeat(historyBytes));
  await expect(clerk.get("filler", { revision })).rejects.toMatchObject({ code: "COMPACTED" });
}

/** Returns a Clerk that can't fail over. */
function pinTo(cluster: ProcessCluster, id: number): Clerk {
  return cluster.clerk({ discover: false }, [cluster.nodes[id]!]);
}

it("appends once and in order, and followers miss nothing, across leader kills and compactions", async () => {
  const cluster = await startProcesses(3, ["snapshotLogBytes=200000", "trailingEntries=50"]);
  const { client } = cluster;
  const feed = openFeed(client);
  await client.setRetention({ maxBytes: historyBytes });
  const appends: FeedAppend[] = [];
  const appenders = startAppenders([cluster.clerk(), cluster.clerk(), cluster.clerk()], appends);
  cluster.defer(() => Promise.allSettled(appenders.map((appender) => appender.stop())));
  const appendMore = () => Promise.all(appenders.map((appender) => appender.more(5)));
  const followers = [startFollower(cluster.clerk(), 0)];

  const kills = 3;
  for (let kill = 0; kill < kills; kill++) {
    await appendMore();
    const leader = await cluster.leader();
    // This follower is cut off while its node is down, so it must resume from before the compaction.
    const pinned = startFollower(pinTo(cluster, leader), (await feed.lastId()) - 3);
    followers.push(pinned);
    await eventually("the follower to begin", async () => pinned.seen.length > 3);
    await cluster.stop(leader);
    await cluster.leader();
    await appendMore();
    await compact(client);
    expect(pinned.seen.at(-1)!.id).toBeLessThan(await feed.lastId());
    cluster.start(leader);
    await eventually("the node to return", async () => (await cluster.status(leader)) !== null);
  }
  await Promise.all(appenders.map((appender) => appender.stop()));

  const stored = await feed.list().toArray();
  await eventually("the followers to catch up", async () =>
    followers.every(({ seen, isRunning }) => !isRunning || seen.at(-1)?.id === stored.length),
  );
  for (const { isRunning, ended } of followers) if (!isRunning) throw await ended;
  expect(checkFeedHistory({ appends, followers, stored })).toEqual([]);
  const acknowledged = appends.filter(({ outcome }) => typeof outcome === "number");
  expect(acknowledged.length).toBeGreaterThan(appends.length / 2);
  expect(cluster.counts.failovers).toBeGreaterThanOrEqual(kills);
  expect(cluster.unexpectedExits).toEqual([]);
});

it("IDs survive trimming, export and import, and a restore, which ends a running follower", async () => {
  const cluster = await startProcesses(1);
  const { client, nodesFile, dataDir } = cluster;
  const feed = openFeed(client);
  const emptied = new Feed<string>(client, "emptied");
  for (const value of "abc") await Promise.all([feed.append(value), emptied.append(value)]);
  await feed.trim({ keep: 1 });
  await emptied.trim({ keep: 0 });
  async function expectIds(): Promise<void> {
    expect(await feed.list().toArray()).toEqual([{ id: 3, value: "c" }]);
    expect([await feed.append("d"), await emptied.append("d")]).toEqual([4, 4]);
  }
  async function run(...[command, args]: Parameters<typeof runInTerminal>): Promise<void> {
    expect(await runInTerminal(command, [...args, "-f", nodesFile])).toMatchObject({ code: 0 });
  }
  const backupFile = path.join(cluster.dir, "backup");
  const exportFile = path.join(cluster.dir, "export");
  const patient = ["--timeout", `${waitTimeoutMs}`];
  await run(backup, [backupFile]);
  await run(kv, ["export", "--output", exportFile, ...patient]);
  await expectIds();

  for (const name of ["events", "emptied"]) await client.deleteRange({ prefix: toKey(name) });
  expect(await feed.lastId()).toBe(0);
  await run(kv, ["import", exportFile, ...patient]);
  await expectIds();

  const follower = openFeed(cluster.clerk()).follow({ after: 3 });
  expect((await follower.next()).value).toEqual({ id: 4, value: "d" });
  const ended = follower.next().catch((error: unknown) => error);
  await cluster.wipe(0);
  await run(restore, [backupFile, "--data-dir", dataDir]);
  cluster.start(0);
  await expectIds();
  expect(await ended).toMatchObject({
    code: "TRIMMED",
    message: expect.stringContaining("a backup was restored"),
  });
});
