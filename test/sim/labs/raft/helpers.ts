/** Helpers for the tests ported from the MIT 6.5840 Raft lab. */

import type { CoreNode } from "../../core/coreNode.js";
import { startCores, type CoreCluster } from "../../core/cores.js";
import { steadyTuning, type CoreTuning, type NodeTuning } from "../../core/coreTuning.js";
import { reliableNetwork, unreliableNetwork } from "../../network.js";
import { electionMs } from "../seeds.js";

/** Timeout after which a proposal is retried. */
const agreementMs = 2_000;
/** Nodes must agree on a command within this time, including elections. */
const maxAgreementMs = 10_000;
/** The delay between two attempts to propose one command. */
const retryMs = 50;
const leaderPollMs = 100;

interface LabOptions extends Partial<NodeTuning>, Pick<CoreTuning, "onRequest"> {
  readonly unreliable?: boolean;
}

/** Starts a cluster that by default takes no snapshots. */
export function startLab(nodes: number, seed: number, options: LabOptions = {}): CoreCluster {
  const { unreliable = false, onRequest, ...node } = options;
  return startCores(nodes, seed, {
    onRequest,
    node: { ...steadyTuning.node, snapshotEntries: Infinity, trailingEntries: 0, ...node },
    network: unreliable ? unreliableNetwork : reliableNetwork,
    rpc: { ...steadyTuning.rpc, duplicatesReplies: unreliable },
  });
}

/** Returns the node `offset` positions after `node`, wrapping around. */
export function nodeAfter({ nodes }: CoreCluster, node: CoreNode, offset: number): CoreNode {
  return nodes[(node.id + offset) % nodes.length]!;
}

export function waitUntil(cluster: CoreCluster, what: string, isDone: () => boolean): void {
  if (!cluster.runFor(maxAgreementMs, isDone)) throw new Error(`timed out waiting for ${what}`);
}

/** Waits for a leader among the connected nodes. */
export function waitForLeader(cluster: CoreCluster): CoreNode {
  for (let ms = 0; ms < 5 * electionMs; ms += leaderPollMs) {
    cluster.runFor(leaderPollMs);
    if (cluster.leader !== undefined) return cluster.leader;
  }
  throw new Error("no leader");
}

/**
 * Returns the term shared by all connected nodes.
 * @throws Error if their terms differ.
 */
export function getCommonTerm(cluster: CoreCluster): number {
  const terms = [...new Set(cluster.reachable.map(({ core }) => core!.term))];
  if (terms.length !== 1) throw new Error(`the terms differ: ${terms.join(" ")}`);
  return terms[0]!;
}

/** Proposes `count` new commands. Returns the last index, or 0 if the node rejected them. */
export function propose(cluster: CoreCluster, node: CoreNode, count = 1): number {
  let index = 0;
  for (let done = 0; done < count; done++) index = node.propose([cluster.kind.createCommand()]);
  return index;
}

/** Counts the running nodes that have applied the entry at `index`. */
export function countApplied({ nodes }: CoreCluster, index: number): number {
  return nodes.filter(({ core, lastApplied }) => core !== null && lastApplied >= index).length;
}

export function isCommittedAt(cluster: CoreCluster, index: number, command: Uint8Array): boolean {
  const entry = cluster.invariants.committedEntry(index);
  return entry !== undefined && Buffer.compare(entry.command, command) === 0;
}

/**
 * Proposes a command, waits until `nodes` nodes have applied it, and returns its index.
 * @param mode pass "once" to disable retries.
 */
export function agree(cluster: CoreCluster, nodes: number, mode?: "once", bytes?: number): number {
  return agreeOnAll(cluster, [cluster.kind.createCommand(bytes)], nodes, mode)[0]!;
}

/** Like `agree`, but for several concurrent commands. */
export function agreeOnAll(
  cluster: CoreCluster,
  commands: readonly Uint8Array[],
  nodes: number,
  mode?: "once",
): number[] {
  const proposals = commands.map((command) => ({ command, index: 0, sentAt: -Infinity }));
  const pending = new Set(proposals);
  waitUntil(cluster, `agreement of ${nodes} nodes`, () => {
    const { now } = cluster.clock;
    for (const proposal of pending) {
      const { command, index, sentAt } = proposal;
      const isCommitted = isCommittedAt(cluster, index, command);
      const isLost = cluster.invariants.commitIndex >= index && !isCommitted;
      if (index === 0) {
        if (cluster.leader === undefined || now - sentAt < retryMs) continue;
        proposal.index = cluster.leader.propose([command]);
        proposal.sentAt = now;
      } else if (isCommitted && countApplied(cluster, index) >= nodes) {
        pending.delete(proposal);
      } else if (isLost || now - sentAt >= agreementMs) {
        if (mode === "once")
          throw new Error(`entry ${index} was not committed on the first attempt`);
        // Retry only uncommitted commands, to avoid adding to the backlog of lagging nodes.
        if (!isCommitted) proposal.index = 0;
      }
    }
    return pending.size === 0;
  });
  return proposals.map(({ index }) => index);
}
