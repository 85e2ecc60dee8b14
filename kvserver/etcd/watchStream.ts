import { endOfKeys } from "../../proto/keyValue.js";
import type { StreamOutput, StreamSource } from "../../rpc/api/service.js";
import { RpcError, RpcStatus } from "../../rpc/api/status.js";
import type { MprpcController } from "../../rpc/mprpcController.js";
import { equalBytes } from "../../lib/bytes.js";
import { Fifo } from "../../lib/fifo.js";
import { watchLimits } from "../options.js";
import { hasLeader } from "../service/linearizableReads.js";
import { cancelReasonOf, etcdError, rejectionError } from "./errors.js";
import type { etcdserverpb } from "./gen/messages.js";
import { requiresLeader } from "./leaderCheck.js";
import { rangeOf } from "./ranges.js";
import type { Store } from "./store.js";
import { Watch, type WatchOwner, type WatchResponse } from "./watch.js";

/** The watch ID of a response that is not specific to one watch. */
const noWatch = -1n;
const firstKey = Uint8Array.of(0);
/** Maximum number of watches per stream. */
const maxWatches = 10_000;
/** Backpressure: requests are not read while more than this many control responses are queued. */
const maxQueuedResponses = 100;

/**
 * One etcd Watch stream. Each of its watches is backed by a store watch, whose events are forwarded as fast as the
 * client reads them.
 */
export class WatchStream implements StreamSource, WatchOwner {
  readonly #store: Store;
  readonly #controller: MprpcController;
  readonly #requests: AsyncIterable<etcdserverpb.WatchRequest>;
  readonly #watches = new Map<bigint, Watch>();
  /** Watches with pending events that are blocked by backpressure, in FIFO order. */
  readonly #waiting = new Set<Watch>();
  /** Queued control responses, which take priority over events. */
  readonly #responses = new Fifo<WatchResponse>();
  #output: StreamOutput | null = null;
  /** Called when the queue of control responses has drained. */
  #taken: () => void = () => {};
  #nextId = 0n;
  #hasEnded = false;
  /** The revision that all watches must reach before the pending progress request completes; 0 if none is pending. */
  #progressDue = 0;

  constructor(
    store: Store,
    controller: MprpcController,
    requests: AsyncIterable<etcdserverpb.WatchRequest>,
  ) {
    this.#store = store;
    this.#controller = controller;
    this.#requests = requests;
  }

  // --- called by the server

  start(output: StreamOutput): void {
    this.#output = output;
    void this.#read();
  }

  onReady(): void {
    this.#flush();
    for (const watch of this.#waiting) {
      if (!this.#isReady) return;
      this.#waiting.delete(watch);
      watch.onReady();
    }
    // Backpressure may have prevented the watches from reporting their progress.
    if (this.#progressDue > 0) this.#showProgress();
  }

  onStopped(): void {
    this.#end();
  }

  // --- called by the watches

  hasCapacity(watch: Watch): boolean {
    if (this.#isReady) return true;
    this.#waiting.add(watch);
    return false;
  }

  get #isReady(): boolean {
    return this.#output!.ready && this.#responses.length === 0;
  }

  send(response: WatchResponse): void {
    this.#output!.send(response);
  }

  reached(): void {
    if (this.#progressDue === 0) return;
    const reached = Math.min(...Array.from(this.#watches.values(), (watch) => watch.reached));
    if (reached < this.#progressDue) return;
    const revision = reached === Infinity ? this.#progressDue : reached;
    this.#progressDue = 0;
    this.#respond({ header: this.#store.header(revision), watch_id: noWatch });
  }

  ended(id: bigint, { status, text }: { readonly status: RpcStatus; readonly text: string }): void {
    this.#watches.delete(id);
    if (status === RpcStatus.PERMISSION_DENIED || status === RpcStatus.UNAUTHENTICATED)
      return this.#cancelled(id, cancelReasonOf(rejectionError(status, text)));
    // The node is stopping or has no leader. Close the stream so that the client fails over.
    if (requiresLeader(this.#controller) && !hasLeader(this.#store.raft))
      this.#controller.setThrown(etcdError("noLeader"));
    else this.#controller.setFailed(`etcdserver: ${text}`, status);
    this.#end();
  }

  compacted(id: bigint, revision: number): void {
    this.#watches.delete(id);
    const header = this.#store.header(0);
    this.#respond({
      header,
      watch_id: id,
      canceled: true,
      compact_revision: BigInt(revision),
    });
    this.reached();
  }

  // --- requests

  async #read(): Promise<void> {
    try {
      for await (const request of this.#requests) {
        const { create_request, cancel_request, progress_request } = request;
        if (create_request) await this.#create(create_request as etcdserverpb.WatchCreateRequest);
        else if (cancel_request) this.#cancel(cancel_request.watch_id ?? 0n);
        else if (progress_request) this.#progress();
        if (this.#responses.length > maxQueuedResponses)
          await new Promise<void>((resolve) => (this.#taken = resolve));
      }
      // The stream stays open after a half-close: the client still receives events.
    } catch (error) {
      this.#controller.setThrown(error);
      this.#end();
    }
  }

  async #create(request: etcdserverpb.WatchCreateRequest): Promise<void> {
    const range = rangeOf(request.key.length === 0 ? firstKey : request.key, request.range_end);
    const isEmpty =
      range.end.length > 0 && !equalBytes(range.end, endOfKeys) && equalBytes(range.key, range.end);
    if (isEmpty) return this.#rejectWatch("mvcc: watcher range is empty");
    if (this.#watches.size === maxWatches || !this.#store.hasWatchCapacity)
      return this.#rejectWatch("etcdserver: too many requests");
    if (request.watch_id !== 0n && this.#watches.has(request.watch_id))
      return this.#rejectWatch("mvcc: duplicate watch ID provided on the WatchStream");
    const id = request.watch_id === 0n ? this.#newId() : request.watch_id;
    let watch: Watch;
    try {
      // Revision 1 is the empty store.
      if (request.start_revision === 1n) request.start_revision = 2n;
      if (this.#isBehind(request))
        await this.#store.catchUp(this.#controller, watchLimits.maxBeginMs);
      if (this.#hasEnded) return;
      watch = new Watch(this, this.#store, id, request);
      watch.open(range, this.#controller);
    } catch (error) {
      // UNAVAILABLE (no leader) fails the whole stream, so that the client fails over.
      if (!(error instanceof RpcError) || error.status === RpcStatus.UNAVAILABLE) throw error;
      return this.#rejectWatch(cancelReasonOf(error));
    }
    this.#watches.set(id, watch);
    this.#respond({ header: this.#store.header(), watch_id: id, created: true });
    watch.start();
  }

  /** Returns true if this node must catch up before it can start the watch at the right revision. */
  #isBehind({ start_revision }: etcdserverpb.WatchCreateRequest): boolean {
    const { kvServer, revision } = this.#store;
    return !kvServer.watches.canBegin || start_revision > revision + 1;
  }

  #newId(): bigint {
    while (this.#watches.has(this.#nextId)) this.#nextId++;
    return this.#nextId++;
  }

  #cancel(id: bigint): void {
    const watch = this.#watches.get(id);
    if (watch === undefined) return;
    this.#watches.delete(id);
    this.#waiting.delete(watch);
    watch.stop();
    this.#respond({ header: this.#store.header(), watch_id: id, canceled: true });
    this.reached();
  }

  /** Handles a progress request. The response guarantees that all events up to its revision have been sent. */
  #progress(): void {
    this.#progressDue = this.#store.revision;
    this.#showProgress();
    this.reached();
  }

  #showProgress(): void {
    for (const watch of this.#watches.values()) watch.showProgress();
  }

  #rejectWatch(reason: string): void {
    const header = this.#store.header();
    this.#respond({
      header,
      watch_id: noWatch,
      created: true,
      canceled: true,
      cancel_reason: reason,
    });
  }

  #cancelled(id: bigint, reason: string): void {
    const header = this.#store.header();
    this.#respond({ header, watch_id: id, canceled: true, cancel_reason: reason });
  }

  // --- sending

  #respond(response: WatchResponse): void {
    this.#responses.push(response);
    this.#flush();
  }

  #flush(): void {
    while (this.#responses.length > 0 && this.#output!.ready)
      this.#output!.send(this.#responses.shift());
    if (this.#responses.length === 0) this.#taken();
  }

  #end(): void {
    this.#hasEnded = true;
    for (const watch of this.#watches.values()) watch.stop();
    this.#watches.clear();
    this.#waiting.clear();
    this.#output!.end();
    this.#taken();
  }
}
