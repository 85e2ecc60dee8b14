import type { Raft } from "../../raft/raft.js";
import type { RpcService } from "../../rpc/api/service.js";
import type { MprpcController } from "../../rpc/mprpcController.js";
import { hasLeader } from "../service/linearizableReads.js";
import { maxRequestBytesInFlight } from "../service/serviceParts.js";
import { etcdError } from "./errors.js";

/**
 * Returns true if the call should fail on a node without a leader, so that the client can fail over. Go clients request
 * this with `clientv3.WithRequireLeader`.
 */
export function requiresLeader({ metadata }: MprpcController): boolean {
  return metadata.some(
    ({ key, value }) => key === "hasleader" && Buffer.from(value).toString() === "true",
  );
}

/** Wraps a service so that it rejects calls that require a leader while the node has none. */
export function withLeaderCheck(service: RpcService, raft: Raft): RpcService {
  const check = (controller: MprpcController): void => {
    if (raft.getState().isLeader || !requiresLeader(controller)) return;
    if (!hasLeader(raft)) throw etcdError("noLeader");
  };
  return {
    descriptor: service.descriptor,
    maxRequestBytesInFlight,
    callMethod(method, controller, request, done) {
      check(controller);
      service.callMethod(method, controller, request, done);
    },
    callStream(method, controller, request) {
      check(controller);
      return service.callStream!(method, controller, request);
    },
  };
}
