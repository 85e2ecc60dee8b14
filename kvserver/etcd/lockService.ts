import { OperationKind } from "../../proto/keyValue.js";
import { RpcError, RpcStatus } from "../../rpc/api/status.js";
import { withMethods, type ServiceDescriptor } from "../../rpc/api/service.js";
import type { MprpcController } from "../../rpc/mprpcController.js";
import type { Backend } from "./backend.js";
import { etcdError, throwInnerClientError } from "./errors.js";
import type { v3lockpb } from "./gen/messages.js";
import { Lock, LockDescriptor, LockMethods } from "./gen/services.js";
import { acquire } from "./queue.js";

const descriptor = withMethods(LockDescriptor, [{ ...LockMethods.Lock, waits: true }]);

/** Implements etcd's `Lock` service, compatible with `etcdctl lock`. */
export class LockService extends Lock {
  readonly #backend: Backend;

  constructor(backend: Backend) {
    super();
    this.#backend = backend;
  }

  override get descriptor(): ServiceDescriptor {
    return descriptor;
  }

  override async Lock(request: v3lockpb.LockRequest, controller: MprpcController) {
    const held = await acquire(this.#backend, request, controller);
    if (held === undefined) throw new RpcError(RpcStatus.UNKNOWN, "mutex: session is expired");
    return { header: this.#backend.header(held.acquiredAt), key: held.key };
  }

  override async Unlock({ key }: v3lockpb.UnlockRequest, controller: MprpcController) {
    if (key.length === 0) throwInnerClientError(etcdError("emptyKey"));
    const operations = [{ kind: OperationKind.delete, key }];
    const { revision } = await this.#backend.write({ operations }, controller);
    return { header: this.#backend.header(revision) };
  }
}
