import type { MprpcConfig, NodeAddress } from "../../config/mprpcConfig.js";
import { everywhere, formatAddress } from "../../lib/address.js";
import { firstMembers, type Members } from "../../raft/core/members.js";
import type { ServerAddress } from "../../rpc/client/dial.js";

/** Which member a node is, and what it knows of the cluster before it has read its log. */
export interface Place {
  readonly id: number;
  /** Where the node listens. */
  readonly host: string;
  readonly port: number;
  /** Where others reach the node; empty: they know that already, or learn it from the node list. */
  readonly addresses: readonly string[];
  /** The members of a new cluster, or as another node has told them. */
  readonly members: Members;
  /** Where to ask for the others while no leader is known. */
  readonly seeds: readonly ServerAddress[];
  /** Where `host` was set, for error texts: a line of the node list, or an option. */
  readonly source: { readonly name: string; readonly line: number };
  /** The nodes of the node list; empty when the node has joined a cluster without one. */
  readonly nodes: readonly NodeAddress[];
}

function addressOf({ host, port }: NodeAddress): string[] {
  return everywhere.includes(host) ? [] : [formatAddress(host, port)];
}

/** The place of the node `id` of a node list. */
export function placeIn(nodeList: MprpcConfig, id: number): Place {
  const { fileName, nodes } = nodeList;
  const { host, port, line } = nodes[id]!;
  const members = nodes.map((node) => ({
    id: node.id,
    addresses: addressOf(node),
    ...(node.nodeId !== undefined && { certificateId: node.nodeId }),
  }));
  return {
    id,
    host,
    port,
    addresses: addressOf(nodes[id]!),
    members: firstMembers(members),
    seeds: nodes.filter((node) => node.id !== id),
    source: { name: fileName, line },
    nodes,
  };
}
