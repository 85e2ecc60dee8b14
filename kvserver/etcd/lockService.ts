import { OperationKind } from "../../proto/keyValue.js";
import { RpcError, RpcStatus } from "../../rpc/api/status.js";
import { withMethods, type ServiceDescriptor } from "../../rpc/api/service.js";
import type { MprpcController } from "../../rpc/mprpcController.js";
import type { v3lockpb } from "./gen/messages.js";
import { errorOfInnerClient, etcdError } from "./errors.js";
import { Lock, LockDescriptor, LockMethods } from "./gen/services.js";
import { acquire } from "./queue.js";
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
    request: v3lockpb.LockRequest,
    controller: MprpcController,
  ): Promise<v3lockpb.LockResponse.$Properties> {
    const held = await acquire(this.#store, request, controller);
    if (held === undefined) throw new RpcError(RpcStatus.UNKNOWN, "mutex: session is expired");
    return { header: this.#store.header(held.acquiredAt), key: held.key };
  }

  override async Unlock(
    { key }: v3lockpb.UnlockRequest,
    controller: MprpcController,
  ): Promise<v3lockpb.UnlockResponse.$Properties> {
    if (key.length === 0) throw errorOfInnerClient(etcdError("emptyKey"));
    const operations = [{ kind: OperationKind.delete, key }];
    const { revision } = await this.#store.write({ operations }, controller);
    return { header: this.#store.header(revision) };
  }
}
