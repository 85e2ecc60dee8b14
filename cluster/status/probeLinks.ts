import { MaintenanceMethods, type mprpc } from "../../proto/index.js";
import { probeTimeoutMs } from "../../proto/limits.js";
import type { Raft } from "../../raft/raft.js";
import { RpcError, RpcStatus } from "../../rpc/status.js";
import { callUnary } from "../../rpc/stub.js";

/** Probes all peers over the Raft connections. Takes up to `probeTimeoutMs` and never rejects. */
export async function probeLinks(
  raft: Raft,
): Promise<mprpc.maintenance.v1.LinkStatus.$Properties[]> {
  const links = raft.members.members.map(async ({ id }) => {
    let error = await raft.probe(id);
    if (mayHaveBeenDead(error)) error = await raft.probe(id);
    if (error === undefined) return [];
    const { reason = "", context = {} } = error instanceof RpcError ? error : {};
    return [{ nodeId: id, problem: error?.message ?? "", reason, context }];
  });
  return (await Promise.all(links)).flat();
}

/**
 * Fetches another member's status, including its peer probe results.
 * @param via a member to relay the request through. By default the request is sent directly.
 * @throws RpcError if there is no response.
 */
export async function requestStatus(
  raft: Raft,
  member: number,
  via = member,
): Promise<mprpc.maintenance.v1.StatusReply> {
  const channel = raft.channelTo(via);
  if (channel === undefined)
    throw new RpcError(RpcStatus.UNAVAILABLE, `no connection to node ${via}`);
  const isDirect = via === member;
  const request = { probePeers: true, forwardTo: isDirect ? null : member };
  // Allow one probe timeout for the probes and one for each hop.
  const timeoutMs = probeTimeoutMs * (isDirect ? 2 : 3);
  const call = () => callUnary(channel, MaintenanceMethods.Status, request, { timeoutMs });
  return call().catch((error: unknown) =>
    mayHaveBeenDead(error) ? call() : Promise.reject(error),
  );
}

/**
 * A peer closes the connection of a node that is frozen, and that node learns of it only from its next call. Only a failure
 * on a new connection says something about the peer.
 */
function mayHaveBeenDead(error: unknown): boolean {
  return error instanceof RpcError && error.status === RpcStatus.UNAVAILABLE;
}
