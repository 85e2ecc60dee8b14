import { RaftServerRpcUtil, type ServerChannel } from "../../clerk/raftServerRpcUtil.js";
import type { WriteRequest } from "../../proto/keyValue.js";
import { writeMethod, writeRequestCodec, type ReceivedWrite } from "../../proto/keyValueCodecs.js";
import type { Codec, MethodDescriptor, RpcService, StreamFlow } from "../../rpc/api/service.js";
import type { CallOrigin, MprpcController } from "../../rpc/mprpcController.js";
import { ByteWriter } from "../../rpc/protobuf/byteWriter.js";
import { isLonePut } from "./lonePut.js";

/**
 * Calls a method of a service in this process. Request and reply are encoded and decoded as on a network, because a
 * service may read the encoded form, too, and lend memory to its replies. Only a `LonePut` and its reply
 * are passed on as they are.
 */
export function callLocally<Req, Res>(
  service: RpcService,
  method: MethodDescriptor<Req, Res>,
  controller: MprpcController,
  request: Req,
  done: (response: Res | null) => void,
): void {
  const own = service.descriptor.methods[method.index]!;
  const isDirect = Object.is(method, writeMethod) && isLonePut(request as WriteRequest);
  let hasReturned = false;
  const answer = (response: unknown): void => {
    let reply: Res | null = null;
    if (!controller.failed())
      reply = isDirect ? (response as Res) : copyOf(response, own.response, method.response);
    if (hasReturned) done(reply);
    else queueMicrotask(() => done(reply));
  };
  try {
    const received = isDirect
      ? new DirectWrite(request as WriteRequest)
      : copyOf(request, own.request);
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
const writerBytesMax = 1024 * 1024;

/** Encodes a message and decodes it. */
function copyOf<T>(message: unknown, encoder: Codec<unknown>, decoder = encoder as Codec<T>): T {
  return decoder.decode(Buffer.from(encoded(encoder, message)));
}

/** The result is valid until the next call. */
function encoded<Init>(codec: Codec<unknown, Init>, message: Init): Buffer {
  codec.encode(message, writer.reset());
  const bytes = writer.view();
  if (writer.capacity > writerBytesMax) writer = new ByteWriter();
  return bytes;
}

/** A write that was not decoded. The service copies `encoded` into the log at once. */
class DirectWrite implements ReceivedWrite {
  readonly clientId: Uint8Array;
  readonly requestId: number;
  readonly firstUnfinished: number;
  readonly compares: WriteRequest["compares"];
  readonly operations: WriteRequest["operations"];
  readonly otherwise: WriteRequest["otherwise"];

  constructor(request: WriteRequest) {
    this.clientId = request.clientId;
    this.requestId = request.requestId;
    this.firstUnfinished = request.firstUnfinished;
    this.compares = request.compares;
    this.operations = request.operations;
    this.otherwise = request.otherwise;
  }

  get encoded(): Uint8Array {
    return encoded(writeRequestCodec, this);
  }
}

/** The node in whose process a Clerk runs. Its services get each request at once. */
export class LocalNode extends RaftServerRpcUtil {
  constructor(address: string, services: readonly RpcService[]) {
    const origin: CallOrigin = { revision: 2, peer: address, principal: { privileged: true } };
    super(address, new LocalChannel(services, origin));
  }
}

class LocalChannel implements ServerChannel {
  readonly revision = 2;
  onConnected: () => void = () => {};
  readonly #services: ReadonlyMap<string, RpcService>;
  readonly #origin: CallOrigin;

  constructor(services: readonly RpcService[], origin: CallOrigin) {
    this.#services = new Map(services.map((service) => [service.descriptor.name, service]));
    this.#origin = origin;
  }

  callMethod<Req, Res>(
    method: MethodDescriptor<Req, Res>,
    controller: MprpcController,
    request: Req,
    done: (response: Res | null) => void,
  ): void {
    controller.origin = this.#origin;
    callLocally(this.#services.get(method.serviceName)!, method, controller, request, done);
  }

  callStream(): StreamFlow {
    throw new Error("watches call the service directly");
  }

  close(): void {}
}
