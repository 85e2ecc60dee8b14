import { Fifo } from "../../lib/fifo.js";
import { type Job, bytesPerRequest } from "../../lib/scheduler.js";
import type { ByteWriter } from "../byteWriter.js";
import { scheduler } from "../connection/threadScheduler.js";
import { streamsReplies, streamsRequests } from "../service.js";
import { RpcError, RpcStatus, type CallStatus } from "../status.js";
import { streamMessageOverhead, tooLarge } from "../frames/framing.js";
import type { MprpcController } from "../mprpcController.js";
import type { RpcOptions } from "../options.js";
import { checkSize, unauthenticatedLimits, type Account } from "../server/admission.js";
import type { CallRunner } from "../server/callRunner.js";
import {
  type IncomingRequests,
  type RequestWindow,
  bytesPerField,
} from "../server/decodeRequest.js";
import type { RegisteredMethod } from "../server/methodTable.js";
import { checkMetadata } from "../server/replyLimits.js";
import { ServerCall, type ServerCallOwner } from "../server/serverCall.js";
import { unsendable, undecodable } from "../server/serverErrors.js";
import { StreamSender, type StreamSenderOwner } from "../streams/streamSender.js";
import { type RequestHead } from "../grpc/grpcHeaders.js";
import { gunzip, tryGunzip } from "../grpc/gzip.js";
import type { JsonFormat, BodySplitter } from "./dialect.js";
import { InboundWindow, maxUnreservedBytes, messageShare } from "./inboundWindow.js";
import {
  encodeMessage,
  isOneMessage,
  MessageFrames,
  prefixBytes,
  releaseMessage,
  type MessageFramesOwner,
} from "../grpc/messageFrames.js";
import { scanJson } from "./jsonSplitter.js";
import { bytesPerStep } from "../protobuf/json.js";
import { encodeFromJson } from "./protoJson.js";
import type { HttpStream, HttpStreamOwner, HeaderList } from "./transport.js";
import type { Resource, WaitingCalls } from "./waitingCalls.js";

export interface HttpCallOwner extends ServerCallOwner {
  readonly options: RpcOptions;
  readonly runner: CallRunner;
  readonly account: Account;
  readonly waiting: WaitingCalls<HttpCall>;
  /** Returns true if the call may begin with a request of this size. Otherwise it is queued. */
  admit(call: HttpCall, requestBytes: number): boolean;
  /** Begins an admitted call with its single request, `bytes[start..end)`. */
  onRequested(call: HttpCall, bytes: Buffer, start: number, end: number): void;
  /** Begins an admitted call that streams its requests. */
  onOpened(call: HttpCall): void;
  /** Called when the client cancels the call. */
  onCanceled(call: HttpCall): void;
  /** Fails a call because of a client or handler error. The handler may still be running. */
  onBroken(call: HttpCall, error: RpcError): void;
  /** See `CallOrigin.whenFlushed`. */
  whenFlushed(callback: () => void): void;
  report(call: HttpCall, error: unknown): void;
  /** The lower of our limit and the client's. */
  readonly maxReplyHeaderBytes: number;
}

/** Discards the rest of a rejected request. */
export const ignored: HttpStreamOwner = {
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
  /** False until the bytes are uncompressed and in protobuf's wire format. */
  isReady: boolean;
}

/** A request whose headers have arrived, and whose caller has been classified. */
export interface HttpRequest {
  readonly stream: HttpStream;
  readonly head: RequestHead;
  readonly controller: MprpcController;
  /** See `Account.authenticate`. */
  readonly authError: RpcError | null;
}

const succeeded: CallStatus = { status: RpcStatus.OK, errorText: "" };

/** Estimated memory of a call that has not begun, without its metadata and requests. */
const waitingCallBytes = 2048;

/** The owner of all decompression for unauthenticated callers, who together get the share of one connection. */
const unauthenticated = {};

/**
 * One call over HTTP, whatever its protocol. This class receives, admits and charges its requests; `GrpcCall`,
 * `DialectCall` and `PageCall` format the response.
 *
 *     body ─► split ─► wait ─► decompress, parse JSON ─► admit ─► decode ─► handler
 *
 * While the call waits for capacity or for its handler, its window is not replenished, which pauses only its own stream.
 */
export abstract class HttpCall
  extends ServerCall
  implements HttpStreamOwner, MessageFramesOwner, RequestWindow, StreamSenderOwner<ServerCall>
{
  /** True once the call has been dispatched to its handler. */
  begun = false;
  readonly #owner: HttpCallOwner;
  protected http: HttpStream;
  /** By default `MessageFrames`, which is created on the first chunk that is not exactly one message. */
  protected splitter: BodySplitter | null = null;
  /** Null if the messages are in the wire format. */
  protected json: JsonFormat | null = null;
  /** The single request of a non-streaming client, held until the client half-closes. */
  #request: RawMessage | null = null;
  readonly #acceptsGzip: boolean;
  /** The additional memory of the conversion in progress, or -1 if there is none. */
  #convertingBytes = -1;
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
    owner: HttpCallOwner,
    offered: RegisteredMethod,
    { stream, head, controller, authError }: HttpRequest,
  ) {
    super(owner, offered, 0, controller, 0);
    this.#owner = owner;
    this.authError = authError;
    this.overheadBytes = head.bytes;
    this.#acceptsGzip = head.encoding === "gzip";
    this.http = stream;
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
    const isWhole = this.splitter === null && isOneMessage(bytes, start, end);
    if (!isWhole || this.#window !== null || this.stream?.requests)
      this.getWindow().onData(end - start);
    if (isWhole) {
      const error = this.checkSize(end - start - prefixBytes);
      if (error === null) this.onMessage(bytes, start + prefixBytes, end);
      else this.onBadFrame(error);
    } else {
      this.splitter ??= new MessageFrames(this);
      this.splitter.push(bytes, start, end);
    }
    this.advance();
  }

  protected getWindow(): InboundWindow {
    return (this.#window ??= new InboundWindow(this.http, this.#owner, this));
  }

  /** Whether the client owes the rest of a request. A stream may be idle between its messages. */
  get isMidRequest(): boolean {
    if (this.#isHalfClosed) return false;
    return !this.stream?.requests || (this.splitter?.incompleteBytes ?? 0) > 0;
  }

  /** Whether the server is what keeps the client from sending. */
  get isPaused(): boolean {
    return this.#isHandlerBehind || this.#owner.waiting.has(this);
  }

  checkSize(receivedBytes: number): RpcError | null {
    // The limits apply to the wire format. Base64 takes four bytes of JSON for three.
    return this.#checkWireSize(this.json ? Math.floor((receivedBytes * 3) / 4) : receivedBytes);
  }

  #checkWireSize(bytes: number): RpcError | null {
    const { maxRequestBytes } = this.#owner.options;
    return (
      checkSize(this.offered, this.authError, bytes) ??
      (bytes > maxRequestBytes ? tooLarge("request", bytes, maxRequestBytes) : null)
    );
  }

  onMessage(bytes: Buffer, start: number, end: number, compressed = false): void {
    if (this.replied) return;
    const message = { bytes, start, end, compressed, isReady: !compressed && this.json === null };
    if (compressed && !this.#acceptsGzip) {
      const text =
        "received a compressed request without grpc-encoding: gzip (Connect: connect-content-encoding)";
      this.#owner.onBroken(this, new RpcError(RpcStatus.INTERNAL, text));
    } else if (this.stream?.requests) {
      (this.#undecoded ??= new Fifo()).push(message);
      this.#undecodedBytes += end - start + streamMessageOverhead;
      this.getWindow().messages++;
      // A message of two bytes takes fifty times that while it waits.
      if (this.authError !== null && this.#undecoded.length > unauthenticatedLimits.maxCalls)
        this.onBadFrame(this.authError);
    } else if (this.#request === null) {
      this.#request = message;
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
    this.splitter?.end?.();
    if (this.splitter !== null && this.splitter.incompleteBytes > 0)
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
    this.#window?.watch();
    this.#charge();
  }

  /** What the call needs in order to begin. */
  get slot(): Resource {
    return this.offered.longLived ? "longCall" : "shortCall";
  }

  #advanceSingle(): void {
    if (!this.#isHalfClosed) return void this.#openWindow();
    const request = this.#request;
    if (request === null || !this.#convert(request, this.slot)) return;
    if (!this.#owner.admit(this, request.end - request.start)) return;
    this.releaseBuffers();
    this.#owner.onRequested(this, request.bytes, request.start, request.end);
  }

  #advanceStream(requests: IncomingRequests): void {
    const { account, waiting } = this.#owner;
    if (!this.begun) {
      if (!this.#owner.admit(this, 0)) return;
      this.#owner.onOpened(this);
    }
    while (!this.replied && !this.#isHandlerBehind && this.#undecodedBytes > 0) {
      const message = this.#undecoded!.first!;
      if (!this.#convert(message, "decoding")) return;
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
   * Returns true once `message` is ready; until then the call waits in the queue for `resource`. Only the first call in a
   * queue converts, so a backlog of requests stays in its smallest form.
   */
  #convert(message: RawMessage, resource: Resource): boolean {
    const { account, waiting } = this.#owner;
    while (!message.isReady && !this.replied) {
      const input = message.bytes.subarray(message.start, message.end);
      const isNext = waiting.isNext(this, resource) && account.canDecode(input.length);
      if (!isNext || this.#convertingBytes >= 0) return waiting.admit(this, resource, false);
      this.#convertingBytes = 0;
      const done = (output: Buffer): void => this.#onConverted(message, output);
      const fail = (error: unknown): void =>
        this.#onConverted(message, error instanceof RpcError ? error : undecodable(error));
      const owner = this.authError === null ? this.#owner : unauthenticated;
      const small = message.compressed && this.authError === null ? tryGunzip(input) : null;
      if (small !== null) done(small);
      else if (!message.compressed) scheduler.run(this.#parseJson(input), this.#owner, done, fail);
      else
        gunzip(input, (bytes) => this.checkSize(bytes) ?? this.#hold(bytes), owner).then(
          done,
          fail,
        );
    }
    return !this.replied;
  }

  *#parseJson(input: Buffer): Job<Buffer> {
    const { request, ignoresUnknownFields } = this.json!;
    const { text, fields } = yield* scanJson(input, this.#owner.options.maxRequestFields);
    // A large message stays in memory for several steps, both parsed and encoded.
    const bytes = text.length > bytesPerStep ? 2 * fields * bytesPerField : 0;
    const error = this.checkDecoded(bytes) ?? this.#hold(bytes);
    if (error !== null) throw error;
    scheduler.spend(Math.floor(text.length / bytesPerRequest));
    return yield* encodeFromJson(request, text, ignoresUnknownFields);
  }

  /** Charges a conversion's memory. Returns an error if it should stop. */
  #hold(bytes: number): RpcError | null {
    this.#convertingBytes = bytes;
    this.#charge();
    return this.replied ? this.controller.cancelReason : null;
  }

  #onConverted(message: RawMessage, output: Buffer | RpcError): void {
    this.#convertingBytes = -1;
    if (this.replied) return this.releaseBuffers();
    if (output instanceof RpcError) return this.onBadFrame(output);
    const isReady = !message.compressed || this.json === null;
    const error = isReady ? this.#checkWireSize(output.length) : this.checkSize(output.length);
    if (error !== null) return this.onBadFrame(error);
    if (this.#undecoded !== null)
      this.#undecodedBytes += output.length - (message.end - message.start);
    Object.assign(message, {
      bytes: output,
      start: 0,
      end: output.length,
      compressed: false,
      isReady,
    });
    this.advance();
  }

  /** Replenishes the client's window. Returns false if a large message has to wait for memory. */
  #openWindow(): boolean {
    const window = this.#window;
    const incompleteBytes = this.splitter?.incompleteBytes ?? 0;
    const size = this.splitter?.expectedBytes;
    if ((size ?? 2 * incompleteBytes) <= maxUnreservedBytes || window!.hasMessage)
      window?.replenish();
    else {
      const { account, waiting } = this.#owner;
      // The last message may exceed the share, so that one of any size is admitted.
      if (!waiting.admit(this, "reservation", account.canReserve(1, messageShare))) return false;
      // Even a low limit must leave memory for parsing.
      const { maxRequestBytes, maxTotalRequestBytes } = this.#owner.options;
      const reserved = size ?? Math.min(maxRequestBytes, Math.ceil(maxTotalRequestBytes / 8));
      // A stream would keep the unused credit after its reservation has ended.
      const isUnbounded = size === undefined && this.stream?.requests;
      window!.reserveMessage(reserved, isUnbounded ? 0 : Math.max(0, reserved - incompleteBytes));
      return true;
    }
    // A message that fits in the window may have been completed while it was waiting.
    this.#owner.waiting.remove(this);
    return true;
  }

  /** Charges the account for the memory that is neither reserved nor counted by the `CallRunner`. */
  #charge(): void {
    if (this.replied) return;
    const complete =
      this.#request === null ? this.#undecodedBytes : this.#request.end - this.#request.start;
    const received =
      complete + Math.max(0, this.#convertingBytes) + (this.splitter?.incompleteBytes ?? 0);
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
    this.#owner.waiting.remove(this);
    // A conversion still holds its input, and calls this again.
    if (this.#convertingBytes >= 0) return;
    if (this.#chargedBytes > 0) this.#owner.account.addQueued(-this.#chargedBytes);
    this.#window?.close();
    this.#chargedBytes = this.#undecodedBytes = 0;
    this.#window = this.#undecoded = null;
    this.#request = null;
    this.splitter = null;
  }

  sendReply(response: unknown): void {
    const { controller } = this;
    if (controller.failed() || this.streamsReplies) {
      this.writeStatus();
      return;
    }
    try {
      const trailers = checkMetadata(
        controller.trailingMetadataFields,
        this.#owner.maxReplyHeaderBytes,
      );
      this.#send(response);
      this.writeEnd(succeeded, trailers);
    } catch (error) {
      controller.setThrown(unsendable(error));
      this.#owner.report(this, error);
      this.writeStatus();
    }
  }

  /** Sends the response headers, unless that has happened. @throws RpcError if the metadata exceeds a limit. */
  sendHeaders(): void {
    if (this.hasSentHeaders) return;
    this.writeHeaders(this.takeHeaders(this.#owner.maxReplyHeaderBytes));
  }

  hasCapacity(): boolean {
    return this.http.ready;
  }

  sendMessage(_call: ServerCall, message: unknown): number {
    try {
      return this.#send(message);
    } catch (error) {
      this.#owner.report(this, error);
      this.#owner.onBroken(this, unsendable(error));
      return -1;
    }
  }

  #send(message: unknown): number {
    const body = encodeMessage(this.offered.response, message, this.#owner.options.maxReplyBytes);
    this.sendHeaders();
    this.writeMessage(body);
    const { length } = body;
    releaseMessage(body);
    return length;
  }

  onSourceEnded(): void {
    this.done(null);
  }

  /** Sends the call's final status, without a message. */
  writeStatus(): void {
    const ending = this.getEnding(this.#owner.maxReplyHeaderBytes, this.#owner);
    if (ending.headers.length > 0) this.sendHeaders();
    this.writeEnd(ending, ending.metadata);
  }

  protected abstract writeHeaders(metadata: HeaderList): void;
  /** @param body the message after gRPC's prefix. It is reused once this returns. */
  protected abstract writeMessage(body: ByteWriter): void;
  protected abstract writeEnd(status: CallStatus, metadata: HeaderList): void;
}
