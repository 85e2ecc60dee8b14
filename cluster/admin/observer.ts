import { getErrorMessage } from "../../lib/errors.js";
import { dateNow } from "../../lib/timers.js";
import { measureClock, toStatus, withDefaults, type NodeStatus } from "../../proto/nodeStatus.js";
import { getReason } from "../../rpc/status.js";
import type { ReplicaServer } from "../replicaServer.js";
import { probeLinks, requestStatus } from "../status/probeLinks.js";
import { Reachability } from "./diagnosis/reachability.js";

export type ObserverConfig = Pick<ReplicaServer, "raft" | "status">;

/** The status reported by every node in one polling round. */
export interface Observation {
  readonly atMs: number;
  readonly nodes: readonly NodeStatus[];
}

/** Returns the leader with the highest term. */
export function findLeader(nodes: readonly NodeStatus[]): NodeStatus | undefined {
  return nodes
    .filter(({ status }) => status?.role === "leader")
    .sort((a, b) => b.status!.term - a.status!.term)[0];
}

/**
 * Polls the status of all nodes. A node that is not directly reachable is queried through a peer, so that all nodes
 * reach the same diagnosis during a partial partition.
 */
export async function observe(config: ObserverConfig): Promise<Observation> {
  const direct = await Promise.all(
    config.raft.members.members.map(({ id, addresses }) =>
      fetchStatus(config, id, addresses[0] ?? ""),
    ),
  );
  const reachability = new Reachability(direct);
  const nodes = direct.map(async (node) => {
    if (node.status !== null) return node;
    const via = direct.find(({ id }) => reachability.reaches(id, node.id) === true);
    return via === undefined ? node : fetchStatus(config, node.id, node.address, via.id);
  });
  return { nodes: await Promise.all(nodes), atMs: dateNow() };
}

async function fetchStatus(
  config: ObserverConfig,
  id: number,
  address: string,
  via = id,
): Promise<NodeStatus> {
  const { raft } = config;
  const sentMs = dateNow();
  try {
    const status =
      id === raft.id
        ? withDefaults({ links: await probeLinks(raft), ...config.status })
        : toStatus(await requestStatus(raft, id, via));
    return { id, address, status, problem: null, ...measureClock(status, sentMs) };
  } catch (error) {
    return { id, address, status: null, problem: getErrorMessage(error), reason: getReason(error) };
  }
}
