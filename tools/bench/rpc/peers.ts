import { connectPeer } from "./connectPeer.js";
import { grpcPeer } from "./grpcPeer.js";
import { mprpcPeer } from "./mprpcPeer.js";
import type { Peer } from "./peer.js";
import { socketPeer } from "./socketPeer.js";

export const peers: Readonly<Record<string, Peer>> = {
  mprpc: mprpcPeer,
  "grpc-js": grpcPeer,
  "connect-node": connectPeer,
  "raw socket": socketPeer,
};
