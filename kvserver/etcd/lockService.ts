import { noBytes } from "../../lib/bytes.js";
import { RpcError, RpcStatus } from "../../rpc/api/status.js";
import { withMethods, type ServiceDescriptor } from "../../rpc/api/service.js";
import type { MprpcController } from "../../rpc/mprpcController.js";
import type { v3lockpb } from "./gen/messages.js";
import { errorOfInnerClient, etcdError } from "./errors.js";
import { Lock, LockDescriptor, LockMethods } from "./gen/services.js";
import { deletion, EtcdWaitQueue } from "./queue.js";
import type { Store } from "./store.js";

const descriptor = withMethods(LockDescriptor, [{ ...LockMethods.Lock, waits: true }]);

/** Implements etcd's `Lock` service, compatible with `etcdctl lock`. */
export class LockService extends Lock {
  readonly #store: Store;

  constructor(store: Store) {
    super();
    this.#store = store;
  }

  override get descriptor(): ServiceDescriptor {
    return descriptor;
  }

  override async Lock(
    { name, lease }: v3lockpb.LockRequest,
    controller: MprpcController,
  ): Promise<v3lockpb.LockResponse.$Properties> {
    const queue = new EtcdWaitQueue(this.#store, name, controller);
    const place = await queue.join(lease, noBytes);
    const at = await queue.waitUntilFirst(place);
    if (at === undefined) throw new RpcError(RpcStatus.UNKNOWN, "mutex: session is expired");
    return { header: this.#store.header(at), key: place.key };
  }

  override async Unlock(
    { key }: v3lockpb.UnlockRequest,
    controller: MprpcController,
  ): Promise<v3lockpb.UnlockResponse.$Properties> {
    if (key.length === 0) throw errorOfInnerClient(etcdError("emptyKey"));
    const { revision } = await this.#store.write({ operations: [deletion(key)] }, controller);
    return { header: this.#store.header(revision) };
  }
}
