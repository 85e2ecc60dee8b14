import { RequestError } from "../../../cluster/requestError.js";
import { equalBytes, noBytes } from "../../../lib/bytes.js";
import { Fifo } from "../../../lib/fifo.js";
import { endOfKeys, Outcome } from "../../../proto/keyValue.js";
import type { ByteWriter } from "../../../rpc/byteWriter.js";
import { tag } from "../../../rpc/handCodec.js";
import { MprpcController } from "../../../rpc/mprpcController.js";
import type { RpcService, StreamOutput, StreamSource } from "../../../rpc/service.js";
import { RpcError, RpcStatus } from "../../../rpc/status.js";
import { CallbackOutput } from "../../../rpc/streamSource.js";
import { type Store } from "../../store.js";
import type { EncodedReply } from "../../watch/events.js";
import type { Backend } from "./backend.js";
import { toNumber, toRange } from "./convert.js";
import { toCancelReason, etcdError, toEtcdError } from "./etcdErrors.js";
import { etcdserverpb as pb } from "./gen/messages.js";
import { WatchDescriptor } from "./gen/services.js";
import { eventFormat } from "./responses.js";

const { NOPUT, NODELETE } = pb.WatchCreateRequest.FilterType;
/** The watch ID of a response that is not specific to one watch. */
const noWatch = -1n;
const maxSafeId = BigInt(Number.MAX_SAFE_INTEGER);
/** Backpressure: requests are not read while more than this many control responses are queued. */
const maxQueuedResponses = 100;

type WatchRequests = AsyncIterable<pb.WatchRequest>;

export interface WatchBackend extends Pick<Backend, "header" | "writeHeader"> {
  readonly store: Pick<Store, "watch" | "requestWatchProgress">;
}

/** Implements etcd's `Watch` service. */
export class WatchService implements RpcService {
  readonly descriptor = WatchDescriptor;
  readonly #backend: WatchBackend;

  constructor(backend: WatchBackend) {
    this.#backend = backend;
  }

  callMethod(): never {
    throw new RpcError(RpcStatus.UNIMPLEMENTED, "Watch is a streaming method");
  }

  callStream(_method: unknown, controller: MprpcController, requests: unknown): StreamSource {
    return new WatchStream(this.#backend, controller, requests as WatchRequests);
  }
}

/** One etcd Watch stream, which multiplexes store watches. */
export class WatchStream implements StreamSource {
  readonly #backend: WatchBackend;
  readonly #controller: MprpcController;
  readonly #requests: WatchRequests;
  readonly #watches = new Map<bigint, StreamSource>();
  readonly #allWatches = { [Symbol.iterator]: () => this.#watches.values() };
  /** Watches that are blocked by backpressure, in FIFO order. */
  readonly #blocked = new Set<StreamSource>();
  /** Queued control responses, which take priority over events. */
  readonly #responses = new Fifo<pb.WatchResponse.$Properties>();
  /** The watch that is within a fragmented revision. Clients expect no other response until its last fragment. */
  #fragmenting: StreamSource | null = null;
  /** The watch that has not been confirmed yet. Clients match confirmations to requests by their order. */
  #creating: StreamSource | null = null;
  #output: StreamOutput | null = null;
  #resumeReading: () => void = () => {};
  #cancelProgress: () => void = () => {};
  #nextId = 0n;
  #hasEnded = false;

  constructor(backend: WatchBackend, controller: MprpcController, requests: WatchRequests) {
    this.#backend = backend;
    this.#controller = controller;
    this.#requests = requests;
  }

  start(output: StreamOutput): void {
    this.#output = output;
    this.#read().catch((error: unknown) => this.#fail(error));
  }

  onReady(): void {
    if (this.#fragmenting !== null) return this.#fragmenting.onReady();
    while (this.#responses.length > 0 && this.#output!.ready)
      this.#output!.send(this.#responses.shift());
    this.#resumeReading();
    for (const watch of this.#blocked) {
      if (!this.#canSend(watch)) return;
      this.#blocked.delete(watch);
      watch.onReady();
    }
  }

  onStopped(): void {
    this.#hasEnded = true;
    this.#cancelProgress();
    const watches = [...this.#watches.values()];
    this.#watches.clear();
    for (const watch of watches) watch.onStopped();
    this.#output!.end();
    this.#resumeReading();
  }

  #fail(error: unknown): void {
    this.#controller.setThrown(error);
    this.onStopped();
  }

  /** The stream stays open after a half-close: the client still receives events. */
  async #read(): Promise<void> {
    for await (const { create_request, cancel_request, progress_request } of this.#requests) {
      if (this.#hasEnded) return;
      if (create_request) this.#create(create_request);
      else if (cancel_request) this.#cancel(cancel_request.watch_id);
      else if (progress_request)
        this.#cancelProgress = this.#backend.store.requestWatchProgress(
          this.#allWatches,
          (revision) => this.#respond({ watch_id: noWatch }, revision),
        );
      while (this.#isBusy) await new Promise<void>((resolve) => (this.#resumeReading = resolve));
    }
  }

  get #isBusy(): boolean {
    const isFull = this.#responses.length > maxQueuedResponses;
    return !this.#hasEnded && (this.#creating !== null || isFull);
  }

  #create(request: pb.WatchCreateRequest): void {
    if (request.start_revision < 0n) return this.#reject(etcdError("compacted").message);
    // Copy the bounds, so that the watch does not retain the receive buffer.
    const key = Uint8Array.from(request.key.length === 0 ? [0] : request.key);
    const range = toRange(key, Uint8Array.from(request.range_end));
    if (equalBytes(range.key, range.end) && !equalBytes(range.end, endOfKeys))
      return this.#reject("mvcc: watcher range is empty");
    if (request.watch_id !== 0n && this.#watches.has(request.watch_id))
      return this.#reject("mvcc: duplicate watch ID provided on the WatchStream");
    const controller = new MprpcController();
    controller.origin = this.#controller.origin;
    const from = toNumber(request.start_revision);
    const translated = { ranges: [range], from, previous: request.prev_kv, history: noBytes };
    let watch: StreamSource;
    try {
      watch = this.#backend.store.watch(translated, controller, {
        format: eventFormat,
        omitsPuts: request.filters.includes(NOPUT),
        omitsDeletes: request.filters.includes(NODELETE),
        omitsCompacted: true,
        allowsFragments: request.fragment,
        reportsProgress: request.progress_notify,
        reportsCatchUp: false,
        // `wrapService` cancels the whole stream instead.
        requiresLeader: false,
        waitsForStart: true,
      });
    } catch (thrown) {
      if (!(thrown instanceof RequestError)) throw thrown;
      const error = toEtcdError(thrown, controller);
      // UNAVAILABLE fails the whole stream, so that the client fails over.
      if (error.status === RpcStatus.UNAVAILABLE) throw error;
      return this.#reject(toCancelReason(error));
    }
    let id = request.watch_id;
    if (id === 0n)
      do id = this.#nextId++;
      while (this.#watches.has(id));
    this.#watches.set(id, watch);
    this.#creating = watch;
    watch.start(
      new CallbackOutput(
        () => this.#isReady(watch),
        (reply) => this.#send(id, watch, reply as EncodedReply, from === 0),
        () => this.#ended(id, watch, controller),
      ),
    );
  }

  #isReady(watch: StreamSource): boolean {
    if (watch === this.#creating || this.#canSend(watch)) return true;
    this.#blocked.add(watch);
    return false;
  }

  #canSend(watch: StreamSource): boolean {
    const isNext =
      this.#fragmenting === null ? this.#responses.length === 0 : this.#fragmenting === watch;
    return this.#output!.ready && isNext;
  }

  #send(id: bigint, watch: StreamSource, reply: EncodedReply, startsNow: boolean): void {
    const { outcome, revision, fragment } = reply;
    if (watch === this.#creating) {
      this.#creating = null;
      this.#respond({ watch_id: id, created: true }, startsNow ? revision : undefined);
    } else if (outcome === Outcome.ok) {
      const isLastFragment = this.#fragmenting !== null && !fragment;
      this.#fragmenting = fragment ? watch : null;
      this.#output!.send((writer: ByteWriter) => this.#writeEvents(writer, id, reply));
      if (isLastFragment) this.onReady();
    }
    if (outcome === Outcome.ok) return;
    this.#remove(id, watch);
    this.#respond({ watch_id: id, canceled: true, compact_revision: BigInt(revision) }, 0);
  }

  /** Encodes a `WatchResponse` by hand, because there can be a million per second. */
  #writeEvents(writer: ByteWriter, id: bigint, { revision, events, fragment }: EncodedReply): void {
    // A client merges fragments under the first one's header, which must therefore cover the unfinished revision.
    this.#backend.writeHeader(writer, fragment ? revision + 1 : revision);
    if (id >= 0n && id <= maxSafeId) writer.field(tag.varint2, Number(id));
    else writer.uint32(tag.varint2).bigInt64(id);
    if (fragment) writer.tag(7, 0).bool(true);
    for (const encoded of events) writer.borrowRaw(encoded);
  }

  /** Reports why the store has ended a watch, unless it has been removed already. */
  #ended(id: bigint, watch: StreamSource, controller: MprpcController): void {
    if (this.#watches.get(id) !== watch) return;
    const isConfirmed = watch !== this.#creating;
    this.#remove(id, watch);
    const failure = RequestError.from(controller.error());
    const error = toEtcdError(failure, controller);
    if (error.status === RpcStatus.UNAVAILABLE) this.#fail(error);
    else if (!isConfirmed) this.#reject(toCancelReason(error));
    else this.#respond({ watch_id: id, canceled: true, cancel_reason: toCancelReason(error) });
  }

  #cancel(id: bigint): void {
    const watch = this.#watches.get(id);
    if (watch === undefined) return;
    this.#remove(id, watch);
    watch.onStopped();
    this.#respond({ watch_id: id, canceled: true });
  }

  #remove(id: bigint, watch: StreamSource): void {
    this.#watches.delete(id);
    this.#blocked.delete(watch);
    if (watch === this.#creating) this.#creating = null;
    if (watch === this.#fragmenting) this.#fragmenting = null;
  }

  #reject(cancel_reason: string): void {
    this.#respond({ watch_id: noWatch, created: true, canceled: true, cancel_reason });
  }

  #respond(response: pb.WatchResponse.$Properties, revision?: number): void {
    if (this.#hasEnded) return;
    this.#responses.push({ header: this.#backend.header(revision), ...response });
    this.onReady();
  }
}
