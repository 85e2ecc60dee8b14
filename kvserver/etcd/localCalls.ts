import { RaftServerRpcUtil, type ServerChannel } from "../../clerk/raftServerRpcUtil.js";
import type { Codec, MethodDescriptor, RpcService, StreamFlow } from "../../rpc/api/service.js";
import type { CallOrigin, MprpcController } from "../../rpc/mprpcController.js";
import { ByteWriter } from "../../rpc/protobuf/byteWriter.js";

/**
 * Calls a method of a service in this process. Request and reply are encoded and decoded as on a network, because a
 * service may read the encoded form, too, and lend memory to its replies.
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
  const answer = (response: unknown): void => {
    let reply: Res | null = null;
    if (!controller.failed()) {
      reply = method.response.decode(Buffer.from(encoded(own.response, response)));
    }
    if (hasReturned) done(reply);
    else queueMicrotask(() => done(reply));
  };
  try {
    const received = own.request.decode(Buffer.from(encoded(own.request, request)));
    service.callMethod(own, controller, received, answer);
  } catch (error) {
    controller.setThrown(error);
    answer(null);
  }
  hasReturned = true;
}

/** This is reused, because a new one would cost more than all the rest of a small call. */
let writer = new ByteWriter();
/** The reused memory grows to the size of the largest message so far, but not beyond this limit. */
const maxWriterBytes = 1024 * 1024;

/** The result is valid until the next call. */
export function encoded<Init>(codec: Codec<unknown, Init>, message: Init): Buffer {
  codec.encode(message, writer.reset());
  const bytes = writer.view();
  if (writer.capacity > maxWriterBytes) writer = new ByteWriter();
  return bytes;
}

/** Where a node's calls of itself come from. */
export const ownOrigin: CallOrigin = {
  revision: 2,
  peer: "this node",
  principal: { privileged: true },
};

/** The node in whose process a Clerk runs. Its services get each request at once. */
export class LocalNode extends RaftServerRpcUtil {
  constructor(address: string, services: readonly RpcService[]) {
    super(address, new LocalChannel(services));
  }
}

class LocalChannel implements ServerChannel {
  readonly revision = 2;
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
    throw new Error("watches call the service directly");
  }

  close(): void {}
}
