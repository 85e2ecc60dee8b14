import type { MethodDescriptor, RpcService, StreamSource } from "../../rpc/api/service.js";
import { RpcError, RpcStatus } from "../../rpc/api/status.js";
import type { MprpcController } from "../../rpc/mprpcController.js";
import type { Backend } from "./backend.js";
import { WatchDescriptor } from "./gen/services.js";
import { withEncodedResponses } from "./responses.js";
import { WatchStream, type WatchRequests } from "./watchStream.js";

/** Implements etcd's `Watch` service, which multiplexes watches over one stream. */
export class WatchService implements RpcService {
  readonly descriptor = withEncodedResponses(WatchDescriptor);
  readonly #backend: Backend;

  constructor(backend: Backend) {
    this.#backend = backend;
  }

  callMethod(): never {
    throw new RpcError(RpcStatus.UNIMPLEMENTED, "Watch is a streaming method");
  }

  callStream(_: MethodDescriptor, controller: MprpcController, requests: unknown): StreamSource {
    return new WatchStream(this.#backend, controller, requests as WatchRequests);
  }
}
