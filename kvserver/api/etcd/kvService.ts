import type { RequestCallback } from "../../../cluster/requestError.js";
import { OperationKind, Outcome, type KvOperation, type Txn } from "../../../proto/keyValue.js";
import { none } from "../../../proto/keyValueParts.js";
import { createOperation } from "../../../proto/writeRequestCodec.js";
import type { MprpcController } from "../../../rpc/mprpcController.js";
import type { MethodDescriptor, RpcService, StreamSource } from "../../../rpc/service.js";
import type { ResultOptions, StoreReply } from "../../store.js";
import type { Backend } from "./backend.js";
import { toNumber, toReadRequest } from "./convert.js";
import { etcdError, findError } from "./etcdErrors.js";
import type { etcdserverpb as pb } from "./gen/messages.js";
import { KVDescriptor } from "./gen/services.js";
import { RangeStream } from "./rangeStream.js";
import { toDelete, toPut, toRead, toTxn } from "./requests.js";
import { keyValueFormat, writeResult, writeTxnResult } from "./responses.js";
import type { Response } from "./wrapService.js";

type Done = (response: Response | null) => void;

const linearizable: ResultOptions = { format: keyValueFormat };
const serializable: ResultOptions = { format: keyValueFormat, stale: true };

/** Implements etcd's `KV` service. Each unary request is one call to the store, and allocates no promise. */
export class KvService implements RpcService {
  readonly descriptor = KVDescriptor;
  readonly #backend: Backend;
  /** A client that sets a limit expects pages, so its range is truncated instead of failing at `maxResultBytes`. */
  readonly #paginated: ResultOptions;

  constructor(backend: Backend) {
    this.#backend = backend;
    this.#paginated = { ...linearizable, maxPageBytes: backend.kvServer.options.maxResultBytes };
  }

  callMethod(
    { name }: MethodDescriptor,
    controller: MprpcController,
    request: unknown,
    done: Done,
  ): void {
    switch (name) {
      case "Range":
        return this.#range(request as pb.RangeRequest, controller, done);
      case "Put":
        return this.#write(toPut(request as pb.PutRequest), controller, done);
      case "DeleteRange":
        return this.#write(toDelete(request as pb.DeleteRangeRequest), controller, done);
      case "Txn":
        return this.#txn(request as pb.TxnRequest, controller, done);
      default:
        return this.#compact(request as pb.CompactionRequest, controller, done);
    }
  }

  callStream(_method: unknown, controller: MprpcController, request: unknown): StreamSource {
    return new RangeStream(this.#backend, controller, request as pb.RangeRequest);
  }

  #range(request: pb.RangeRequest, controller: MprpcController, done: Done): void {
    // The header must have the latest revision, so an older one is set only on the range, not on the whole request.
    const read = toReadRequest([toRead(request)], 0, request.serializable);
    const options = request.limit > 0n ? this.#paginated : linearizable;
    const respond = this.#respond(OperationKind.read, controller, done);
    this.#backend.store.range(read, controller, options, respond);
  }

  #write(operation: KvOperation, controller: MprpcController, done: Done): void {
    const txn = { compares: none, operations: [operation], otherwise: none };
    const respond = this.#respond(operation.kind, controller, done);
    this.#backend.store.txn(txn, controller, linearizable, respond);
  }

  #txn(request: pb.TxnRequest, controller: MprpcController, done: Done): void {
    const { txn, stale } = toTxn(request);
    const options = stale ? serializable : linearizable;
    this.#backend.store.txn(txn, controller, options, this.#respond(txn, controller, done));
  }

  #compact(request: pb.CompactionRequest, controller: MprpcController, done: Done): void {
    const number = toNumber(request.revision);
    if (number > 0)
      return this.#write({ ...createOperation(OperationKind.compact), number }, controller, done);
    // etcd accepts a revision of 0 or less until the first compaction.
    const { store } = this.#backend;
    if (store.getStatus().compactedRevision > 0) throw etcdError("compacted");
    done((writer) => this.#backend.writeHeader(writer, store.revision));
  }

  /** @param request the transaction, or the kind of a standalone operation. */
  #respond(
    request: Txn | OperationKind,
    controller: MprpcController,
    done: Done,
  ): RequestCallback<StoreReply> {
    return (reply) => {
      const error = findError(reply, controller);
      if (error !== null) {
        controller.setThrown(error);
        return done(null);
      }
      const { outcome, revision, results } = reply as StoreReply;
      done((writer) => {
        this.#backend.writeHeader(writer, revision);
        if (typeof request === "number") return writeResult(writer, request, results![0]);
        const succeeded = outcome === Outcome.ok;
        writeTxnResult(writer, request, { succeeded, results: results!, revision });
      });
    };
  }
}
