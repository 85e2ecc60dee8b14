import { mprpc } from "../../../proto/index.js";
import { toStatus, type NodeStatus } from "../../../proto/nodeStatus.js";

type Status = mprpc.maintenance.v1.StatusReply.$Properties;

/** Creates the node statuses of a healthy cluster with node 0 as leader, applying per-node overrides. */
export function createStatuses(
  size: number,
  ...differences: readonly (Status | string)[]
): NodeStatus[] {
  const ids = Array.from({ length: size }, (_, id) => id);
  return ids.map((id) => {
    const address = `127.0.0.1:${1000 + id}`;
    const difference = differences[id] ?? {};
    if (typeof difference === "string") return { id, address, status: null, problem: difference };
    const status: Status = {
      NodeId: id,
      Role: id === 0 ? "leader" : "follower",
      CommitIndex: 10,
      LastLogIndex: 10,
      KnownVersion: 4,
      Version: "1.0.0",
      MaxDataBytes: 1000,
      Insecure: true,
      Voters: ids,
      Peers:
        id === 0 ? ids.slice(1).map((NodeId) => ({ NodeId, MatchIndex: 10, Reachable: true })) : [],
      Links: ids
        .filter((peer) => peer !== id)
        .map((NodeId) => {
          const peer = differences[NodeId];
          return { NodeId, Problem: typeof peer === "string" ? peer : "" };
        }),
      ...difference,
      Load: { MaxConnections: 100, SyncP50Ms: 1, ...difference.Load },
    };
    const { StatusReply } = mprpc.maintenance.v1;
    const encoded = StatusReply.encode(status).finish();
    return { id, address, status: toStatus(StatusReply.decode(encoded)), problem: null };
  });
}
