import { withMethods, type RpcService } from "../../rpc/api/service.js";
import type { MethodDescriptor, ServiceDescriptor, StreamSource } from "../../rpc/api/service.js";
import { RpcStatus } from "../../rpc/api/status.js";
import type { MprpcController } from "../../rpc/mprpcController.js";
import { rejectCall } from "../../rpc/server/rejectCall.js";
import type { Backend } from "./backend.js";
import type { etcdserverpb } from "./gen/messages.js";
import { WatchDescriptor, WatchMethods } from "./gen/services.js";
import { createWatchResponseCodec } from "./watchResponse.js";
import { WatchStream } from "./watchStream.js";

/** Implements etcd's `Watch` service, which multiplexes watches over one stream. */
export class WatchService implements RpcService {
  readonly descriptor: ServiceDescriptor;
  readonly #backend: Backend;

  constructor(backend: Backend) {
    this.#backend = backend;
    const response = createWatchResponseCodec(backend);
    this.descriptor = withMethods(WatchDescriptor, [{ ...WatchMethods.Watch, response }]);
  }

  callMethod(
    _method: MethodDescriptor,
    controller: MprpcController,
    _request: unknown,
    done: (response: unknown) => void,
  ): void {
    rejectCall(controller, done, RpcStatus.UNIMPLEMENTED, "Watch is a streaming method");
  }

  callStream(
    _method: MethodDescriptor,
    controller: MprpcController,
    requests: unknown,
  ): StreamSource {
    return new WatchStream(
      this.#backend,
      controller,
      requests as AsyncIterable<etcdserverpb.WatchRequest>,
    );
  }
}
