import { NodeIdentity } from "../../raft/transport/nodeHandshake.js";

/** The identity of node `member`, for tests whose connections have no handshake. */
export function createNodeIdentity(member: number, { isMember = true } = {}): NodeIdentity {
  const bytes = Uint8Array.of(member);
  const hello = { ClusterId: bytes, NodeId: bytes, Member: member + 1, Version: "" };
  return new NodeIdentity(hello, () => isMember);
}
