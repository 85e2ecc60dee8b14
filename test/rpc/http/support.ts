import { once } from "node:events";
import type { etcdserverpb as pb } from "../../../kvserver/api/etcd/gen/messages.js";
import { KV, Watch } from "../../../kvserver/api/etcd/gen/services.js";
import type { HttpOptions } from "../../../rpc/grpc/index.js";
import type { MprpcController, RpcProviderOptions } from "../../../rpc/index.js";
import { startGrpc } from "../grpc/support.js";

type Handler<Req, Res> = (request: Req, controller: MprpcController) => Res;

function notCalled(): never {
  throw new Error("unexpected call");
}

/** etcd's schema serves as an example, because it has bytes, 64-bit integers, enums and recursive messages. */
class TestKv extends KV {
  range: Handler<pb.RangeRequest, object | Promise<object>> = ({ key, limit }) => ({
    kvs: [{ key }],
    count: limit,
  });

  override Range(request: pb.RangeRequest, controller: MprpcController) {
    return this.range(request, controller);
  }

  rangeStream: Handler<pb.RangeRequest, AsyncIterable<object>> = notCalled;

  override RangeStream(request: pb.RangeRequest, controller: MprpcController) {
    return this.rangeStream(request, controller);
  }

  override Put = notCalled;
  override DeleteRange = notCalled;
  override Txn = notCalled;
  override Compact = notCalled;
}

class TestWatch extends Watch {
  watch: Handler<AsyncIterable<pb.WatchRequest>, AsyncIterable<object>> = async function* (all) {
    for await (const request of all) yield { watch_id: request.cancel_request?.watch_id };
  };

  override Watch(requests: AsyncIterable<pb.WatchRequest>, controller: MprpcController) {
    return this.watch(requests, controller);
  }
}

export async function start(options: RpcProviderOptions = {}, http: HttpOptions = {}) {
  const routes = { "/range": "etcdserverpb.KV/Range", "/watch": "etcdserverpb.Watch/Watch" };
  const grpc = { http: { routes, ...http } };
  const running = await startGrpc({ ...options, grpc }, new TestKv());
  const watches = new TestWatch();
  running.provider.notifyService(watches);
  const { clients, unauthenticated } = running.provider.shared.limits;
  const getHeldBytes = (): number =>
    [clients, unauthenticated].reduce((sum, pool) => sum + pool.admitted + pool.queued, 0);
  const url = `${options.tls ? "https" : "http"}://127.0.0.1:${running.port}`;
  return { ...running, watches, url, getHeldBytes };
}

export function waitForCancel(controller: MprpcController): Promise<object> {
  return once(controller.abortSignal, "abort");
}
