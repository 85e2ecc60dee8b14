import type { MprpcConfig, NodeAddress } from "../../config/mprpcConfig.js";
import { wildcardHosts, formatAddress } from "../../lib/address.js";
import { firstMembers, type Members } from "../../raft/core/index.js";
import type { ServerAddress } from "../../rpc/index.js";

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

function getAdvertisedAddresses({ host, port }: NodeAddress): string[] {
  return wildcardHosts.includes(host) ? [] : [formatAddress(host, port)];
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
