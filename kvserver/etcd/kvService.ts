import { existence, OperationKind, Outcome } from "../../proto/keyValue.js";
import { noBytes } from "../../lib/bytes.js";
import {
  withMethods,
  type MethodDescriptor,
  type ServiceDescriptor,
} from "../../rpc/api/service.js";
import type { MprpcController } from "../../rpc/mprpcController.js";
import { RpcError, RpcStatus } from "../../rpc/api/status.js";
import { etcdError } from "./errors.js";
import type { etcdserverpb } from "./gen/messages.js";
import {
  KV,
  KVDescriptor,
  KVMethods,
  PutResponseCodec,
  RangeResponseCodec,
} from "./gen/services.js";
import { isOneKey, quickly, QuickResponse } from "./quickResponse.js";
import { keyValueOf } from "./keyValue.js";
import { checkRange, numberOf, readRange } from "./ranges.js";
import type { Store } from "./store.js";
import { checkTransaction, runTransaction } from "./transactions.js";
import {
  checkDelete,
  checkLease,
  checkPut,
  isPlain,
  deleteOperation,
  keepsSomething,
  putOperation,
  type TxnRequest,
} from "./writes.js";

const descriptor = withMethods(KVDescriptor, [
  { ...KVMethods.Put, response: quickly(PutResponseCodec) },
  { ...KVMethods.Range, response: quickly(RangeResponseCodec) },
]);

type PutRequest = etcdserverpb.PutRequest;

/** Implements etcd's `KV` service. */
export class KvService extends KV {
  /** Responses may reference values in the store without copying them. */
  readonly borrowsBytes = true;
  readonly #store: Store;

  constructor(store: Store) {
    super();
    this.#store = store;
  }

  override get descriptor(): ServiceDescriptor {
    return descriptor;
  }

  /** Fast path for single-key puts and gets, which avoids allocating promises and response objects. */
  override callMethod(
    method: MethodDescriptor,
    controller: MprpcController,
    request: unknown,
    done: (response: unknown) => void,
  ): void {
    if (method.name === "Put" && this.#putAtLeader(request as PutRequest, controller, done)) return;
    const range = request as etcdserverpb.RangeRequest;
    if (method.name !== "Range" || !isOneKey(range))
      return super.callMethod(method, controller, request, (response) => {
        this.#store.largeReads.end(controller);
        done(response);
      });
    const read = { key: range.key, end: noBytes };
    this.#store.readKey(read, controller, (found) => {
      if (found === null) {
        // The slow path waits for a leader, and reports a failure with etcd's error text.
        controller.clearFailure();
        return super.callMethod(method, controller, request, done);
      }
      done(new QuickResponse(this.#store, this.#store.revision, found));
    });
  }

  /** Returns false, without side effects, if the put does not qualify for the fast path. */
  #putAtLeader(
    request: PutRequest,
    controller: MprpcController,
    done: (response: unknown) => void,
  ): boolean {
    if (!isPlain(request)) return false;
    return this.#store.putAtLeader(request.key, request.value, controller, (revision) =>
      done(revision > 0 ? new QuickResponse(this.#store, revision) : null),
    );
  }

  override async Range(
    request: etcdserverpb.RangeRequest,
    controller: MprpcController,
  ): Promise<etcdserverpb.RangeResponse.$Properties> {
    checkRange(request);
    return readRange(this.#store, request, controller);
  }

  /** Only the latest etcd versions have this method, and clients work without it. */
  override RangeStream(): never {
    throw new RpcError(RpcStatus.UNIMPLEMENTED, "unknown method RangeStream");
  }

  override async Put(
    request: PutRequest,
    controller: MprpcController,
  ): Promise<etcdserverpb.PutResponse.$Properties> {
    checkPut(request);
    const operations = [putOperation(request)];
    const compares = keepsSomething(request) ? [existence(request.key)] : [];
    const reply = await this.#store.write({ compares, operations }, controller);
    if (reply.outcome === Outcome.comparedFalse) {
      // etcd reports a missing lease before a missing key.
      await checkLease(this.#store, request, controller);
      throw etcdError("keyNotFound");
    }
    const [previous] = reply.results[0]?.entries ?? [];
    if (previous === undefined)
      return new QuickResponse(this.#store, reply.revision) as Partial<etcdserverpb.PutResponse>;
    return { header: this.#store.header(reply.revision), prev_kv: keyValueOf(previous) };
  }

  override async DeleteRange(
    request: etcdserverpb.DeleteRangeRequest,
    controller: MprpcController,
  ): Promise<etcdserverpb.DeleteRangeResponse.$Properties> {
    checkDelete(request);
    const operation = deleteOperation(request);
    const reply = await this.#store.write({ operations: [operation] }, controller);
    const [result] = reply.results;
    if (result === undefined) throw etcdError("timeout");
    const entries = result.more
      ? await this.#store.readRest(operation, result.entries, reply.revision - 1, controller)
      : result.entries;
    return {
      header: this.#store.header(reply.revision),
      deleted: BigInt(result.count),
      prev_kvs: entries.map(keyValueOf),
    };
  }

  override async Txn(
    request: etcdserverpb.TxnRequest,
    controller: MprpcController,
  ): Promise<etcdserverpb.TxnResponse.$Properties> {
    const decoded = request as TxnRequest;
    checkTransaction(decoded);
    return runTransaction(this.#store, decoded, controller);
  }

  override async Compact(
    { revision }: etcdserverpb.CompactionRequest,
    controller: MprpcController,
  ): Promise<etcdserverpb.CompactionResponse.$Properties> {
    const number = numberOf(revision);
    if (number <= 0) {
      // etcd accepts a revision of 0 or less until the first compaction.
      const { floor, changesFloor } = this.#store.kvServer.machine.data;
      if (floor > changesFloor) throw etcdError("compacted");
      return { header: this.#store.header() };
    }
    const reply = await this.#store.write(
      { operations: [{ kind: OperationKind.compact, number }] },
      controller,
    );
    return { header: this.#store.header(reply.revision) };
  }
}
