import { KnownCluster } from "../../clerk/calls/knownCluster.js";
import type { MemberList } from "../../clerk/calls/members.js";
import { KnownNode } from "../../clerk/calls/nodeTable.js";
import { RaftServerRpcUtil, type ServerChannel } from "../../clerk/raftServerRpcUtil.js";
import type { Codec, MethodDescriptor, RpcService, StreamFlow } from "../../rpc/api/service.js";
import type { CallOrigin, MprpcController } from "../../rpc/mprpcController.js";
import { ByteWriter } from "../../rpc/protobuf/byteWriter.js";

/**
 * Calls a service method in-process. The request and reply still go through their codecs, because a service may read
 * the encoded request and may return borrowed memory.
 */
export function callLocally<Req, Res>(
  service: RpcService,
  method: MethodDescriptor<Req, Res>,
  controller: MprpcController,
  request: Req,
  done: (response: Res | null) => void,
): void {
  const own = service.descriptor.methods[method.index]!;
  let hasReturned = false;
  const respond = (response: unknown): void => {
    let reply: Res | null = null;
    if (!controller.failed()) {
      reply = method.response.decode(Buffer.from(encoded(own.response, response)));
    }
    if (hasReturned) done(reply);
    else queueMicrotask(() => done(reply));
  };
  try {
    const received = own.request.decode(Buffer.from(encoded(own.request, request)));
    service.callMethod(own, controller, received, respond);
  } catch (error) {
    controller.setThrown(error);
    respond(null);
  }
  hasReturned = true;
}

/** Reused across calls, because allocating a writer would dominate the cost of a small call. */
let writer = new ByteWriter();
/** The shared writer is replaced once its buffer has grown beyond this size. */
const maxWriterBytes = 1024 * 1024;

/** Encodes into the shared writer. The result is valid until the next call. */
export function encoded<Init>(codec: Codec<unknown, Init>, message: Init): Buffer {
  codec.encode(message, writer.reset());
  const bytes = writer.view();
  if (writer.capacity > maxWriterBytes) writer = new ByteWriter();
  return bytes;
}

/** The origin of a node's in-process calls to itself. */
export const ownOrigin: CallOrigin = {
  protocolVersion: 2,
  peer: "this node",
  principal: { privileged: true },
};

/** Represents the local node to an embedded Clerk. Requests are dispatched directly to its services. */
export class LocalNode extends RaftServerRpcUtil {
  constructor(address: string, services: readonly RpcService[]) {
    super(address, new LocalChannel(services));
  }
}

/** Makes an embedded Clerk take the member list from the local node alone, because a node being removed could lie. */
export class OwnCluster extends KnownCluster {
  override learn(list: MemberList, node?: object): boolean {
    return node instanceof KnownNode && node.stub instanceof LocalNode && super.learn(list, node);
  }
}

class LocalChannel implements ServerChannel {
  readonly protocolVersion = 2;
  onConnected: () => void = () => {};
  readonly #services: ReadonlyMap<string, RpcService>;

  constructor(services: readonly RpcService[]) {
    this.#services = new Map(services.map((service) => [service.descriptor.name, service]));
  }

  callMethod<Req, Res>(
    method: MethodDescriptor<Req, Res>,
    controller: MprpcController,
    request: Req,
    done: (response: Res | null) => void,
  ): void {
    controller.origin = ownOrigin;
    callLocally(this.#services.get(method.serviceName)!, method, controller, request, done);
  }

  callStream(): StreamFlow {
    throw new Error("LocalChannel does not support streams; call the service directly");
  }

  close(): void {}
}
