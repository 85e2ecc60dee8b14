import { Outcome, type Range } from "../../proto/keyValue.js";
import type { StreamOutput, StreamSource } from "../../rpc/api/service.js";
import { RpcStatus } from "../../rpc/api/status.js";
import { MprpcController } from "../../rpc/mprpcController.js";
import { oldestChange } from "../store/versionedStore.js";
import type { EncodedReply } from "../watch/events.js";
import type { EncodedEvent } from "./events.js";
import { etcdserverpb } from "./gen/messages.js";
import { EventsResponse } from "./quickResponse.js";
import { numberOf } from "./ranges.js";
import type { Store } from "./store.js";

const { FilterType } = etcdserverpb.WatchCreateRequest;

/** Maximum event bytes per response if the client has set `fragment`. */
const fragmentBytes = 1_500_000;

export type WatchResponse = etcdserverpb.WatchResponse.$Properties | EventsResponse;

/** The stream that several watches share. */
export interface WatchOwner {
  /** Returns false under backpressure. The watch's `onReady` is then called when the client can receive more. */
  hasCapacity(watch: Watch): boolean;
  /** May be called only after `hasCapacity` returned true. */
  send(response: WatchResponse): void;
  /** Called when a watch has advanced to a later revision. */
  reached(): void;
  /** Called when the store has terminated a watch. */
  ended(id: bigint, why: { readonly status: RpcStatus; readonly text: string }): void;
  /** Called when the events that a watch needs have been compacted. @param revision the oldest available revision. */
  compacted(id: bigint, revision: number): void;
}

/** One watch in an etcd watch stream. Forwards the events of the underlying store watch. */
export class Watch implements StreamOutput {
  /** All events up to this revision have been sent. */
  reached = 0;
  readonly #stream: WatchOwner;
  readonly #store: Store;
  readonly #id: bigint;
  readonly #request: etcdserverpb.WatchCreateRequest;
  /** Event filter, or null to send all events. */
  readonly #wants: ((event: EncodedEvent) => boolean) | null;
  readonly #controller = new MprpcController();
  #source: StreamSource | null = null;
  #hasEnded = false;

  constructor(
    stream: WatchOwner,
    store: Store,
    id: bigint,
    request: etcdserverpb.WatchCreateRequest,
  ) {
    this.#stream = stream;
    this.#store = store;
    this.#id = id;
    this.#request = request;
    const { filters } = request;
    const from = numberOf(request.start_revision);
    const isPlain = filters.length === 0 && from <= store.revision + 1;
    const noPuts = filters.includes(FilterType.NOPUT);
    const noDeletes = filters.includes(FilterType.NODELETE);
    this.#wants = isPlain
      ? null
      : ({ revision, isDelete }) => revision >= from && !(isDelete ? noDeletes : noPuts);
  }

  /** @throws RpcError if the client lacks permission to watch the range. */
  open(range: Range, { origin, metadata }: MprpcController): void {
    const { start_revision, prev_kv } = this.#request;
    const from = numberOf(start_revision);
    this.#controller.origin = origin;
    this.#controller.metadata = metadata;
    this.#source = this.#store.watch(
      // The store can't start a watch at a future revision, so start now and filter out earlier events.
      { ranges: [range], from: from > this.#store.revision ? 0 : from, previous: prev_kv },
      this.#controller,
    );
  }

  start(): void {
    this.#source!.start(this);
  }

  stop(): void {
    if (this.#hasEnded) return;
    this.#hasEnded = true;
    this.#source!.onStopped();
  }

  onReady(): void {
    if (!this.#hasEnded) this.#source!.onReady();
  }

  showProgress(): void {
    this.#store.kvServer.watches.sendProgress(this.#source!);
  }

  // --- called by the store

  get ready(): boolean {
    return this.#stream.hasCapacity(this);
  }

  send(message: unknown): void {
    const { outcome, revision, events } = message as EncodedReply;
    if (outcome !== Outcome.ok) {
      this.#hasEnded = true;
      return this.#stream.compacted(this.#id, revision);
    }
    // The store's first reply only confirms that the watch has started.
    const hasUpdate = events.length > 0 || (this.#request.progress_notify && this.reached > 0);
    this.reached = revision;
    if (hasUpdate) this.#sendUpdate(events, revision);
    this.#stream.reached();
  }

  end(): void {
    if (this.#hasEnded) return;
    this.#hasEnded = true;
    const { status } = this.#controller;
    if (status !== RpcStatus.OK)
      return this.#stream.ended(this.#id, { status, text: this.#controller.errorText() });
    // A close without a status means that backpressure suppressed the final reply. That happens only when the events
    // that the watch needs have been compacted.
    this.#stream.compacted(this.#id, oldestChange(this.#store.kvServer.machine.data));
  }

  #sendUpdate(encoded: EncodedReply["events"], revision: number): void {
    const { fragment } = this.#request;
    // Common case: unfiltered events are encoded once and shared by all watchers.
    if (this.#wants === null && !fragment)
      return this.#sendEvents(
        encoded.map((each) => this.#store.events.allIn(each)),
        revision,
      );
    const all = encoded.flatMap((each) => this.#store.events.in(each));
    const wanted = this.#wants === null ? all : all.filter(this.#wants);
    if (wanted.length === 0 && all.length > 0) return;
    const parts = fragmentsOf(wanted, fragment ? fragmentBytes : Infinity);
    for (const [at, part] of parts.entries())
      this.#sendEvents(part, revision, at < parts.length - 1);
  }

  #sendEvents(events: readonly Uint8Array[], revision: number, fragment = false): void {
    this.#stream.send(new EventsResponse(this.#store, this.#id, revision, events, fragment));
  }
}

/** Splits events into fragments of at most `maxBytes`. A larger event gets its own fragment. */
function fragmentsOf(events: readonly EncodedEvent[], maxBytes: number): Uint8Array[][] {
  let last: Uint8Array[] = [];
  const parts = [last];
  let bytes = 0;
  for (const event of events) {
    bytes += event.bytes.length;
    if (bytes > maxBytes && last.length > 0) {
      parts.push((last = []));
      bytes = event.bytes.length;
    }
    last.push(event.bytes);
  }
  return parts;
}
