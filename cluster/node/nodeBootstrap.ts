import type { MprpcConfig, NodeAddress } from "../../config/mprpcConfig.js";
import { wildcardHosts, formatAddress } from "../../lib/address.js";
import { findMember, firstMembers, type Members } from "../../raft/core/index.js";
import type { ServerAddress } from "../../rpc/index.js";
import { isAt } from "../identity/decideStart.js";

/** A node's identity, and its initial view of the cluster before it has read its log. */
export interface NodeBootstrap {
  readonly id: number;
  /** The listen address. */
  readonly host: string;
  /** 0 for a node that opens no port. */
  readonly port: number;
  /** Addresses advertised to peers. If empty, peers use the last known address or the one in the config file. */
  readonly addresses: readonly string[];
  /** The members in the config file; empty if the node joined without one. */
  readonly members: Members;
  /** Addresses used for peer discovery while there is no leader, in addition to those of `members`. */
  readonly seeds: readonly ServerAddress[];
  /** Origin of `host`, for error messages: a config file line or a command-line flag. */
  readonly source: { readonly name: string; readonly line: number };
  /** The nodes in the config file; empty if the node joined without one. */
  readonly nodes: readonly NodeAddress[];
}

/** What is configured. A node without an `id` gets it from its directory or from its peers. */
export type NodeSite = Omit<NodeBootstrap, "id"> & { readonly id?: number };

/**
 * Without a configured ID, the listed members are only a plan for a new cluster. The node uses that plan while it has no
 * cluster and claims the ID that the plan gives it. Otherwise, it uses only their addresses, as seeds.
 */
export function assignId(site: NodeSite, id: number, hasCluster = false): NodeBootstrap {
  if (site.id !== undefined) return { ...site, id };
  const own = hasCluster ? undefined : findMember(site.members, id);
  return own !== undefined && (site.port === 0 || isAt(own, site.addresses))
    ? { ...site, id, seeds: [] }
    : { ...site, id, members: firstMembers([]) };
}

function getAdvertisedAddresses(address: NodeAddress): string[] {
  return wildcardHosts.includes(address.host) ? [] : [formatAddress(address)];
}

/** Creates the bootstrap information for node `id` of a config file. */
export function createBootstrap(configFile: MprpcConfig, id: number): NodeBootstrap {
  const { fileName, nodes } = configFile;
  const { host, port, line } = nodes[id]!;
  const members = nodes.map((node) => ({
    id: node.id,
    addresses: getAdvertisedAddresses(node),
  }));
  return {
    id,
    host,
    port,
    addresses: getAdvertisedAddresses(nodes[id]!),
    members: firstMembers(members),
    seeds: [],
    source: { name: fileName, line },
    nodes,
  };
}
