/** Measures how long a cluster acknowledges no write after its leader is stopped. */

import { setTimeout as sleep } from "node:timers/promises";
import { KVMethods } from "../../../kvserver/api/etcd/gen/services.js";
import { Cluster, stores, withClient } from "../support/cluster.js";
import { retry, stopProcess } from "../support/processes.js";
import { measureRounds, valueBytes, type Plan, type Row, type Sample } from "../support/results.js";

const faults = [
  ["SIGKILL", "Crash (SIGKILL)"],
  ["SIGTERM", "Graceful shutdown (SIGTERM)"],
  ["SIGSTOP", "Hang (SIGSTOP)"],
] as const;

const putIntervalMs = 5;
/** Time under load before the fault, in which the node that was restarted last reconnects to its peers. */
const settleMs = 1_500;
const request = { key: Buffer.from("key"), value: Buffer.alloc(valueBytes) };

async function failOver(cluster: Cluster, signal: NodeJS.Signals, scale: number): Promise<Sample> {
  const [leader, follower] = await cluster.listLeaderFirst();
  const gapMs = await withClient(follower, async (call) => {
    const acknowledged: { sentAt: number; at: number }[] = [];
    // Puts do not wait for each other and are not retried, so the result depends on no client timeout or backoff.
    const timer = setInterval(() => {
      const sentAt = performance.now();
      call(KVMethods.Put, request).then(
        () => acknowledged.push({ sentAt, at: performance.now() }),
        () => {},
      );
    }, putIntervalMs);
    const waitForPut = (since = performance.now()): Promise<void> =>
      retry(async () => {
        if (!acknowledged.some(({ sentAt }) => sentAt > since))
          throw new Error(`${cluster.name} acknowledges no put`);
      });

    await sleep(settleMs * scale);
    await waitForPut();
    const first = acknowledged.length - 1;
    if (signal === "SIGSTOP") leader.child.kill(signal);
    else await stopProcess(leader.child, signal);
    // A signal is not delivered instantly, so the old leader might still commit the next put.
    await waitForPut(performance.now() + 4 * putIntervalMs);
    clearInterval(timer);
    const times = acknowledged.slice(first).map(({ at }) => at);
    return Math.max(...times.slice(1).map((at, i) => at - times[i]!));
  });
  await cluster.restart([leader]);
  return { gapMs };
}

export async function measure(plan: Plan): Promise<Row[]> {
  const clusters: Cluster[] = [];
  for (const { name } of stores) clusters.push(await Cluster.start(name));
  const rows: Row[] = [];
  for (const [signal, name] of faults)
    rows.push(
      await measureRounds(name, clusters, plan.failoverRounds, (cluster) =>
        failOver(cluster, signal, plan.scale),
      ),
    );
  return rows;
}
