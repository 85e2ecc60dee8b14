import { noBytes } from "../../lib/bytes.js";
import { Outcome, type WatchRequest } from "../../proto/keyValue.js";
import type { StreamOutput, StreamSource } from "../../rpc/api/service.js";
import type { RpcStatus } from "../../rpc/api/status.js";
import type { MprpcController } from "../../rpc/mprpcController.js";
import type { EncodedReply } from "./events.js";
import type { WatchGroup } from "./watchGroup.js";

export interface WatcherOwner {
  started(watcher: Watcher): void;
  /** The client may take something again. */
  ready(watcher: Watcher): void;
  ended(watcher: Watcher): void;
}

/** The limits of users. */
export interface EventLimits {
  hasBytesLeft(controller: MprpcController): boolean;
  /** Counts bytes that were sent. */
  replied(bytes: number, controller: MprpcController): void;
}

/** One call of Watch. It keeps no events, and only remembers how far its client has got. */
export class Watcher implements StreamSource {
  readonly request: WatchRequest;
  readonly controller: MprpcController;
  /** Null until the watch has begun. */
  group: WatchGroup<Watcher> | null = null;
  /** All changes up to this revision were sent, or are not in the watched ranges. */
  reached = 0;
  /** How long events have been waiting for the client to read, as of the last `trackStall`. */
  stalledMs = 0;
  readonly #owner: WatcherOwner;
  readonly #limits: EventLimits;
  #output: StreamOutput | null = null;
  /** The history's id, until it was sent. */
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
   * True when events can be sent. When the client can take events again, the owner's `ready` is called. Nobody
   * tells the owner when the user has bytes left again.
   */
  get isReady(): boolean {
    return this.#output!.ready && this.#limits.hasBytesLeft(this.controller);
  }

  begin(group: WatchGroup<Watcher>, reached: number, history: Uint8Array): void {
    this.group = group;
    this.reached = reached;
    this.#history = history;
    this.showProgress();
  }

  send(reply: EncodedReply): void {
    this.reached = reply.revision;
    this.stalledMs = 0;
    let bytes = 0;
    for (const events of reply.events) bytes += events.length;
    if (bytes > 0) this.#limits.replied(bytes, this.controller);
    if (this.#history.length === 0) return this.#output!.send(reply);
    this.#output!.send({ ...reply, history: this.#history });
    this.#history = noBytes;
  }

  /** Called periodically. A user's rate limit is not a stall: only backpressure from the client counts. */
  trackStall(elapsedMs: number): void {
    const isStalled = this.group?.isUpToDate(this.reached) === false && !this.#output!.ready;
    this.stalledMs = isStalled ? this.stalledMs + elapsedMs : 0;
  }

  /** Tells the client how far it has got, and that this node is alive. */
  showProgress(): void {
    if (!this.#output!.ready) return;
    this.send({ outcome: Outcome.ok, revision: this.reached, events: [], history: noBytes });
  }

  /** Ends the call with this outcome. If the client takes nothing now, it only learns that the call has ended. */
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
