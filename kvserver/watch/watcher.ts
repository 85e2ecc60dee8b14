import { noBytes } from "../../lib/bytes.js";
import { Outcome, type WatchRequest } from "../../proto/keyValue.js";
import type { StreamOutput, StreamSource } from "../../rpc/api/service.js";
import type { RpcStatus } from "../../rpc/api/status.js";
import type { MprpcController } from "../../rpc/mprpcController.js";
import type { EncodedReply } from "./events.js";
import type { WatchGroup } from "./watchGroup.js";

export interface WatcherOwner {
  started(watcher: Watcher): void;
  /** Called when backpressure from the client is relieved. */
  ready(watcher: Watcher): void;
  ended(watcher: Watcher): void;
}

/** Per-user rate limits on event bytes. */
export interface EventLimits {
  hasBytesLeft(controller: MprpcController): boolean;
  /** Charges sent bytes to the user's limit. */
  chargeReply(bytes: number, controller: MprpcController): void;
}

/** The server side of one Watch call. It buffers no events and tracks only the client's position. */
export class Watcher implements StreamSource {
  readonly request: WatchRequest;
  readonly controller: MprpcController;
  /** Null until the watch has started. */
  group: WatchGroup<Watcher> | null = null;
  /** All changes up to this revision were sent, or are not in the watched ranges. */
  reached = 0;
  /** How long events have been waiting for the client to read, as of the last `trackStall`. */
  stalledMs = 0;
  readonly #owner: WatcherOwner;
  readonly #limits: EventLimits;
  #output: StreamOutput | null = null;
  /** The history ID; cleared after it is sent with the first reply. */
  #history = noBytes;

  constructor(
    owner: WatcherOwner,
    request: WatchRequest,
    controller: MprpcController,
    limits: EventLimits,
  ) {
    this.#owner = owner;
    this.#limits = limits;
    this.request = request;
    this.controller = controller;
  }

  /**
   * True if events can be sent, i.e. there is no backpressure and the rate limit is not exceeded. `WatcherOwner.ready`
   * signals the end of backpressure; the rate limit must be polled.
   */
  get isReady(): boolean {
    return this.#output!.ready && this.#limits.hasBytesLeft(this.controller);
  }

  begin(group: WatchGroup<Watcher>, reached: number, history: Uint8Array): void {
    this.group = group;
    this.reached = reached;
    this.#history = history;
    this.sendProgress();
  }

  send(reply: EncodedReply): void {
    this.reached = reply.revision;
    this.stalledMs = 0;
    let bytes = 0;
    for (const events of reply.events) bytes += events.length;
    if (bytes > 0) this.#limits.chargeReply(bytes, this.controller);
    if (this.#history.length === 0) return this.#output!.send(reply);
    this.#output!.send({ ...reply, history: this.#history });
    this.#history = noBytes;
  }

  /** Updates `stalledMs`; called periodically. Only client backpressure counts as a stall, not rate limiting. */
  trackStall(elapsedMs: number): void {
    const isStalled = this.group?.isUpToDate(this.reached) === false && !this.#output!.ready;
    this.stalledMs = isStalled ? this.stalledMs + elapsedMs : 0;
  }

  /** Sends a progress notification, which also serves as a heartbeat. */
  sendProgress(): void {
    if (!this.#output!.ready) return;
    this.send({ outcome: Outcome.ok, revision: this.reached, events: [], history: noBytes });
  }

  /** Closes the stream with this outcome. The final reply is omitted if the stream is under backpressure. */
  end(outcome: Outcome, revision: number): void {
    if (this.#output!.ready) this.send({ outcome, revision, events: [], history: noBytes });
    this.#finish();
  }

  fail(status: RpcStatus, text: string): void {
    this.controller.setFailed(text, status);
    this.#finish();
  }

  #finish(): void {
    this.#owner.ended(this);
    this.#output!.end();
  }

  // --- called by the server

  start(output: StreamOutput): void {
    this.#output = output;
    this.#owner.started(this);
  }

  onReady(): void {
    this.#owner.ready(this);
  }

  onStopped(): void {
    this.#finish();
  }
}
