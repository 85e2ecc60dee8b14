/**
 * The receiving side of an `HttpCall`.
 *
 *     chunks ─► split into messages ─► wait ─► decompress, parse JSON ─► admit ─► decode ─► handler
 *
 * While a call waits for capacity or for its handler, its window is not replenished. This pauses the client on that
 * stream, and does not affect the other streams of the connection.
 */

import { Fifo } from "../../lib/fifo.js";
import { scheduler } from "../connection/threadScheduler.js";
import { streamMessageOverhead, tooLarge } from "../frames/framing.js";
import type { RequestHead } from "../grpc/grpcHeaders.js";
import { isOneMessage, MessageFrames, prefixBytes } from "../grpc/messageFrames.js";
import type { MessageFramesOwner } from "../grpc/messageFrames.js";
import { checkSize, unauthenticatedLimits } from "../server/admission.js";
import type { IncomingRequests, RequestWindow } from "../server/decodeRequest.js";
import { RpcError, RpcStatus } from "../status.js";
import type { BodySplitter, Dialect, JsonFormat } from "./dialect.js";
import { InboundWindow, maxUnreservedBytes, messageShare } from "./inboundWindow.js";
import { RawMessage } from "./rawMessage.js";
import type { ReceivingCall, ReceivingCallOwner } from "./receivingCall.js";
import type { HttpStream } from "./transport.js";

/** Estimated memory of a call that has not begun, without its metadata and requests. */
const waitingCallBytes = 2048;

/** Splits a body into messages, and charges their memory. A subclass holds the messages until the handler can take them. */
export abstract class RequestBody implements MessageFramesOwner {
  readonly owner: ReceivingCallOwner;
  readonly call: ReceivingCall;
  /** Null if the messages are in the wire format. */
  readonly json: JsonFormat | null;
  /** Created lazily, because a single request in one frame needs no more credit. */
  protected window: InboundWindow | null = null;
  /** True once the client has sent the whole body. */
  protected hasEnded = false;
  readonly #stream: HttpStream;
  readonly #acceptsGzip: boolean;
  /** By default `MessageFrames`, which is created on the first chunk that is not exactly one message. */
  #splitter: BodySplitter | null;
  /** The amount that `charge` has added to the connection's account. */
  #chargedBytes = 0;

  constructor(
    owner: ReceivingCallOwner,
    call: ReceivingCall,
    request: { stream: HttpStream; head: RequestHead },
    dialect?: Dialect,
  ) {
    this.owner = owner;
    this.call = call;
    this.json = dialect?.json ?? null;
    this.#stream = request.stream;
    this.#acceptsGzip = request.head.encoding === "gzip";
    this.#splitter = dialect?.createSplitter(this) ?? null;
  }

  /** Whether the client owes the rest of a request. */
  abstract readonly isMidRequest: boolean;
  /** The oldest message that has not been delivered. No other message is converted before it. */
  protected abstract readonly first: RawMessage | null;
  /** The memory of all complete messages that have not been delivered. */
  protected abstract readonly messageBytes: number;
  protected abstract add(message: RawMessage): void;
  /** Passes messages to the handler and asks the client for more, as far as the limits allow. */
  protected abstract deliver(): void;
  protected abstract discardMessages(): void;

  /** Whether the server is what keeps the client from sending. */
  get isPaused(): boolean {
    return this.owner.waiting.has(this.call);
  }

  /** The format of an uncompressed message. */
  get format(): "json" | "wire" {
    return this.json === null ? "wire" : "json";
  }

  protected get incompleteBytes(): number {
    return this.#splitter?.incompleteBytes ?? 0;
  }

  getWindow(): InboundWindow {
    return (this.window ??= new InboundWindow(this.#stream, this.owner, this));
  }

  push(bytes: Buffer, start: number, end: number): void {
    const isWhole = this.#splitter === null && isOneMessage(bytes, start, end);
    if (!isWhole || this.window !== null || this.call.stream?.requests)
      this.getWindow().onData(end - start);
    if (isWhole) {
      const error = this.checkSize(end - start - prefixBytes);
      if (error === null) this.onMessage(bytes, start + prefixBytes, end);
      else this.call.fail(error);
    } else {
      this.#splitter ??= new MessageFrames(this);
      this.#splitter.push(bytes, start, end);
    }
    this.advance();
  }

  end(): void {
    this.hasEnded = true;
    this.#splitter?.end?.();
    if (this.incompleteBytes > 0)
      this.call.fail(new RpcError(RpcStatus.INTERNAL, "truncated request message"));
    else if (this.first === null && !this.call.stream?.requests)
      this.call.fail(new RpcError(RpcStatus.UNIMPLEMENTED, "missing request message"));
    else this.advance();
  }

  checkSize(size: number, format = this.format): RpcError | null {
    const { maxRequestBytes } = this.owner.options;
    // The limits apply to the wire format. JSON encodes binary data in base64, which takes four bytes for every three.
    const bytes = format === "json" ? Math.floor((size * 3) / 4) : size;
    return (
      checkSize(this.call.offered, this.call.authError, bytes) ??
      (bytes > maxRequestBytes ? tooLarge("request", bytes, maxRequestBytes) : null)
    );
  }

  onMessage(bytes: Buffer, start: number, end: number, compressed = false): void {
    if (this.call.replied) return;
    if (compressed && !this.#acceptsGzip) {
      const text =
        "received a compressed request without grpc-encoding: gzip (Connect: connect-content-encoding)";
      this.owner.onBroken(this.call, new RpcError(RpcStatus.INTERNAL, text));
    } else this.add(new RawMessage(this, bytes, start, end, compressed));
  }

  onBadFrame(error: RpcError): void {
    this.call.fail(error);
  }

  /** Called whenever the call may be able to continue: after data has arrived, or a wait has ended. */
  advance(): void {
    if (this.call.replied) return;
    this.deliver();
    this.window?.watch();
    this.charge();
  }

  /** Lets the client send more. Returns false if a large message has to wait for memory. */
  protected openWindow(): boolean {
    const size = this.#splitter?.expectedBytes;
    // If the framing does not tell the size of the message, assume that half of it has arrived.
    const isLarge = (size ?? 2 * this.incompleteBytes) > maxUnreservedBytes;
    if (isLarge && !this.window!.hasMessage) return this.#reserveMessage(size);
    this.window?.replenish();
    // The call may still be queued to reserve a message that fitted in the window, and has arrived in the meantime.
    this.owner.waiting.remove(this.call);
    return true;
  }

  #reserveMessage(size: number | undefined): boolean {
    const { account, waiting, options } = this.owner;
    // One free byte is enough. Otherwise, a message that is larger than the whole share would wait forever.
    if (!waiting.admit(this.call, "reservation", account.canReserve(1, messageShare))) return false;
    // A message of unknown size reserves at most an eighth of the request memory, so that enough is left to parse it.
    const { maxRequestBytes, maxTotalRequestBytes } = options;
    const reserved = size ?? Math.min(maxRequestBytes, Math.ceil(maxTotalRequestBytes / 8));
    // Such a message may be smaller than its reservation. A stream could spend the remaining credit on later messages,
    // for which nothing is reserved, so it gets no credit in advance.
    const mayKeepCredit = size === undefined && this.call.stream?.requests;
    const credit = mayKeepCredit ? 0 : Math.max(0, reserved - this.incompleteBytes);
    this.window!.reserveMessage(reserved, credit);
    return true;
  }

  /** Charges the account for the memory that is neither reserved by the window nor counted by the `CallRunner`. */
  charge(): void {
    const { call } = this;
    if (call.replied) return;
    const held = this.incompleteBytes + this.messageBytes + (this.first?.conversion?.bytes ?? 0);
    const unreserved = Math.max(0, held - (this.window?.reservedBytes ?? 0));
    const bytes = unreserved + (call.begun ? 0 : waitingCallBytes + call.overheadBytes);
    const more = bytes - this.#chargedBytes;
    this.#chargedBytes = bytes;
    const error = more === 0 ? null : this.owner.account.addQueued(more);
    if (error !== null) call.fail(error);
  }

  /** Discards everything that has been buffered, and returns its memory to the account. */
  release(): void {
    this.owner.waiting.remove(this.call);
    // A running conversion still holds its input. It calls this method again when it ends.
    if (this.first?.conversion) return;
    if (this.#chargedBytes > 0) this.owner.account.addQueued(-this.#chargedBytes);
    this.#chargedBytes = 0;
    this.window?.close();
    this.window = this.#splitter = null;
    this.discardMessages();
  }
}

/** A body with exactly one message. The call begins only after the client has ended the body. */
export class SingleBody extends RequestBody {
  protected first: RawMessage | null = null;

  get isMidRequest(): boolean {
    return !this.hasEnded;
  }

  protected get messageBytes(): number {
    return this.first?.size ?? 0;
  }

  protected add(message: RawMessage): void {
    const tooMany = "too many request messages: expected one";
    if (this.first === null) this.first = message;
    else this.call.fail(new RpcError(RpcStatus.UNIMPLEMENTED, tooMany));
  }

  protected deliver(): void {
    if (!this.hasEnded) return void this.openWindow();
    const { owner, call, first: message } = this;
    if (message === null || !message.convert(call.slot) || !owner.admit(call, message.size)) return;
    this.release();
    owner.onRequested(call, message.bytes, message.start, message.end);
  }

  protected discardMessages(): void {
    this.first = null;
  }
}

/** A body with any number of messages. The call begins first, and the messages are decoded as fast as it reads them. */
export class StreamedBody extends RequestBody implements RequestWindow {
  /** The decoded messages, which the handler reads. */
  readonly requests: IncomingRequests = this.owner.runner.createRequests(this.call, this);
  /** The flow-control cost of the messages in `requests`. */
  #unreadBytes = 0;
  /** The messages that wait for memory or for the handler to catch up, and the sum of their received sizes. */
  #backlog = { messages: new Fifo<RawMessage>(), bytes: 0 };
  /**
   * The state of the loop that decodes the backlog. When the handler takes a message, only an idle loop has to be
   * restarted. A running loop continues by itself, and a scheduled one continues in a later tick.
   */
  #loop: "idle" | "running" | "scheduled" = "idle";

  /** A stream may be idle between its messages. */
  get isMidRequest(): boolean {
    return !this.hasEnded && this.incompleteBytes > 0;
  }

  override get isPaused(): boolean {
    return this.#isHandlerBehind || super.isPaused;
  }

  get #isHandlerBehind(): boolean {
    return this.#unreadBytes * 2 > this.owner.options.streamWindowBytes;
  }

  protected get first(): RawMessage | null {
    return this.#backlog.messages.first ?? null;
  }

  protected get messageBytes(): number {
    const { messages, bytes } = this.#backlog;
    const growth = this.first === null ? 0 : this.first.size - this.first.receivedSize;
    return bytes + growth + messages.length * streamMessageOverhead;
  }

  protected add(message: RawMessage): void {
    const { authError } = this.call;
    this.#backlog.messages.push(message);
    this.#backlog.bytes += message.receivedSize;
    this.getWindow().messages++;
    // Even a tiny message takes about 100 bytes while it waits, so an unauthenticated client may queue only a few.
    if (authError !== null && this.#backlog.messages.length > unauthenticatedLimits.maxCalls)
      this.call.fail(authError);
  }

  protected deliver(): void {
    if (this.#loop !== "idle") return;
    this.#loop = "running";
    this.#decodeBacklog();
    this.#loop = "idle";
  }

  #decodeBacklog(): void {
    const { owner, call, requests } = this;
    if (!call.begun) {
      if (!owner.admit(call, 0)) return;
      owner.onOpened(call);
    }
    while (!call.replied && !this.#isHandlerBehind && this.first !== null) {
      const message = this.first;
      if (!message.convert("decoding")) return;
      if (!owner.waiting.admit(call, "decoding", owner.account.canDecode(message.size))) return;
      this.#backlog.messages.shift();
      this.#backlog.bytes -= message.receivedSize;
      this.window?.releaseMessage();
      const error = requests.receive(message.bytes, message.start, message.end);
      if (error !== null) call.fail(error);
    }
    if (call.replied) return;
    if (this.hasEnded && this.first === null) requests.messages.end();
    if (this.hasEnded || this.#isHandlerBehind) return owner.waiting.remove(call);
    if (this.openWindow() && this.#unreadBytes === 0) this.window?.grow();
  }

  protected discardMessages(): void {
    this.#backlog = { messages: new Fifo(), bytes: 0 };
  }

  receive(bytes: number): number {
    const cost = bytes + streamMessageOverhead;
    this.#unreadBytes += cost;
    return cost;
  }

  take(cost: number): void {
    this.#unreadBytes -= cost;
    if (this.#loop !== "idle" || this.#isHandlerBehind) return;
    // Each message counts against the tick's budget. Otherwise, a whole window of tiny ones would be handled in one tick.
    if (this.first === null || scheduler.spend(1)) return this.advance();
    this.#loop = "scheduled";
    scheduler.wait(() => {
      this.#loop = "idle";
      this.advance();
    });
  }

  checkDecoded(bytes: number): RpcError | null {
    return this.owner.account.checkDecoded(bytes);
  }
}
