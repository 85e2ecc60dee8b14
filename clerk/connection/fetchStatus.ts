import { dateNow } from "../../lib/timers.js";
import { Outcome } from "../../proto/keyValue.js";
import { probeTimeoutMs } from "../../proto/limits.js";
import { measureClock, type NodeStatus, type ServerStatus } from "../../proto/nodeStatus.js";
import { RpcStatus } from "../../rpc/status.js";
import { V1Stub } from "../cpp/v1Stub.js";
import type { AttemptFailure, ServerNode } from "./serverNode.js";

/** Fetches one node's status; see `StatusOptions`. Never rejects. */
export async function fetchStatus(
  node: ServerNode,
  timeoutMs: number,
  probe: boolean,
): Promise<Omit<NodeStatus, "id">> {
  const sentMs = dateNow();
  const [status, failure] =
    node.protocolVersion === 1
      ? [null, null]
      : await new Promise<[ServerStatus | null, AttemptFailure | null]>((resolve) => {
          node.status(timeoutMs, (...result) => resolve(result), probe);
        });
  const { address } = node;
  if (status !== null) return { address, status, problem: null, ...measureClock(status, sentMs) };
  // A timeout may indicate a C++ node, which silently ignores unknown methods.
  const isIgnored = failure?.status === RpcStatus.DEADLINE_EXCEEDED && node.protocolVersion !== 2;
  const cppRole = probe && (failure === null || isIgnored) ? await probeCppRole(node) : undefined;
  if (cppRole !== undefined)
    return { address, status, problem: "C++ node: responds, but reports no status", cppRole };
  const problem = failure?.text ?? "the node uses protocol v1, which does not report status";
  return { address, status, problem, reason: failure?.reason };
}

/** Infers a C++ node's role from a read, which only the leader can serve. Returns undefined if there is no response. */
function probeCppRole(node: ServerNode): Promise<NodeStatus["cppRole"]> {
  return new Promise((resolve) => {
    new V1Stub(node).get(Buffer.from("mprpc-probe"), probeTimeoutMs, (reply) => {
      if (reply === null || node.protocolVersion !== 1) resolve(undefined);
      else resolve(reply.outcome === Outcome.wrongLeader ? "follower" : "leader");
    });
  });
}
