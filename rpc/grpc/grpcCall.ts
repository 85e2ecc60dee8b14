import { Fifo } from "../../lib/fifo.js";
import { scheduler } from "../connection/threadScheduler.js";
import { streamsReplies, streamsRequests } from "../service.js";
import { RpcError, RpcStatus } from "../status.js";
import { streamMessageOverhead, tooLarge } from "../frames/framing.js";
import type { MprpcController } from "../mprpcController.js";
import type { RpcOptions } from "../options.js";
import { checkSize, type Account } from "../server/admission.js";
import type { CallRunner } from "../server/callRunner.js";
import type { IncomingRequests, RequestWindow } from "../server/decodeRequest.js";
import type { RegisteredMethod } from "../server/methodTable.js";
import { checkMetadata } from "../server/replyLimits.js";
import { ServerCall, type ServerCallOwner } from "../server/serverCall.js";
import { unsendable } from "../server/serverErrors.js";
import { StreamSender, type StreamSenderOwner } from "../streams/streamSender.js";
import { replyHeaders, withMetadata, type RequestHead } from "./grpcHeaders.js";
import { formatStatus, okTrailers } from "./grpcStatus.js";
import { gunzip, tryGunzip } from "./gzip.js";
import { GzipReplies } from "./gzipReplies.js";
import { InboundWindow, maxUnreservedBytes, messageShare } from "./inboundWindow.js";
import {
  encodeMessage,
  isOneMessage,
  MessageFrames,
  prefixBytes,
  releaseMessage,
  type MessageFramesOwner,
} from "./messageFrames.js";
import type { Http2Stream, Http2StreamOwner } from "./transport.js";
import type { Resource, WaitingCalls } from "./waitingCalls.js";

export interface GrpcCallOwner extends ServerCallOwner {
  readonly options: RpcOptions;
  readonly runner: CallRunner;
  readonly account: Account;
  readonly waiting: WaitingCalls<GrpcCall>;
  /** Returns true if the call may begin with a request of this size. Otherwise it is queued. */
  admit(call: GrpcCall, requestBytes: number): boolean;
  /** Begins an admitted call with its single request, `bytes[start..end)`. */
  onRequested(call: GrpcCall, bytes: Buffer, start: number, end: number): void;
  /** Begins an admitted call that streams its requests. */
  onOpened(call: GrpcCall): void;
  /** Called when the client cancels the call. */
  onCanceled(call: GrpcCall): void;
  /** Fails a call because of a client or handler error. The handler may still be running. */
  onBroken(call: GrpcCall, error: RpcError): void;
  /**
   * Adjusts the request bytes that the gateway is translating by `bytes`, which may be negative. Returns an error if a limit
   * is exceeded, otherwise null.
   */
  hold(bytes: number): RpcError | null;
  report(call: GrpcCall, error: unknown): void;
  /** The lower of our limit and the client's. */
  readonly maxReplyHeaderBytes: number;
}

/** Discards the rest of a rejected request. */
export const ignored: Http2StreamOwner = {
  onData() {},
  onEnd() {},
  onReady() {},
  onReset() {},
};

/** A request that has not been decoded yet. */
interface RawMessage {
  bytes: Buffer;
  start: number;
  end: number;
  compressed: boolean;
}

/** Estimated memory of a call that has not begun, without its metadata and requests. */
const waitingCallBytes = 2048;

/** The owner of all decompression for unauthenticated callers, who together get the share of one connection. */
const unauthenticated = {};

/**
 * Transport state of one gRPC call: reassembles its requests and sends its replies. While the call waits for capacity or
 * for its handler, its window is not replenished, which pauses the client's stream and no other.
 */
export class GrpcCall
  extends ServerCall
  implements Http2StreamOwner, MessageFramesOwner, RequestWindow, StreamSenderOwner<ServerCall>
{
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
  /** A copy of the three fields above, while that request is compressed. */
  #compressed: RawMessage | null = null;
  readonly #acceptsGzip: boolean;
  /** The output so far of the decompression in progress, or -1 if there is none. */
  #inflatedBytes = -1;
  /** The streamed requests that wait for memory, or for the handler to catch up. */
  #undecoded: Fifo<RawMessage> | null = null;
  #undecodedBytes = 0;
  /** Flow-control cost of the decoded requests that the handler has not read. */
  #unreadBytes = 0;
  /** Bytes that are charged to the account as queued. */
  #chargedBytes = 0;
  /** Created lazily, because a single request in one frame needs no more credit. */
  #window: InboundWindow | null = null;
  #isHalfClosed = false;
  /** True while `advance` is running or scheduled. */
  #isAdvancing = false;

  constructor(
    owner: GrpcCallOwner,
    http2: Http2Stream,
    offered: RegisteredMethod,
    controller: MprpcController,
    head: RequestHead,
    authError: RpcError | null,
  ) {
    super(owner, offered, 0, controller, 0);
    this.#owner = owner;
    this.authError = authError;
    this.overheadBytes = head.bytes;
    this.#acceptsGzip = head.encoding === "gzip";
    const compresses = head.wantsGzipReplies && authError === null;
    this.#http2 = compresses ? new GzipReplies(http2, this, owner) : http2;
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
    const isWhole = this.#frames === null && isOneMessage(bytes, start, end);
    if (!isWhole || this.stream?.requests) this.#getWindow().onData(end - start);
    if (isWhole) {
      const error = this.checkSize(end - start - prefixBytes);
      if (error === null) this.onMessage(bytes, start + prefixBytes, end);
      else this.onBadFrame(error);
    } else {
      this.#frames ??= new MessageFrames(this);
      this.#frames.push(bytes, start, end);
    }
    this.advance();
  }

  #getWindow(): InboundWindow {
    const { account, options } = this.#owner;
    return (this.#window ??= new InboundWindow(this.#http2, account, options, () => {
      const text = `incomplete request after frameTimeoutMs (${options.frameTimeoutMs} ms)`;
      this.onBadFrame(new RpcError(RpcStatus.DEADLINE_EXCEEDED, text));
    }));
  }

  checkSize(bytes: number): RpcError | null {
    const { maxRequestBytes } = this.#owner.options;
    return (
      checkSize(this.offered, this.authError, bytes) ??
      (bytes > maxRequestBytes ? tooLarge("request", bytes, maxRequestBytes) : null)
    );
  }

  onMessage(bytes: Buffer, start: number, end: number, compressed = false): void {
    if (this.replied) return;
    if (compressed && !this.#acceptsGzip) {
      const text = "received a compressed request without grpc-encoding: gzip";
      this.onBadFrame(new RpcError(RpcStatus.INTERNAL, text));
    } else if (this.stream?.requests) {
      (this.#undecoded ??= new Fifo()).push({ bytes, start, end, compressed });
      this.#undecodedBytes += end - start + streamMessageOverhead;
      this.#getWindow().midFrame = false;
    } else if (this.#request === null) {
      this.#request = bytes;
      this.#start = start;
      this.#end = end;
      if (compressed) this.#compressed = { bytes, start, end, compressed };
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
    this.#unreadBytes += cost;
    return cost;
  }

  take(cost: number): void {
    this.#unreadBytes -= cost;
    if (this.#isAdvancing || this.#isHandlerBehind) return;
    // A whole window of tiny messages would otherwise be handled within one tick.
    if (this.#undecodedBytes === 0 || scheduler.spend(1)) return this.advance();
    this.#isAdvancing = true;
    scheduler.wait(() => {
      this.#isAdvancing = false;
      this.advance();
    });
  }

  checkDecoded(bytes: number): RpcError | null {
    return this.#owner.account.checkDecoded(bytes);
  }

  get #isHandlerBehind(): boolean {
    return this.#unreadBytes * 2 > this.#owner.options.streamWindowBytes;
  }

  onEnd(): void {
    if (this.replied) return;
    this.#isHalfClosed = true;
    if (this.#window !== null) this.#window.midFrame = false;
    if (this.#frames !== null && this.#frames.incompleteBytes > 0)
      this.onBadFrame(new RpcError(RpcStatus.INTERNAL, "truncated request message"));
    else if (this.#request === null && !this.stream?.requests)
      this.onBadFrame(new RpcError(RpcStatus.UNIMPLEMENTED, "missing request message"));
    else this.advance();
  }

  /** Passes on what has been received and asks for more, as far as the limits allow. */
  advance(): void {
    if (this.replied) return;
    if (!this.#isAdvancing) {
      this.#isAdvancing = true;
      const requests = this.stream?.requests;
      if (requests) this.#advanceStream(requests);
      else this.#advanceSingle();
      this.#isAdvancing = false;
    }
    this.#charge();
  }

  /** What the call needs in order to begin. */
  get slot(): Resource {
    return this.offered.longLived ? "longCall" : "shortCall";
  }

  /** Whose turn in the thread pool the decompression of a request uses. */
  get gzipOwner(): object {
    return this.authError === null ? this.#owner : unauthenticated;
  }

  #advanceSingle(): void {
    if (!this.#isHalfClosed) return void this.#openWindow();
    if (this.#compressed !== null) {
      if (!this.#decompress(this.#compressed, this.slot)) return;
      ({ bytes: this.#request, start: this.#start, end: this.#end } = this.#compressed);
      this.#compressed = null;
    }
    const request = this.#request;
    if (request !== null && this.#owner.admit(this, this.#end - this.#start)) {
      this.releaseBuffers();
      this.#owner.onRequested(this, request, this.#start, this.#end);
    }
  }

  #advanceStream(requests: IncomingRequests): void {
    const { account, waiting } = this.#owner;
    if (!this.begun) {
      if (!this.#owner.admit(this, 0)) return;
      this.#owner.onOpened(this);
    }
    while (!this.replied && !this.#isHandlerBehind && this.#undecodedBytes > 0) {
      const message = this.#undecoded!.first!;
      if (!this.#decompress(message, "decoding")) return;
      const { bytes, start, end } = message;
      if (!waiting.admit(this, "decoding", account.canDecode(end - start))) return;
      this.#undecoded!.shift();
      this.#undecodedBytes -= end - start + streamMessageOverhead;
      this.#window?.releaseMessage();
      const error = requests.receive(bytes, start, end);
      if (error !== null) this.onBadFrame(error);
    }
    if (this.replied) return;
    if (this.#isHalfClosed && this.#undecodedBytes === 0) requests.messages.end();
    if (this.#isHalfClosed || this.#isHandlerBehind) return waiting.remove(this);
    if (this.#openWindow() && this.#unreadBytes === 0) this.#window?.grow();
  }

  /**
   * Returns true once `message` is uncompressed; until then the call waits in the queue for `resource`. Only the first
   * call in a queue decompresses, so a backlog of requests stays compressed.
   */
  #decompress(message: RawMessage, resource: Resource): boolean {
    if (!message.compressed) return true;
    const { account, waiting } = this.#owner;
    const input = message.bytes.subarray(message.start, message.end);
    const isNext = waiting.isNext(this, resource) && account.canDecode(input.length);
    if (isNext && this.#inflatedBytes < 0) {
      const output = this.authError === null ? tryGunzip(input) : null;
      if (output === null || this.checkSize(output.length) !== null)
        void this.#inflate(message, input);
      else this.#replace(message, output);
    }
    if (message.compressed && !this.replied) waiting.admit(this, resource, false);
    return !message.compressed;
  }

  async #inflate(message: RawMessage, input: Buffer): Promise<void> {
    this.#inflatedBytes = 0;
    const admit = (bytes: number): RpcError | null => {
      this.#inflatedBytes = bytes;
      const error = this.checkSize(bytes);
      if (error === null) this.#charge();
      return this.replied ? this.controller.cancelReason : error;
    };
    try {
      this.#replace(message, await gunzip(input, admit, this.gzipOwner));
    } catch (error) {
      this.onBadFrame(error as RpcError);
    }
    this.#inflatedBytes = -1;
    this.advance();
  }

  #replace(message: RawMessage, bytes: Buffer): void {
    if (this.#undecoded !== null)
      this.#undecodedBytes += bytes.length - (message.end - message.start);
    Object.assign(message, { bytes, start: 0, end: bytes.length, compressed: false });
  }

  /** Replenishes the client's window. Returns false if a large message has to wait for memory. */
  #openWindow(): boolean {
    const window = this.#window;
    const frames = this.#frames;
    const size = frames?.expectedBytes ?? 0;
    if (size <= maxUnreservedBytes || window!.hasMessage) window?.replenish();
    else {
      const { account, waiting } = this.#owner;
      // The last message may exceed the share, so that one of any size is admitted.
      if (!waiting.admit(this, "reservation", account.canReserve(1, messageShare))) return false;
      window!.reserveMessage(size, size - frames!.incompleteBytes);
      return true;
    }
    // A message that fits in the window may have been completed while it was waiting.
    this.#owner.waiting.remove(this);
    return true;
  }

  /** Charges the account for the memory that is neither reserved nor counted by the `CallRunner`. */
  #charge(): void {
    if (this.replied) return;
    const complete = this.#request === null ? this.#undecodedBytes : this.#end - this.#start;
    const received =
      complete + Math.max(0, this.#inflatedBytes) + (this.#frames?.incompleteBytes ?? 0);
    const bytes =
      (this.begun ? 0 : waitingCallBytes + this.overheadBytes) +
      Math.max(0, received - (this.#window?.reservedBytes ?? 0));
    const more = bytes - this.#chargedBytes;
    this.#chargedBytes = bytes;
    const error = more === 0 ? null : this.#owner.account.addQueued(more);
    if (error !== null) this.onBadFrame(error);
  }

  onReady(): void {
    this.stream?.replies?.onDrain();
  }

  onReset(): void {
    this.#owner.onCanceled(this);
    this.releaseBuffers();
  }

  /** Releases the call's buffered requests. */
  releaseBuffers(): void {
    if (this.#chargedBytes > 0) this.#owner.account.addQueued(-this.#chargedBytes);
    this.#owner.waiting.remove(this);
    this.#window?.close();
    this.#chargedBytes = this.#undecodedBytes = 0;
    this.#window = this.#undecoded = null;
    this.#request = this.#compressed = null;
    this.#frames = null;
  }

  sendReply(response: unknown): void {
    const { controller, offered } = this;
    if (controller.failed() || this.streamsReplies) {
      this.writeStatus();
      return;
    }
    try {
      const { options, maxReplyHeaderBytes } = this.#owner;
      const trailers = checkMetadata(controller.trailingMetadataFields, maxReplyHeaderBytes);
      const body = encodeMessage(offered.method.response, response, options.maxReplyBytes);
      this.sendHeaders();
      this.#http2.send(body);
      this.#http2.end(withMetadata(okTrailers, trailers));
      releaseMessage(body);
    } catch (error) {
      controller.setThrown(unsendable(error));
      this.#owner.report(this, error);
      this.writeStatus();
    }
  }

  /** Sends the response headers, unless that has happened. @throws RpcError if the metadata exceeds a limit. */
  sendHeaders(): void {
    if (this.hasSentHeaders) return;
    const metadata = this.takeHeaders(this.#owner.maxReplyHeaderBytes);
    this.#http2.respond(withMetadata(replyHeaders, metadata));
  }

  hasCapacity(): boolean {
    return this.#http2.ready;
  }

  sendMessage(_call: ServerCall, message: unknown): number {
    const { maxReplyBytes } = this.#owner.options;
    try {
      const body = encodeMessage(this.offered.method.response, message, maxReplyBytes);
      this.sendHeaders();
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
    const ending = this.getEnding(this.#owner.maxReplyHeaderBytes, this.#owner);
    const trailers = withMetadata(formatStatus(ending), ending.metadata);
    if (ending.headers.length > 0) this.sendHeaders();
    // Without reply metadata or a message, the response is Trailers-Only.
    this.#http2.end(this.hasSentHeaders ? trailers : [...replyHeaders, ...trailers]);
  }
}
