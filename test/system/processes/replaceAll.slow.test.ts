/** Replaces every node of a cluster under load, growing and shrinking it along the way. */

import { setTimeout as sleep } from "node:timers/promises";
import { expect, test } from "vitest";
import type { Clerk } from "../../../clerk/index.js";
import { Appenders } from "../../support/backgroundLoad.js";
import { addNode, removeNode, replaceNode, settledVoters } from "../../support/clusterCalls.js";
import { callPauseMs } from "../../support/eventually.js";
import { startProcesses } from "../../support/fixtures.js";

/** `npm run soak -- members` sets this. */
const rounds = Number(process.env["MEMBER_ROUNDS"] ?? 1);

let clerk: Clerk;

/** Watches a counter and expects each value exactly once, in order, up to its final value. */
async function followCounter(fromRevision: number, over: { count: number }): Promise<number> {
  let seen = 0;
  for await (const event of clerk.watch("counter", { fromRevision })) {
    if (event.type !== "put") throw new Error(`the watch missed events: got ${event.type}`);
    expect(Number(event.value)).toBe(++seen);
    if (seen === over.count) return seen;
  }
  return seen;
}

test(
  `no write is lost and no event is missed while all nodes are replaced ${rounds} times`,
  async () => {
    const cluster = await startProcesses(3, ["snapshotLogBytes=100000"]);
    clerk = cluster.client;
    const { revision } = await clerk.put("counter", "0");
    const over = { now: false, count: Infinity };
    const appenders = new Appenders(clerk, 4, callPauseMs);
    const counting = (async () => {
      for (let count = 1; ; count++) {
        // Announce the final value first, because its event may arrive before the put's reply.
        if (over.now) over.count = count;
        await clerk.put("counter", `${count}`);
        if (over.count === count) return count;
        await sleep(callPauseMs);
      }
    })();
    const following = followCounter(revision + 1, over);
    for (let round = 0; round < rounds; round++)
      for (const id of await settledVoters(cluster)) await replaceNode(cluster, id);
    await addNode(cluster);
    await addNode(cluster);
    expect(await settledVoters(cluster)).toHaveLength(5);
    const [last, ...others] = await settledVoters(cluster);
    for (const id of others) await removeNode(cluster, id);
    expect(await settledVoters(cluster)).toEqual([last]);
    await addNode(cluster);
    await addNode(cluster);
    expect(await settledVoters(cluster)).toHaveLength(3);
    over.now = true;
    expect(await following).toBe(await counting);
    await appenders.finish();
    console.log(`${appenders.acknowledgedAt.length} appends, ${await counting} events`);
  },
  120_000 + rounds * 60_000,
);
