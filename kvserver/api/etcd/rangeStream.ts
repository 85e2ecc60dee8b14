import { MiB } from "../../../lib/bytes.js";
import { OperationKind, SortBy, type RangeRead } from "../../../proto/keyValue.js";
import type { ByteWriter } from "../../../rpc/byteWriter.js";
import { tag } from "../../../rpc/handCodec.js";
import type { MprpcController } from "../../../rpc/mprpcController.js";
import type { StreamOutput, StreamSource } from "../../../rpc/service.js";
import { RpcError, RpcStatus } from "../../../rpc/status.js";
import type { EncodedResult, ResultOptions, StoreReply } from "../../store.js";
import type { Backend } from "./backend.js";
import { toReadRequest } from "./convert.js";
import { findError } from "./etcdErrors.js";
import { etcdserverpb as pb } from "./gen/messages.js";
import { toRead } from "./requests.js";
import { keyValueFormat, writeResult } from "./responses.js";

/** As in etcd, the first chunk is small, so that the client can start to process keys early. */
const maxFirstChunkKeys = 10;
/** Well below the 4 MiB that gRPC clients accept by default. A chunk with a single key may be larger. */
const chunkOptions: ResultOptions = { format: keyValueFormat, maxPageBytes: MiB };

/**
 * One `RangeStream` call. Merging its chunks yields the response to the same `Range`: each has the next keys, and only
 * the last has the header, `more` and `count`. These must arrive with the last keys, not after them: Kubernetes stops
 * reading when it has `limit` keys.
 *
 * A chunk is read only when it can be sent, at the revision of the first. Nothing is pinned in between, so a slow client
 * holds no history, and its stream fails if that revision is compacted.
 */
export class RangeStream implements StreamSource {
  readonly #backend: Backend;
  readonly #controller: MprpcController;
  readonly #isSerializable: boolean;
  /** The part of the request that has not been sent. */
  #rest: RangeRead;
  #output: StreamOutput | null = null;
  /** The store's revision at the first read, or 0 before it. */
  #headerRevision = 0;
  #sentCount = 0;
  /** The number of keys in the range. The first read counts them, if a limit may keep some from being sent. */
  #totalCount: number | null = null;
  /** True during a read, and after the stream has ended. */
  #isBusy = false;

  /** @throws RpcError if the request is invalid, or has an option that etcd does not stream. */
  constructor(backend: Backend, controller: MprpcController, request: pb.RangeRequest) {
    this.#backend = backend;
    this.#controller = controller;
    this.#isSerializable = request.serializable;
    this.#rest = toRead(request);
    checkStreamable(request);
  }

  start(output: StreamOutput): void {
    this.#output = output;
    this.onReady();
  }

  onReady(): void {
    if (this.#isBusy || !this.#output!.ready) return;
    const rest = this.#rest;
    // etcd accepts a sort target without a sort order. Sorting and counting need all keys, so they take a single read.
    if (rest.countOnly || rest.sortBy !== SortBy.key)
      return this.#read(rest, (result) => this.#finish(result));
    const isFirst = this.#headerRevision === 0;
    const limit = isFirst ? Math.min(rest.limit || Infinity, maxFirstChunkKeys) : rest.limit;
    const withCount = isFirst && rest.limit > 0;
    this.#read({ ...rest, limit, withCount }, (chunk) => {
      if (withCount) this.#totalCount = chunk.count;
      this.#sendChunk(chunk);
    });
  }

  onStopped(): void {
    this.#isBusy = true;
    this.#output!.end();
  }

  #sendChunk(chunk: EncodedResult): void {
    const { entryCount, nextKey } = chunk;
    const { limit, revision } = this.#rest;
    this.#sentCount += entryCount;
    if (!chunk.more || entryCount === limit)
      return this.#finish({ ...chunk, count: this.#totalCount ?? this.#sentCount });
    this.#rest = {
      ...this.#rest,
      key: nextKey,
      limit: limit === 0 ? 0 : limit - entryCount,
      revision: revision || this.#headerRevision,
    };
    this.#send({ ...chunk, more: false, count: 0 }, false);
    this.#isBusy = false;
    this.onReady();
  }

  /** `done` must send the result synchronously, so that the result counts toward `maxResultBytes` until it is flushed. */
  #read(read: RangeRead, done: (result: EncodedResult) => void): void {
    const controller = this.#controller;
    this.#isBusy = true;
    // Only the first read has to catch up with the leader. Later reads use its revision, which this node already has.
    const request = toReadRequest([read], 0, this.#isSerializable || this.#headerRevision > 0);
    this.#backend.store.range(request, controller, chunkOptions, (reply) => {
      const error = findError(reply, controller);
      if (error !== null) {
        controller.setThrown(error);
        return this.onStopped();
      }
      const { revision, results } = reply as StoreReply;
      this.#headerRevision ||= revision;
      done(results![0]!);
    });
  }

  #finish(result: EncodedResult): void {
    this.#send(result, true);
    this.onStopped();
  }

  #send(result: EncodedResult, isLast: boolean): void {
    const bytes = result.chunks.reduce((sum, chunk) => sum + chunk.length, 0);
    this.#output!.send((writer: ByteWriter) => {
      writer.uint32(tag.bytes1).fork(bytes);
      if (isLast) this.#backend.writeHeader(writer, this.#headerRevision);
      writeResult(writer, OperationKind.read, result);
      writer.ldelim();
    });
  }
}

function checkStreamable(request: pb.RangeRequest): void {
  const { SortOrder, SortTarget } = pb.RangeRequest;
  const { sort_order: order, sort_target: target } = request;
  if (order === SortOrder.DESCEND || (order === SortOrder.ASCEND && target !== SortTarget.KEY))
    throw new RpcError(RpcStatus.UNIMPLEMENTED, "RangeStream does not support custom sort orders");
  const { min_mod_revision, max_mod_revision, min_create_revision, max_create_revision } = request;
  if (min_mod_revision || max_mod_revision || min_create_revision || max_create_revision)
    throw new RpcError(RpcStatus.UNIMPLEMENTED, "RangeStream does not support revision filters");
}
