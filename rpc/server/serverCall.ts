import { noFields, type MetadataFields } from "../metadata.js";
import type { MprpcController } from "../mprpcController.js";
import type { RpcError } from "../status.js";
import type { StreamSender } from "../streams/streamSender.js";
import { takeReply } from "../stub.js";
import type { IncomingRequests } from "./decodeRequest.js";
import type { DeferredReply } from "./deferredReply.js";
import type { RegisteredMethod } from "./methodTable.js";
import { checkMetadata, findOmission, fitEnding, type CallEnding } from "./replyLimits.js";
import { unsendable } from "./serverErrors.js";

export interface ServerCallOwner {
  /** The handler has called `done` with `response`. */
  onDone(call: ServerCall, response: unknown): void;
  /** See `MprpcController.sendReplyMetadata`. */
  sendHeaders(call: ServerCall): void;
}

/** Additional server-side state of a streaming call. */
export interface CallStream {
  /** Null if the client sends one request. */
  readonly requests: IncomingRequests | null;
  /** Null if the server sends one reply. */
  readonly replies: StreamSender<ServerCall> | null;
}

// Sentinel `callId` values for calls without a client-assigned ID, which can't be canceled.
export const oneWayId = -1;
export const v1Id = -2;

/** Server-side state of a call, from the arrival of its request until its reply is sent. */
export class ServerCall {
  readonly offered: RegisteredMethod;
  /** The client's ID for the call, `oneWayId` or `v1Id`. */
  readonly callId: number;
  readonly controller: MprpcController;
  requestBytes: number;
  /** Memory that the call holds in addition to `requestBytes`: its metadata, and the growth from decoding. */
  overheadBytes = 0;
  /** Non-null if the caller is unauthenticated; see `CallerClassifier`. */
  authError: RpcError | null = null;
  /** Links of the `ServerCalls` list. */
  previous: ServerCall | null = null;
  next: ServerCall | null = null;
  /** True once a reply has been sent, or if the client expects none. */
  replied = false;
  /** True once the reply metadata has been sent. */
  hasSentHeaders = false;
  /** True if the call was canceled or expired while its handler is still running. */
  abandoned = false;
  /** Set if the reply could not be sent when the handler finished. */
  deferredReply: DeferredReply | null = null;
  /** Null for a unary call. */
  stream: CallStream | null = null;
  #owner: ServerCallOwner | null;

  constructor(
    owner: ServerCallOwner,
    offered: RegisteredMethod,
    callId: number,
    controller: MprpcController,
    requestBytes: number,
  ) {
    this.#owner = owner;
    this.offered = offered;
    this.callId = callId;
    this.controller = controller;
    this.requestBytes = requestBytes;
    controller.setRunning(this);
  }

  sendReplyMetadata(): void {
    if (!this.replied && !this.hasSentHeaders && this.callId !== v1Id)
      this.#owner?.sendHeaders(this);
  }

  /**
   * Returns the reply metadata the first time, and none after that.
   * @throws RpcError if it exceeds a limit.
   */
  takeHeaders(maxHeaderBytes: number): MetadataFields {
    if (this.hasSentHeaders) return noFields;
    const headers = checkMetadata(this.controller.replyMetadataFields, maxHeaderBytes);
    this.hasSentHeaders = true;
    return headers;
  }

  /** The protocol's limit on the metadata and status of a failed call, which applies besides `maxHeaderBytes`. */
  protected get maxErrorHeaderBytes(): number {
    return Infinity;
  }

  /** See `fitEnding`. If the handler's outcome can't be sent, fails the call. `reporter` learns of whatever is not sent. */
  getEnding(
    maxHeaderBytes: number,
    reporter: { report(call: ServerCall, error: unknown): void },
  ): CallEnding {
    const { controller, hasSentHeaders } = this;
    const maxErrorBytes = Math.min(maxHeaderBytes, this.maxErrorHeaderBytes);
    const maxBytes = controller.failed() ? maxErrorBytes : maxHeaderBytes;
    let ending: CallEnding;
    try {
      ending = fitEnding(controller, hasSentHeaders, maxBytes);
    } catch (error) {
      controller.setThrown(unsendable(error));
      reporter.report(this, error);
      return fitEnding(controller, hasSentHeaders, maxErrorBytes);
    }
    const omission = findOmission(controller, hasSentHeaders, ending, maxBytes);
    if (omission !== null) reporter.report(this, omission);
    return ending;
  }

  /** True once the handler has called `done`. */
  get finished(): boolean {
    return this.#owner === null;
  }

  /** True if the server streams its replies. */
  get streamsReplies(): boolean {
    return this.stream !== null && this.stream.replies !== null;
  }

  /** The handler's completion callback. Calls after the first are ignored. */
  readonly done = (response: unknown): void => {
    const owner = this.#owner;
    this.#owner = null;
    owner?.onDone(this, takeReply(response, this.controller));
  };
}

/** A connection's in-flight calls, in arrival order. */
export class ServerCalls {
  #first: ServerCall | null = null;
  #last: ServerCall | null = null;
  #count = 0;
  #requestBytes = 0;
  #begun = 0;

  get count(): number {
    return this.#count;
  }

  /** Total request bytes of the in-flight calls. */
  get requestBytes(): number {
    return this.#requestBytes;
  }

  /** Total number of calls added. */
  get begun(): number {
    return this.#begun;
  }

  add(call: ServerCall): void {
    call.previous = this.#last;
    if (this.#last === null) this.#first = call;
    else this.#last.next = call;
    this.#last = call;
    this.#count++;
    this.#requestBytes += call.requestBytes;
    this.#begun++;
  }

  /** Adjusts the call's request bytes by `bytes`, which may be negative. */
  hold(call: ServerCall, bytes: number): void {
    call.requestBytes += bytes;
    this.#requestBytes += bytes;
  }

  /** Valid only for a call that is in no other list. */
  has(call: ServerCall): boolean {
    return call.previous !== null || call === this.#first;
  }

  remove(call: ServerCall): void {
    if (call.previous === null) this.#first = call.next;
    else call.previous.next = call.next;
    if (call.next === null) this.#last = call.previous;
    else call.next.previous = call.previous;
    // Unlink it, or a dead call in V8's old generation would retain all later calls until a full GC.
    call.previous = null;
    call.next = null;
    this.#count--;
    this.#requestBytes -= call.requestBytes;
  }

  /** Returns the call with this ID, or null. A linear search suffices, since only cancels use it. */
  find(callId: number): ServerCall | null {
    let call = this.#first;
    while (call !== null && call.callId !== callId) call = call.next;
    return call;
  }

  /** Calls `visit` with each call; `visit` may add and remove calls. */
  forEach(visit: (call: ServerCall) => void): void {
    const calls: ServerCall[] = [];
    for (let call = this.#first; call !== null; call = call.next) calls.push(call);
    for (const call of calls) if (this.has(call)) visit(call);
  }
}
