import { NodeIdentity } from "../../raft/transport/nodeHandshake.js";

/** Creates a peer identity for node `member`, for tests that skip the connection handshake. */
export function createNodeIdentity(member: number, { isMember = true } = {}): NodeIdentity {
  const bytes = Uint8Array.of(member);
  const hello = { ClusterId: bytes, NodeId: bytes, Member: member + 1, Version: "" };
  return new NodeIdentity(hello, () => isMember);
}
