import { connectPeer } from "./connectPeer.js";
import { grpcPeer } from "./grpcPeer.js";
import { mprpcGrpcPeer, mprpcPeer, mprpcStubPeer } from "./mprpcPeer.js";
import type { Peer } from "./peer.js";
import { socketPeer } from "./socketPeer.js";

export const kinds = [
  "grpc-js",
  "connect-node",
  "socket",
  "mprpc",
  "mprpc stub",
  "mprpc grpc",
] as const;
export type Kind = (typeof kinds)[number];

export const peers: Readonly<Record<Kind, Peer>> = {
  "grpc-js": grpcPeer,
  "connect-node": connectPeer,
  socket: socketPeer,
  mprpc: mprpcPeer,
  "mprpc stub": mprpcStubPeer,
  "mprpc grpc": mprpcGrpcPeer,
};

export function isKind(text: string): text is Kind {
  return kinds.some((kind) => kind === text);
}
