import { agree, countApplied, isCommittedAt, waitForLeader } from "./helpers.js";
import { electionMs } from "../seeds.js";
import type { CoreCluster } from "../../core/cores.js";
import { calmNetwork } from "../../network.js";

const clients = 3;
const rounds = 20;
/** A client looks for progress again after this time. */
const clientMs = 20;
/** A client gives a command up after this time. */
const patienceMs = 2_000;

interface Client {
  command: Uint8Array;
  index: number;
  proposedAt: number;
}

/**
 * Clients propose commands while servers are disconnected, crashed and restarted at random.
 * Committed commands must stay. Returns the number of commands that clients saw committed.
 */
export function churn(cluster: CoreCluster): number {
  const seen: Client[] = [];
  const state = { isOver: false };
  for (let client = 0; client < clients; client++) live(cluster, state, seen);
  for (let round = 0; round < rounds; round++) {
    disturb(cluster);
    cluster.runFor(0.7 * electionMs);
  }
  // Random faults may spare the leader.
  cluster.restart(...cluster.nodes);
  cluster.connect(...cluster.nodes);
  cluster.crash(waitForLeader(cluster));
  cluster.runFor(electionMs);
  state.isOver = true;
  cluster.network.tuning = calmNetwork;
  cluster.restart(...cluster.nodes);
  cluster.connect(...cluster.nodes);
  agree(cluster, cluster.nodes.length);
  for (const { index, command } of seen)
    if (!isCommittedAt(cluster, index, command))
      throw new Error(`a client's command at ${index} is lost`);
  return seen.length;
}

function disturb(cluster: CoreCluster): void {
  const { operatorPrng: prng, nodes } = cluster;
  if (prng.chance(0.2)) cluster.disconnect(prng.pick(nodes));
  if (prng.chance(0.5)) {
    const node = prng.pick(nodes);
    cluster.restart(node);
    cluster.connect(node);
  }
  if (prng.chance(0.2)) cluster.crash(prng.pick(nodes));
}

function live(cluster: CoreCluster, state: { readonly isOver: boolean }, seen: Client[]): void {
  const { clock } = cluster;
  const client: Client = { command: cluster.kind.createCommand(), index: 0, proposedAt: 0 };
  const look = (): void => {
    if (state.isOver) return;
    if (client.index > 0 && countApplied(cluster, client.index) > 0) {
      if (isCommittedAt(cluster, client.index, client.command)) seen.push({ ...client });
      renew(cluster, client);
    } else if (client.index > 0 && clock.now - client.proposedAt > patienceMs) {
      renew(cluster, client);
    } else if (client.index === 0) {
      client.index = Math.max(...cluster.nodes.map((node) => node.propose([client.command])));
      client.proposedAt = clock.now;
    }
    clock.after(cluster.operatorPrng.between(0, clientMs), look);
  };
  look();
}

function renew(cluster: CoreCluster, client: Client): void {
  client.command = cluster.kind.createCommand();
  client.index = 0;
}
