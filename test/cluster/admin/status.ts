import { mprpc } from "../../../proto/index.js";
import { toStatus, type NodeStatus } from "../../../proto/nodeStatus.js";

type Status = mprpc.maintenance.v1.StatusReply.$Properties;

/** The last word of `problem` serves as its reason. */
export function toFailure(problem: string): { problem: string; reason: string } {
  return { problem, reason: problem.split(" ").at(-1)! };
}

/** Creates the node statuses of a healthy cluster with node 0 as leader, applying per-node overrides. */
export function createStatuses(
  size: number,
  ...differences: readonly (Status | string)[]
): NodeStatus[] {
  const ids = Array.from({ length: size }, (_, id) => id);
  return ids.map((id) => {
    const address = `127.0.0.1:${1000 + id}`;
    const difference = differences[id] ?? {};
    if (typeof difference === "string")
      return { id, address, status: null, ...toFailure(difference) };
    const status: Status = {
      nodeId: id,
      role: id === 0 ? "leader" : "follower",
      commitIndex: 10,
      lastLogIndex: 10,
      knownVersion: 4,
      version: "1.0.0",
      maxDataBytes: 1000,
      insecure: true,
      voters: ids,
      peers:
        id === 0 ? ids.slice(1).map((nodeId) => ({ nodeId, matchIndex: 10, reachable: true })) : [],
      links: ids
        .filter((peer) => peer !== id)
        .map((nodeId) => {
          const peer = differences[nodeId];
          return { nodeId, ...toFailure(typeof peer === "string" ? peer : "") };
        }),
      ...difference,
      load: { maxConnections: 100, syncP50Ms: 1, ...difference.load },
    };
    const { StatusReply } = mprpc.maintenance.v1;
    const encoded = StatusReply.encode(status).finish();
    return { id, address, status: toStatus(StatusReply.decode(encoded)), problem: null };
  });
}
