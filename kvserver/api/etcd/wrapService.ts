import type { Raft } from "../../../raft/raft.js";
import type { MethodDescriptor, RpcService } from "../../../rpc/api/service.js";
import type { MprpcController } from "../../../rpc/mprpcController.js";
import type { ByteWriter } from "../../../rpc/protobuf/byteWriter.js";
import { hasLeader } from "../../../cluster/replica/linearizableReads.js";
import { maxRequestBytesInFlight } from "../../requests/serviceParts.js";
import { etcdError } from "./errors.js";

/** A response that encodes itself. Every method may return one instead of a message. */
export type Response = (writer: ByteWriter) => void;

/** These methods block on other clients. */
const waitingMethods = new Set(["Lock", "Campaign"]);

/**
 * Returns true if the call should fail on a node without a leader, so that the client can fail over. Go clients request
 * this with `clientv3.WithRequireLeader`.
 */
export function requiresLeader({ metadata }: MprpcController): boolean {
  return metadata.some(
    ({ key, value }) => key === "hasleader" && Buffer.from(value).toString() === "true",
  );
}

/** Adds what all etcd services share. Calls that require a leader are rejected while the node has none. */
export function wrapService(service: RpcService, raft: Raft): RpcService {
  const check = (controller: MprpcController): void => {
    if (raft.getState().isLeader || !requiresLeader(controller)) return;
    if (!hasLeader(raft)) throw etcdError("noLeader");
  };
  return {
    descriptor: { ...service.descriptor, methods: service.descriptor.methods.map(wrapMethod) },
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

export function wrapMethod(method: MethodDescriptor): MethodDescriptor {
  const encode = (response: unknown, writer: ByteWriter): void =>
    typeof response === "function"
      ? (response as Response)(writer)
      : method.response.encode(response, writer);
  const decode = (bytes: Uint8Array): unknown => method.response.decode(bytes);
  return { ...method, response: { encode, decode }, waits: waitingMethods.has(method.name) };
}
