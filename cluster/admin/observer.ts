import { getErrorMessage } from "../../lib/errors.js";
import { dateNow } from "../../lib/timers.js";
import { MaintenanceMethods } from "../../proto/index.js";
import { probeTimeoutMs } from "../../proto/limits.js";
import {
  measureClock,
  toStatus,
  withDefaults,
  type NodeStatus,
  type ServerStatus,
} from "../../proto/nodeStatus.js";
import { getReason, RpcError, RpcStatus } from "../../rpc/status.js";
import { callUnary } from "../../rpc/stub.js";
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
  return withCurrentLeader(config, { nodes: await Promise.all(nodes), atMs: dateNow() });
}

/**
 * A poll waits seconds for a silent node, so an election can end after the others have responded. If this node knows a
 * newer leader than `observation` does, returns a copy with that leader's current status.
 */
export async function withCurrentLeader(
  config: ObserverConfig,
  observation: Observation,
): Promise<Observation> {
  const { leaderId, term } = withDefaults(config.status);
  const old = observation.nodes.find(({ id }) => id === leaderId);
  const hasNewerLeader = term > (findLeader(observation.nodes)?.status?.term ?? 0);
  if (!old?.status || !hasNewerLeader) return observation;
  const status = await fetchStatusWithoutProbes(config, old.id);
  if (status?.role !== "leader") return observation;
  // A new leader has not heard from its followers yet, which would make them look stalled.
  const leader = { ...old, status: { ...status, links: old.status.links, peers: [] } };
  return { ...observation, nodes: observation.nodes.map((node) => (node === old ? leader : node)) };
}

/** Returns null if the node does not respond. */
async function fetchStatusWithoutProbes(
  config: ObserverConfig,
  id: number,
): Promise<ServerStatus | null> {
  if (id === config.raft.id) return withDefaults(config.status);
  const channel = config.raft.channelTo(id);
  if (channel === undefined) return null;
  const options = { timeoutMs: probeTimeoutMs };
  return callUnary(channel, MaintenanceMethods.Status, {}, options).then(toStatus, () => null);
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
        : toStatus(await unlessSilent(requestStatus(raft, id, via), raft.probe(via)));
    return { id, address, status, problem: null, ...measureClock(status, sentMs) };
  } catch (error) {
    return { id, address, status: null, problem: getErrorMessage(error), reason: getReason(error) };
  }
}

/** A status may take twice as long as a probe, because it includes the peer's own probes. The probe detects silence sooner. */
async function unlessSilent<Reply>(
  reply: Promise<Reply>,
  probe: Promise<Error | null> | undefined,
): Promise<Reply> {
  const silence = Promise.resolve(probe).then((error) =>
    error instanceof RpcError && error.status === RpcStatus.DEADLINE_EXCEEDED
      ? Promise.reject(error)
      : reply,
  );
  return Promise.race([reply, silence]);
}
