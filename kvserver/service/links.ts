import { kvServerRpcMethods, type raftKVRpcProctoc } from "../../proto/index.js";
import { probeTimeoutMs } from "../../proto/limits.js";
import type { Raft } from "../../raft/raft.js";
import { RpcError, RpcStatus } from "../../rpc/api/status.js";
import { callUnary } from "../../rpc/api/stub.js";

/** Probes all other members now, over the connections that Raft uses. Takes up to `probeTimeoutMs`; never rejects. */
export async function probeLinks(raft: Raft): Promise<raftKVRpcProctoc.LinkStatus.$Properties[]> {
  const links = raft.members.members.map(async ({ id }) => {
    const problem = await raft.probe(id);
    return problem === undefined ? [] : [{ NodeId: id, Problem: problem }];
  });
  return (await Promise.all(links)).flat();
}

/**
 * Asks another member for its status, with its links.
 * @param via the member that forwards the request. Default: none.
 * @throws RpcError if there is no response.
 */
export async function requestStatus(
  raft: Raft,
  member: number,
  via = member,
): Promise<raftKVRpcProctoc.StatusReply> {
  const channel = raft.channelTo(via);
  if (channel === undefined)
    throw new RpcError(RpcStatus.UNAVAILABLE, `this node has no connection to node ${via}`);
  const isDirect = via === member;
  const request = { ProbePeers: true, ForwardTo: isDirect ? 0 : member + 1 };
  // Each hop gets as much time as the probes.
  const timeoutMs = probeTimeoutMs * (isDirect ? 2 : 3);
  return callUnary(channel, kvServerRpcMethods.Status, request, { timeoutMs });
}
