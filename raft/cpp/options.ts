import { parseSubnets } from "../../lib/address.js";
import { getDefaults, integer, text, type OptionValues } from "../../lib/options.js";

/** Options of `CppCluster`. */
export const cppPeerTable = {
  cppSourceAddresses: text(
    "",
    "a comma-separated list of IP addresses or CIDR subnets",
    (list) => parseSubnets(list) !== null,
    "With commandCodec=boost: additional source addresses from which C++ nodes may send Raft requests, for NAT or multi-homed hosts. Anyone who can send from these addresses can overwrite all data.",
  ),
  /**
   * A C++ node crashes on a request that arrives during its startup. Requests to node i of n are
   * withheld for `cppStartMs + (n - i) * cppStartMsPerNode`, or until it sends a request itself.
   */
  cppStartMs: integer(
    10_000,
    1,
    3_600_000,
    "With commandCodec=boost: how long Raft requests to a C++ node are withheld after it opens its port.",
  ),
  cppStartMsPerNode: integer(
    1_000,
    0,
    600_000,
    "Extends cppStartMs, because C++ nodes with lower IDs take longer to start. In a cluster of n nodes, requests to the C++ node with ID i are withheld for cppStartMs + (n - i) × cppStartMsPerNode.",
  ),
};

export type CppPeerOptions = OptionValues<typeof cppPeerTable>;
export const cppPeerDefaults: CppPeerOptions = getDefaults(cppPeerTable);
