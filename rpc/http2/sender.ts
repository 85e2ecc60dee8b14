import { tick } from "../../lib/tick.js";
import { maxWriteBytesPerTick, type Connection } from "../connection/connection.js";
import { Fifo } from "../../lib/fifo.js";
import type { HeaderList, Http2Limits } from "../grpc/transport.js";
import { rpcLimits } from "../options.js";
import type { ByteWriter } from "../protobuf/byteWriter.js";
import {
  maxFrameBytes,
  Flag,
  frameHeader,
  FrameType,
  defaultWindowBytes,
  maxWindowBytes,
  writeHeaders,
  writePing,
} from "./frames.js";
import { encodedHeaders } from "./hpackEncoder.js";

/** A client may leave an open stream unread indefinitely, unless a larger message is buffered for it. */
const maxPausedMessageBytes = 2 * 1024 * 1024;

/** See `Sender.acknowledgePing`. The bytes are too few to make a client grow its initial window of 64 KiB. */
const maxPingDelayMs = 25;
const maxPingDelayBytes = 16 * 1024;

/** The send state of one response. */
export interface OutgoingResponse {
  readonly id: number;
  /** The stream's send window in bytes; negative after the client lowers INITIAL_WINDOW_SIZE. */
  window: number;
  /** Data buffered because of flow control or a full socket. */
  waiting: Uint8Array[];
  /** Trailers to send once the buffered data is flushed. */
  trailers: HeaderList | null;
  /** True if `onDrain` should be called when a message can be sent again. */
  wantsDrain: boolean;
  /** True while the response is in the sender's queue. */
  queued: boolean;
  onDrain(): void;
  /** Called once the trailers are written. */
  onSent(): void;
}

/** The state of a response that has buffered data. */
interface Backlog {
  /** The tick in which data was last added. */
  tick: number;
  /** Called once the data has been written or dropped. */
  readonly callbacks: (() => void)[];
}

export interface SenderOwner {
  /** Number of open streams. */
  readonly streams: number;
  /** Called when `outputFull` becomes false. */
  onDrain(): void;
  /** Called when flow control has blocked completed responses or large messages for `slowReaderTimeoutMs`. */
  onStuck(): void;
}

/**
 * Sends a connection's responses, subject to the client's flow-control windows. Excess data is buffered here and then
 * sent round-robin, one frame per stream.
 *
 *     send ── the windows are open ──────────────► Connection
 *       └──► waiting ──► queue ── run: one frame ──────┘
 *               ▲          └──────── stream's window is used up ─┐
 *               └────────── WINDOW_UPDATE for the stream ────────┘
 */
export class Sender {
  readonly #connection: Connection;
  readonly #owner: SenderOwner;
  /** The responses with a buffered message above `maxPausedMessageBytes`. */
  readonly #large = new Set<OutgoingResponse>();
  readonly #limits: Pick<Http2Limits, "maxOutputBytes" | "slowReaderTimeoutMs">;
  readonly #queue = new Fifo<OutgoingResponse>();
  /** Responses that are blocked until the total buffered size falls below the limit. */
  readonly #blockedOnBuffer = new Set<OutgoingResponse>();
  readonly #backlogs = new Map<OutgoingResponse, Backlog>();
  /** The value of `#sentBytes` at which `run` yields to the event loop. */
  #yieldAtBytes = maxWriteBytesPerTick;
  #isYielding = false;
  #window = defaultWindowBytes;
  /** Buffered bytes, except for those of `#oversized`. */
  #waitingBytes = 0;
  /** One zero-copy message may exceed the output limit by itself without blocking the other streams, such as lease renewals. */
  #oversized: OutgoingResponse | null = null;
  #sentBytes = 0;
  /** Number of responses whose trailers are queued behind buffered data. */
  #ending = 0;
  #running = false;
  #firstBlock = true;
  /** True if the owner last saw `outputFull` as true. */
  #reportedFull = false;
  #stuckTimer: NodeJS.Timeout | null = null;
  /** The value of `#sentBytes` when the last ping arrived. */
  #sentBytesAtPing = 0;
  #delayedPing: { readonly content: Uint8Array; readonly timer: NodeJS.Timeout } | null = null;

  constructor(
    connection: Connection,
    limits: Pick<Http2Limits, "maxOutputBytes" | "slowReaderTimeoutMs">,
    owner: SenderOwner,
  ) {
    this.#connection = connection;
    this.#limits = limits;
    this.#owner = owner;
  }

  /** See `Http2Connection.outputFull`. */
  get outputFull(): boolean {
    this.#reportedFull = this.#isFull;
    return this.#reportedFull;
  }

  get #isFull(): boolean {
    const { maxOutputBytes } = this.#limits;
    // Hysteresis, as in `Connection`: stay full until half of the output has drained.
    const maxWaitingBytes = this.#reportedFull ? maxOutputBytes / 2 : maxOutputBytes;
    return this.#connection.outputFull || this.#waitingBytes > maxWaitingBytes;
  }

  /** True if buffered data exceeds the limit. Stops a client with small windows from pinning a message per stream. */
  get #holdsTooMuch(): boolean {
    return this.#waitingBytes > this.#limits.maxOutputBytes;
  }

  /** Returns false if a message would be buffered; `response.onDrain` is then called when sending can resume. */
  isReady(response: OutgoingResponse): boolean {
    const { outputBytes } = this.#connection;
    const isFull = outputBytes > rpcLimits.maxStreamOutputBytes || this.#holdsTooMuch;
    if (!isFull && this.#window > 0 && response.window > 0 && response.waiting.length === 0)
      return true;
    response.wantsDrain = true;
    this.enqueue(response);
    return false;
  }

  headers(response: OutgoingResponse, list: HeaderList, endStream: boolean): void {
    const block = encodedHeaders(list);
    const writer = this.#connection.open(this.#owner.streams === 1);
    // Older Go clients reject an empty HEADERS frame.
    if (list.length === 0) frameHeader(writer, FrameType.DATA, Flag.END_STREAM, response.id, 0);
    else if (this.#firstBlock) {
      // A client that lowered its header table size expects a size update. This server never uses the dynamic table, so
      // a single update to 0 covers all later changes.
      this.#firstBlock = false;
      writeHeaders(writer, response.id, Buffer.concat([noTable, block]), endStream);
    } else writeHeaders(writer, response.id, block, endStream);
    if (endStream) response.onSent();
  }

  data(response: OutgoingResponse, body: ByteWriter): void {
    const { length } = body;
    const isOpen = length <= response.window && length <= this.#window;
    if (isOpen && length <= maxFrameBytes && response.waiting.length === 0) {
      this.#frame(response, length).append(body);
      return;
    }
    const isOversized = length > this.#limits.maxOutputBytes && body.hasBorrowed;
    if (isOversized && response.waiting.length === 0) this.#oversized ??= response;
    for (const part of body.finishParts()) response.waiting.push(part);
    const callbacks = this.#backlogs.get(response)?.callbacks ?? [];
    this.#backlogs.set(response, { tick: tick.count, callbacks });
    if (response !== this.#oversized) this.#waitingBytes += length;
    if (length > maxPausedMessageBytes) {
      this.#large.add(response);
      this.#watchStuck();
    }
    this.enqueue(response);
    this.run();
  }

  /**
   * Returns true if the ping is the first one after DATA. grpc-go estimates the bandwidth with such a ping whenever it has
   * none outstanding, so a prompt acknowledgment would cost a read and a write per call. It is delayed instead, until
   * there is enough data for the client's window to matter.
   */
  acknowledgePing(content: Uint8Array): boolean {
    const followsData = this.#sentBytes > this.#sentBytesAtPing;
    this.#sentBytesAtPing = this.#sentBytes;
    this.#sendDelayedPing();
    if (followsData) {
      const timer = setTimeout(this.#sendDelayedPing, maxPingDelayMs).unref();
      this.#delayedPing = { content: Uint8Array.from(content), timer };
    } else writePing(this.#connection.open(), Flag.ACK, content);
    return followsData;
  }

  readonly #sendDelayedPing = (): void => {
    if (this.#delayedPing === null) return;
    const { content, timer } = this.#delayedPing;
    this.#delayedPing = null;
    clearTimeout(timer);
    if (this.#connection.socket.writable) writePing(this.#connection.open(), Flag.ACK, content);
  };

  /** See `CallOrigin.whenFlushed`. */
  whenFlushed(callback: () => void): void {
    let pending = 1;
    const countDown = (): void => {
      if (--pending === 0) this.#connection.whenFlushed(callback);
    };
    for (const [response, backlog] of this.#backlogs) {
      // A client may leave an open stream unread indefinitely.
      if (response.trailers === null && backlog.tick !== tick.count) continue;
      pending++;
      backlog.callbacks.push(countDown);
    }
    countDown();
  }

  #endBacklog(response: OutgoingResponse): void {
    const backlog = this.#backlogs.get(response);
    if (backlog === undefined) return;
    this.#backlogs.delete(response);
    this.#large.delete(response);
    if (response === this.#oversized) this.#oversized = null;
    // Deferred, because a callback may send more.
    for (const callback of backlog.callbacks) queueMicrotask(callback);
  }

  /** Sends the trailers after any buffered data. */
  end(response: OutgoingResponse, trailers: HeaderList): void {
    if (response.waiting.length === 0) {
      this.headers(response, trailers, true);
      return;
    }
    response.trailers = trailers;
    this.#ending++;
    this.#watchStuck();
  }

  /** Discards the buffered data of a response that was reset. */
  drop(response: OutgoingResponse): void {
    let bytes = 0;
    for (const { length } of response.waiting) bytes += length;
    response.waiting = [];
    if (response.trailers !== null) this.#ending--;
    response.trailers = null;
    response.wantsDrain = false;
    this.#blockedOnBuffer.delete(response);
    this.#releaseBuffered(response, bytes);
    this.#endBacklog(response);
  }

  /** Grows the connection's send window. Returns false on overflow. */
  grant(bytes: number): boolean {
    this.#window += bytes;
    return this.#window <= maxWindowBytes;
  }

  /** Call when a response's window has grown. */
  enqueue(response: OutgoingResponse): void {
    const hasWork = response.waiting.length > 0 || response.wantsDrain;
    if (!hasWork || response.queued || response.window <= 0) return;
    response.queued = true;
    this.#queue.push(response);
    this.#waitForKernel();
  }

  /** Sends as much as the flow-control windows and the socket allow. */
  readonly run = (): void => {
    if (this.#running) return;
    this.#running = true;
    while (this.#window > 0 && this.#queue.length > 0) {
      if (this.#connection.outputBytes > rpcLimits.maxStreamOutputBytes) {
        this.#waitForKernel();
        break;
      }
      if (this.#sentBytes >= this.#yieldAtBytes) {
        this.#yield();
        break;
      }
      this.#serve(this.#queue.shift()!);
    }
    this.#running = false;
    if (!this.#reportedFull || this.#isFull) return;
    this.#reportedFull = false;
    this.#owner.onDrain();
  };

  #yield(): void {
    if (this.#isYielding) return;
    this.#isYielding = true;
    setImmediate(() => {
      this.#isYielding = false;
      this.#yieldAtBytes = this.#sentBytes + maxWriteBytesPerTick;
      this.run();
    });
  }

  stop(): void {
    if (this.#stuckTimer !== null) clearTimeout(this.#stuckTimer);
  }

  /** Times out completed responses and large messages that are blocked by flow control. */
  #watchStuck(): void {
    if (this.#stuckTimer !== null) return;
    const before = this.#sentBytes;
    this.#stuckTimer = setTimeout(() => {
      this.#stuckTimer = null;
      if (this.#ending === 0 && this.#large.size === 0) return;
      if (this.#sentBytes === before) this.#owner.onStuck();
      else this.#watchStuck();
    }, this.#limits.slowReaderTimeoutMs);
    this.#stuckTimer.unref();
  }

  #waitForKernel(): void {
    this.#connection.whenDrained(rpcLimits.maxStreamOutputBytes, this.run);
  }

  #serve(response: OutgoingResponse): void {
    response.queued = false;
    if (response.window <= 0) return;
    if (response.waiting.length > 0) this.#sendWaiting(response);
    else if (response.wantsDrain && this.#holdsTooMuch) this.#blockedOnBuffer.add(response);
    else if (response.wantsDrain) {
      response.wantsDrain = false;
      response.onDrain();
    }
  }

  #sendWaiting(response: OutgoingResponse): void {
    const { waiting } = response;
    const first = waiting[0]!;
    const length = Math.min(first.length, maxFrameBytes, response.window, this.#window);
    this.#frame(response, length).raw(first.subarray(0, length));
    this.#releaseBuffered(response, length);
    if (length < first.length) waiting[0] = first.subarray(length);
    else waiting.shift();
    if (waiting.length === 0) this.#endBacklog(response);
    const { trailers } = response;
    if (waiting.length > 0 || trailers === null) {
      this.enqueue(response);
      return;
    }
    this.#ending--;
    this.headers(response, trailers, true);
  }

  #releaseBuffered(response: OutgoingResponse, bytes: number): void {
    if (response === this.#oversized) return;
    this.#waitingBytes -= bytes;
    if (this.#blockedOnBuffer.size === 0 || this.#holdsTooMuch) return;
    for (const blocked of this.#blockedOnBuffer) this.enqueue(blocked);
    this.#blockedOnBuffer.clear();
  }

  /** Writes a DATA frame header; the caller appends the payload. */
  #frame(response: OutgoingResponse, length: number): ByteWriter {
    response.window -= length;
    this.#window -= length;
    this.#sentBytes += length;
    if (this.#sentBytes - this.#sentBytesAtPing >= maxPingDelayBytes) this.#sendDelayedPing();
    const writer = this.#connection.open();
    return frameHeader(writer, FrameType.DATA, 0, response.id, length);
  }
}

/** A dynamic table size update to 0 (RFC 7541, section 6.3). */
const noTable = Uint8Array.of(0x20);
