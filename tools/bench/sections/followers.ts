/** How much later a client of a follower learns of a change than a client of the leader. */

import { setTimeout as sleep } from "node:timers/promises";
import { Clerk } from "mprpc-raft/clerk";
import { Cluster, host } from "../support/cluster.js";
import { measureRounds, median, type Plan, type Row } from "../support/results.js";

/** Returns the latency of one change that `writer` makes and `observer` waits for, in ms. */
type Probe = (writer: Clerk, observer: Clerk) => Promise<number>;

const samplesPerRound = 100;
const warmUpSamples = 300;
/** Long enough for the observer to be waiting, and for the log to be quiet. */
const pauseMs = 20;

async function time(change: () => Promise<unknown>, observed: Promise<unknown>): Promise<number> {
  await sleep(pauseMs);
  const startMs = performance.now();
  const [endMs] = await Promise.all([observed.then(() => performance.now()), change()]);
  return endMs - startMs;
}

const probes: Readonly<Record<string, Probe>> = {
  async "From a holder's last put to the lock's next holder"(writer, observer) {
    const held = await writer.lock("contended");
    const next = observer.lock("contended");
    // The put keeps the log from being quiet.
    const release = () => writer.put("result", "").then(() => held.release());
    const ms = await time(release, next);
    await (await next).release();
    return ms;
  },
  async "From a rare put to its watch"(writer, observer) {
    const events = observer.watch("rare");
    await events.ready();
    const ms = await time(() => writer.put("rare", ""), events.next());
    await events.return();
    return ms;
  },
};

export async function measure({ rounds, scale }: Plan): Promise<Row[]> {
  const nodes = await (await Cluster.start("mprpc-raft")).listLeaderFirst();
  const connect = (at: number) => new Clerk(`${host}:${nodes[at]!.port}`, { discover: false });
  const writer = connect(0);
  const targets = ["leader", "follower"].map((name, at) => ({ name, observer: connect(at) }));
  const rows: Row[] = [];
  for (const [name, probe] of Object.entries(probes)) {
    const sample = async (observer: Clerk, count: number) => {
      const latencies: number[] = [];
      while (latencies.length < count * scale) latencies.push(await probe(writer, observer));
      return { ms: median(latencies) };
    };
    await sample(targets[1]!.observer, warmUpSamples);
    rows.push(
      await measureRounds(name, targets, rounds, ({ observer }) =>
        sample(observer, samplesPerRound),
      ),
    );
  }
  return rows;
}
