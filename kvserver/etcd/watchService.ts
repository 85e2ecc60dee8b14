import { withMethods, type Codec, type RpcService } from "../../rpc/api/service.js";
import type { MethodDescriptor, StreamSource } from "../../rpc/api/service.js";
import { RpcStatus } from "../../rpc/api/status.js";
import type { MprpcController } from "../../rpc/mprpcController.js";
import { rejectCall } from "../../rpc/server/rejectCall.js";
import { EventsResponse } from "./quickResponse.js";
import type { etcdserverpb } from "./gen/messages.js";
import { WatchDescriptor, WatchMethods, WatchResponseCodec } from "./gen/services.js";
import type { Store } from "./store.js";
import type { WatchResponse } from "./watch.js";
import { WatchStream } from "./watchStream.js";

const responseCodec: Codec<unknown, WatchResponse> = {
  encode(response, writer) {
    if (response instanceof EventsResponse) response.write(writer);
    else WatchResponseCodec.encode(response, writer);
  },
  decode: (bytes) => WatchResponseCodec.decode(bytes),
};

/** Implements etcd's `Watch` service, which multiplexes watches over one stream. */
export class WatchService implements RpcService {
  readonly descriptor = withMethods(WatchDescriptor, [
    { ...WatchMethods.Watch, response: responseCodec },
  ]);
  readonly #store: Store;

  constructor(store: Store) {
    this.#store = store;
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
      this.#store,
      controller,
      requests as AsyncIterable<etcdserverpb.WatchRequest>,
    );
  }
}
