import type { CoreCluster } from "../../core/cores.js";
import { reliableNetwork } from "../../network.js";
import { electionMs } from "../seeds.js";
import { agree, countApplied, isCommittedAt, waitForLeader } from "./helpers.js";

const clients = 3;
const rounds = 20;
const maxPollMs = 20;
/** A client abandons a command after this time. */
const timeoutMs = 2_000;

/**
 * Clients propose commands while servers are disconnected, crashed and restarted at random.
 * No committed command may be lost. Returns the number of commands that clients saw committed.
 */
export function churn(cluster: CoreCluster): number {
  const { operatorPrng: prng, nodes, clock, kind } = cluster;
  const committed: [index: number, command: Uint8Array][] = [];
  let isOver = false;
  const poll = (command = kind.createCommand(), index = 0, sentAt = 0): void => {
    if (isOver) return;
    const isApplied = index > 0 && countApplied(cluster, index) > 0;
    if (isApplied && isCommittedAt(cluster, index, command)) committed.push([index, command]);
    const isDone = isApplied || (index > 0 && clock.now - sentAt > timeoutMs);
    const sentIndex = index || Math.max(...nodes.map((node) => node.propose([command])));
    const since = index === 0 ? clock.now : sentAt;
    clock.after(prng.between(0, maxPollMs), () =>
      isDone ? poll() : poll(command, sentIndex, since),
    );
  };
  const revive = (...revived: typeof nodes): void => {
    cluster.restart(...revived);
    cluster.connect(...revived);
  };
  for (let client = 0; client < clients; client++) poll();
  for (let round = 0; round < rounds; round++) {
    if (prng.chance(0.2)) cluster.disconnect(prng.pick(nodes));
    if (prng.chance(0.5)) revive(prng.pick(nodes));
    if (prng.chance(0.2)) cluster.crash(prng.pick(nodes));
    cluster.runFor(0.7 * electionMs);
  }
  // Crash the leader explicitly, in case the random faults never hit it.
  revive(...nodes);
  cluster.crash(waitForLeader(cluster));
  cluster.runFor(electionMs);
  isOver = true;
  cluster.network.tuning = reliableNetwork;
  revive(...nodes);
  agree(cluster, nodes.length);
  for (const [index, command] of committed)
    if (!isCommittedAt(cluster, index, command)) throw new Error(`the command at ${index} is lost`);
  return committed.length;
}
