import { messageOf } from "../../lib/errors.js";
import { measureClock, toStatus, type NodeStatus } from "../../proto/status.js";
import { raftKVRpcProctoc } from "../../proto/index.js";
import type { Raft } from "../../raft/raft.js";
import type { KvServer } from "../kvServer.js";
import { probeLinks, requestStatus } from "../service/links.js";
import { Reachability } from "./reachability.js";

export interface ObserverConfig {
  readonly raft: Raft;
  readonly kvServer: Pick<KvServer, "status">;
}

/** What all nodes have said of themselves at one moment. */
export interface Observation {
  readonly atMs: number;
  readonly nodes: readonly NodeStatus[];
}

/** The node that leads in the newest term. */
export function leaderOf(nodes: readonly NodeStatus[]): NodeStatus | undefined {
  return nodes
    .filter(({ status }) => status?.Role === "leader")
    .sort((a, b) => b.status!.Term - a.status!.Term)[0];
}

/**
 * Asks this node and all others for their status. A node that only others can reach is asked through one of them, so
 * that all nodes come to the same verdict during a partial partition.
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
  return { nodes: await Promise.all(nodes), atMs: Date.now() };
}

async function fetchStatus(
  config: ObserverConfig,
  id: number,
  address: string,
  via = id,
): Promise<NodeStatus> {
  const { raft } = config;
  const sentMs = Date.now();
  try {
    const status = toStatus(
      await (id === raft.id ? getOwnStatus(config) : requestStatus(raft, id, via)),
    );
    return { id, address, status, problem: null, ...measureClock(status, sentMs) };
  } catch (error) {
    return { id, address, status: null, problem: messageOf(error) };
  }
}

/** This node's status is encoded and decoded like that of the others, which fills in the missing fields. */
async function getOwnStatus({
  raft,
  kvServer,
}: ObserverConfig): Promise<raftKVRpcProctoc.StatusReply> {
  const { StatusReply } = raftKVRpcProctoc;
  const Links = await probeLinks(raft);
  return StatusReply.decode(StatusReply.encode({ ...kvServer.status, Links }).finish());
}
