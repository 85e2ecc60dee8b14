import { streamsReplies, streamsRequests } from "../api/service.js";
import { RpcError, RpcStatus } from "../api/status.js";
import { streamMessageOverhead, tooLarge } from "../frames/framing.js";
import { noFields, type MetadataFields } from "../api/metadata.js";
import type { MprpcController } from "../mprpcController.js";
import type { RpcOptions } from "../options.js";
import { checkSize } from "../server/admission.js";
import type { CallRunner } from "../server/callRunner.js";
import type { RequestWindow } from "../server/incomingRequests.js";
import type { RegisteredMethod } from "../server/methodTable.js";
import { ServerCall, type ServerCallOwner } from "../server/serverCall.js";
import { unsendable } from "../server/serverErrors.js";
import { StreamSender, type StreamSenderOwner } from "../streams/streamSender.js";
import { okTrailers, replyHeaders, statusTrailers, withMetadata } from "./grpcHeaders.js";
import {
  encodeMessage,
  isOneMessage,
  MessageFrames,
  prefixBytes,
  releaseMessage,
  type MessageFramesOwner,
} from "./messageFrames.js";
import type { HeaderList, Http2Stream, Http2StreamOwner } from "./transport.js";

export interface GrpcCallOwner extends ServerCallOwner {
  readonly options: RpcOptions;
  readonly runner: CallRunner;
  /** Called when a call's single request, `bytes[start..end)`, has been received. */
  onRequested(call: GrpcCall, bytes: Buffer, start: number, end: number): void;
  /** Called when the client cancels the call. */
  onCanceled(call: GrpcCall): void;
  /** Fails a call because of a client or handler error. The handler may still be running. */
  onBroken(call: GrpcCall, error: RpcError): void;
  /**
   * Adjusts the count of buffered request bytes by `bytes`, which may be negative. Returns an error if a limit is
   * exceeded, otherwise null.
   */
  hold(bytes: number): RpcError | null;
  report(call: GrpcCall, error: unknown): void;
}

/** Discards the rest of a rejected request. */
export const ignored: Http2StreamOwner = {
  onData() {},
  onEnd() {},
  onReady() {},
  onReset() {},
};

/** Transport state of one gRPC call: reassembles its requests and sends its replies. */
export class GrpcCall
  extends ServerCall
  implements Http2StreamOwner, MessageFramesOwner, RequestWindow, StreamSenderOwner<ServerCall>
{
  /** `Infinity`: no deadline. */
  readonly timeoutMs: number;
  /** True once the call has been dispatched to its handler. */
  begun = false;
  readonly #owner: GrpcCallOwner;
  readonly #http2: Http2Stream;
  /** Created lazily, on the first chunk that is not exactly one message. */
  #frames: MessageFrames | null = null;
  /** The single request of a non-streaming client, held until the client half-closes. */
  #request: Buffer | null = null;
  #start = 0;
  #end = 0;
  /** Flow-control cost of the streamed requests queued for the handler. */
  #queued = 0;
  /** Bytes currently reported to the owner through `hold`. */
  #held = 0;
  /** Bytes received but not yet returned to the client's flow-control window. */
  #unacknowledgedBytes = 0;

  constructor(
    owner: GrpcCallOwner,
    http2: Http2Stream,
    offered: RegisteredMethod,
    controller: MprpcController,
    timeoutMs: number,
  ) {
    super(owner, offered, 0, controller, 0);
    this.#owner = owner;
    this.#http2 = http2;
    this.timeoutMs = timeoutMs;
    if (!offered.streams) return;
    const { method } = offered;
    this.stream = {
      requests: streamsRequests(method) ? owner.runner.createRequests(this, this) : null,
      // HTTP/2 handles flow control, so the credit is unlimited.
      replies: streamsReplies(method) ? new StreamSender(this, this, Infinity) : null,
    };
  }

  onData(bytes: Buffer, start: number, end: number): void {
    if (this.replied) return;
    if (this.#frames === null && isOneMessage(bytes, start, end)) {
      const error = this.checkSize(end - start - prefixBytes);
      if (error === null) this.onMessage(bytes, start + prefixBytes, end);
      else this.onBadFrame(error);
    } else {
      this.#frames ??= new MessageFrames(this);
      this.#frames.push(bytes, start, end);
    }
    this.hold();
    this.#unacknowledgedBytes += end - start;
    this.#openWindow();
  }

  checkSize(bytes: number): RpcError | null {
    const { maxRequestBytes } = this.#owner.options;
    return (
      checkSize(this.offered, this.authError, bytes) ??
      (bytes > maxRequestBytes ? tooLarge("request", bytes, maxRequestBytes) : null)
    );
  }

  onMessage(bytes: Buffer, start: number, end: number): void {
    if (this.replied) return;
    const requests = this.stream?.requests;
    if (requests) {
      const error = requests.receive(bytes, start, end);
      if (error !== null) this.onBadFrame(error);
    } else if (this.#request === null) {
      this.#request = bytes;
      this.#start = start;
      this.#end = end;
    } else {
      const text = "too many request messages: expected one";
      this.onBadFrame(new RpcError(RpcStatus.UNIMPLEMENTED, text));
    }
  }

  onBadFrame(error: RpcError): void {
    if (!this.replied) this.#owner.onBroken(this, error);
  }

  receive(bytes: number): number {
    const cost = bytes + streamMessageOverhead;
    this.#queued += cost;
    return cost;
  }

  take(cost: number): void {
    this.#queued -= cost;
    if (this.replied) return;
    this.#openWindow();
  }

  /** Reports to the owner the memory that the `CallRunner` does not account for yet. */
  hold(): void {
    if (this.replied) return;
    const complete = this.#request === null ? 0 : this.#end - this.#start;
    const bytes =
      (this.begun ? 0 : this.overheadBytes) + complete + (this.#frames?.incompleteBytes ?? 0);
    const more = bytes - this.#held;
    this.#held = bytes;
    const error = more === 0 ? null : this.#owner.hold(more);
    if (error !== null) this.onBadFrame(error);
  }

  /** Replenishes the client's window, unless the handler has a backlog of requests. */
  #openWindow(): void {
    if (this.#queued * 2 > this.#owner.options.streamWindowBytes) return;
    this.#http2.consume(this.#unacknowledgedBytes);
    this.#unacknowledgedBytes = 0;
  }

  onEnd(): void {
    if (this.replied) return;
    const request = this.#request;
    if (this.#frames !== null && this.#frames.incompleteBytes > 0) {
      this.onBadFrame(new RpcError(RpcStatus.INVALID_ARGUMENT, "truncated request message"));
    } else if (this.stream?.requests) this.stream.requests.messages.end();
    else if (request !== null) {
      this.releaseBuffers();
      this.#owner.onRequested(this, request, this.#start, this.#end);
    } else this.onBadFrame(new RpcError(RpcStatus.UNIMPLEMENTED, "missing request message"));
  }

  onReady(): void {
    this.stream?.replies?.onDrain();
  }

  onReset(): void {
    this.releaseBuffers();
    this.#owner.onCanceled(this);
  }

  /** Releases the call's buffered requests. */
  releaseBuffers(): void {
    if (this.#held > 0) this.#owner.hold(-this.#held);
    this.#held = 0;
    this.#request = null;
    this.#frames = null;
  }

  sendReply(response: unknown): void {
    const { controller, offered } = this;
    if (controller.failed() || this.streamsReplies) {
      this.writeStatus();
      return;
    }
    try {
      const headers = withMetadata(replyHeaders, controller.replyMetadataFields);
      const trailers = withMetadata(okTrailers, controller.trailingMetadataFields);
      const { maxReplyBytes } = this.#owner.options;
      const body = encodeMessage(offered.method.response, response, maxReplyBytes);
      this.#http2.reply(headers, body, trailers);
      releaseMessage(body);
    } catch (error) {
      this.#setBroken(error);
      this.#http2.end(this.#lastHeaders(noFields));
    }
  }

  hasCapacity(): boolean {
    return this.#http2.ready;
  }

  sendMessage(_call: ServerCall, message: unknown): number {
    const { controller, offered, stream } = this;
    const { maxReplyBytes } = this.#owner.options;
    try {
      const body = encodeMessage(offered.method.response, message, maxReplyBytes);
      if (stream?.replies?.begun !== true) {
        this.#http2.respond(withMetadata(replyHeaders, controller.replyMetadataFields));
      }
      this.#http2.send(body);
      const { length } = body;
      releaseMessage(body);
      return length;
    } catch (error) {
      this.#owner.report(this, error);
      this.#owner.onBroken(this, unsendable(error));
      return -1;
    }
  }

  onSourceEnded(): void {
    this.done(null);
  }

  /** Sends the call's final status, without a message. */
  writeStatus(): void {
    const { replyMetadataFields: replyMetadata, trailingMetadataFields: trailingMetadata } =
      this.controller;
    const begun = this.stream?.replies?.begun === true;
    const metadata = begun ? trailingMetadata : [...replyMetadata, ...trailingMetadata];
    try {
      this.#http2.end(this.#lastHeaders(metadata));
    } catch (error) {
      this.#setBroken(error);
      this.#http2.end(this.#lastHeaders(noFields));
    }
  }

  #setBroken(error: unknown): void {
    this.controller.setThrown(unsendable(error));
    this.#owner.report(this, error);
  }

  /** Builds the trailers, or a Trailers-Only response if no message was sent. */
  #lastHeaders(metadata: MetadataFields): HeaderList {
    const trailers = statusTrailers(this.controller, this.#owner.options.maxHeaderBytes);
    const begun = this.stream?.replies?.begun === true;
    return withMetadata(begun ? trailers : [...replyHeaders, ...trailers], metadata);
  }
}
