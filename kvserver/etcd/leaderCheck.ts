import type { Raft } from "../../raft/raft.js";
import type { MethodDescriptor, RpcService, ServiceDescriptor } from "../../rpc/api/service.js";
import type { MprpcController } from "../../rpc/mprpcController.js";
import { hasLeader } from "../service/linearizableReads.js";
import { maxRequestBytesInFlight } from "../service/serviceParts.js";
import { etcdError } from "./errors.js";

type CallStream = NonNullable<RpcService["callStream"]>;

/**
 * Returns true if the call should fail on a node without a leader, so that the client can fail over. Go clients request
 * this with `clientv3.WithRequireLeader`.
 */
export function requiresLeader({ metadata }: MprpcController): boolean {
  return metadata.some(
    ({ key, value }) => key === "hasleader" && Buffer.from(value).toString() === "true",
  );
}

/** Rejects calls that require a leader while the node has none. */
export class LeaderCheck implements RpcService {
  readonly descriptor: ServiceDescriptor;
  readonly borrowsBytes: boolean;
  readonly maxRequestBytesInFlight = maxRequestBytesInFlight;
  /** Absent when the service has no streams. */
  readonly callStream?: CallStream;
  readonly #service: RpcService;
  readonly #raft: Raft;

  constructor(service: RpcService, raft: Raft) {
    this.descriptor = service.descriptor;
    this.borrowsBytes = service.borrowsBytes === true;
    this.#service = service;
    this.#raft = raft;
    if (service.callStream === undefined) return;
    this.callStream = (method, controller, request): ReturnType<CallStream> => {
      this.#check(controller);
      return service.callStream!(method, controller, request);
    };
  }

  callMethod(
    method: MethodDescriptor,
    controller: MprpcController,
    request: unknown,
    done: (response: unknown) => void,
  ): void {
    this.#check(controller);
    this.#service.callMethod(method, controller, request, done);
  }

  #check(controller: MprpcController): void {
    if (this.#raft.getState().isLeader || !requiresLeader(controller)) return;
    if (!hasLeader(this.#raft)) throw etcdError("noLeader");
  }
}
