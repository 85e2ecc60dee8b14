import { MiB } from "../../lib/bytes.js";
import { LinkedList, type Link } from "../../lib/linkedList.js";
import { tick } from "../../lib/tick.js";
import { clearTimeout, queueMicrotask, setImmediate, setTimeout } from "../../lib/timers.js";
import type { ByteWriter } from "../byteWriter.js";
import { maxWriteBytesPerTick, type Connection } from "../connection/connection.js";
import type { HeaderList, HttpLimits } from "../http/transport.js";
import { rpcLimits } from "../options.js";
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

/** An open stream may stay unread indefinitely, unless `whenFlushed` waits for more data than this. */
const maxPausedMessageBytes = 2 * MiB;
/**
 * A connection's unread streams may hold this multiple of `maxOutputBytes`. The factor drops to 1 while the unread
 * streams of all connections hold more than `maxTotalUnreadBytes`.
 */
const maxUnreadFactor = 8;
const maxTotalUnreadBytes = 512 * MiB;
let totalUnreadBytes = 0;

/**
 * Limits the responses that start in one tick. A message's size is unknown until it has been produced, so streams that
 * all started at once could exceed any memory limit.
 */
const maxStartsPerTick = 16;

/** Interval of `Sender.#checkProgress`. A pause of the process counts as one interval. */
const checkIntervalMs = 250;
/** Unread streams that block other calls are reset once nothing could be sent for this long. */
const maxBlockedMs = 1_000;

/**
 * The acknowledgment of a ping is delayed until this much time has passed or this much data has been sent: see
 * `Sender.acknowledgePing`. So little data would not make a client grow its initial window of 64 KiB.
 */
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
  /** Set while the response is in the sender's queue. */
  queued: Link<OutgoingResponse> | null;
  /** True once the response has been allowed to produce its first message. */
  hasStarted: boolean;
  onDrain(): void;
  /** Called once the trailers are written. */
  onSent(): void;
}

/** The state of a response that has buffered data. */
interface Backlog {
  bytes: number;
  /** How `bytes` is counted in the sender's totals. */
  sendableBytes: number;
  unreadBytes: number;
  /** The tick in which data was last added. */
  tick: number;
  /** Called once the data has been written or dropped. */
  readonly callbacks: (() => void)[];
}

export interface SenderOwner {
  /** Number of open streams. */
  readonly streams: number;
  /** Number of frames received so far. */
  readonly framesRead: number;
  ping(): void;
  /** Called when `outputFull` becomes false. */
  onDrain(): void;
  /** Resets a stream that the client does not read, and calls `Sender.drop`. */
  resetUnread(id: number): void;
}

/**
 * Sends a connection's responses, subject to the client's flow-control windows. Excess data is buffered here and then
 * sent round-robin, one frame per stream. The data of a stream whose own window is closed counts as unread. It has a
 * separate limit, so that such streams do not hold up the others.
 *
 *     send ── the windows are open ──────────────► Connection
 *       └──► waiting ──► queue ── run: one frame ──────┘
 *               ▲          └──────── stream's window is used up ─┐
 *               └────────── WINDOW_UPDATE for the stream ────────┘
 */
export class Sender {
  readonly #connection: Connection;
  readonly #owner: SenderOwner;
  readonly #limits: Pick<HttpLimits, "maxOutputBytes" | "slowReaderTimeoutMs">;
  readonly #queue = new LinkedList<OutgoingResponse>();
  /** Responses that are blocked until the total buffered size falls below the limit. */
  readonly #blockedOnBuffer = new Set<OutgoingResponse>();
  /** Responses that wait to start. */
  #starting = new Set<OutgoingResponse>();
  /** Responses started in this tick. */
  #starts = 0;
  readonly #backlogs = new Map<OutgoingResponse, Backlog>();
  /** The value of `#sentBytes` at which `run` yields to the event loop. */
  #yieldAtBytes = maxWriteBytesPerTick;
  #isYielding = false;
  #window = defaultWindowBytes;
  /** Buffered bytes that wait for the socket or the connection's window, except for those of `#oversized`. */
  #sendableBytes = 0;
  /** Buffered bytes that wait for their stream's window, except for those of `#oversized`. */
  #unreadBytes = 0;
  /** One zero-copy message may exceed the output limit by itself without blocking the other streams, such as lease renewals. */
  #oversized: OutgoingResponse | null = null;
  #sentBytes = 0;
  #running = false;
  #firstBlock = true;
  /** True if the owner last saw `outputFull` as true. */
  #reportedFull = false;
  #checkTimer: NodeJS.Timeout | null = null;
  /** Time for which no data has been sent, as measured by `#checkProgress`. */
  #idleMs = 0;
  #sentBytesAtCheck = 0;
  #framesReadAtPing = 0;
  /** The value of `#sentBytes` when the last ping arrived. */
  #sentBytesAtPing = 0;
  #delayedPing: { readonly content: Uint8Array; readonly timer: NodeJS.Timeout } | null = null;

  constructor(
    connection: Connection,
    limits: Pick<HttpLimits, "maxOutputBytes" | "slowReaderTimeoutMs">,
    owner: SenderOwner,
  ) {
    this.#connection = connection;
    this.#limits = limits;
    this.#owner = owner;
  }

  /** See `HttpTransport.outputFull`. */
  get outputFull(): boolean {
    this.#reportedFull = this.#isFull;
    return this.#reportedFull;
  }

  get #isFull(): boolean {
    const { maxOutputBytes } = this.#limits;
    // Hysteresis, as in `Connection`: stay full until half of the output has drained.
    const maxSendableBytes = this.#reportedFull ? maxOutputBytes / 2 : maxOutputBytes;
    return (
      this.#connection.outputFull ||
      this.#sendableBytes > maxSendableBytes ||
      this.#hasTooMuchUnread
    );
  }

  /** True if buffered data exceeds a limit. Stops a client with small windows from pinning a message per stream. */
  get #holdsTooMuch(): boolean {
    return this.#sendableBytes > this.#limits.maxOutputBytes || this.#hasTooMuchUnread;
  }

  get #hasTooMuchUnread(): boolean {
    const factor = totalUnreadBytes > maxTotalUnreadBytes ? 1 : maxUnreadFactor;
    return this.#unreadBytes > factor * this.#limits.maxOutputBytes;
  }

  /** Returns false if a message would be buffered; `response.onDrain` is then called when sending can resume. */
  isReady(response: OutgoingResponse): boolean {
    if (!response.hasStarted && (this.#starting.size > 0 || !this.#start(response))) {
      this.#starting.add(response);
      this.#waitForKernel();
      return false;
    }
    if (this.#isOpen && response.window > 0 && response.waiting.length === 0) return true;
    response.wantsDrain = true;
    this.enqueue(response);
    return false;
  }

  /** True if the connection can take another message. */
  get #isOpen(): boolean {
    const isFull = this.#connection.outputBytes > rpcLimits.maxStreamOutputBytes;
    return !isFull && !this.#holdsTooMuch && this.#window > 0;
  }

  /** Returns false if the response cannot start now. */
  #start(response: OutgoingResponse): boolean {
    if (this.#starts >= maxStartsPerTick || !this.#isOpen) return false;
    this.#starts++;
    this.#yield();
    response.hasStarted = true;
    return true;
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
    if (!endStream) return;
    this.#dequeue(response);
    response.onSent();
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
    const backlog = this.#backlogs.get(response) ?? {
      bytes: 0,
      sendableBytes: 0,
      unreadBytes: 0,
      tick: 0,
      callbacks: [],
    };
    backlog.bytes += length;
    backlog.tick = tick.count;
    this.#backlogs.set(response, backlog);
    this.#watchProgress();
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
      // Don't wait for the earlier data of an open stream, because a client may leave it unread indefinitely.
      if (response.trailers === null && backlog.tick !== tick.count) continue;
      pending++;
      backlog.callbacks.push(countDown);
      this.#watchProgress();
    }
    countDown();
  }

  #endBacklog(response: OutgoingResponse): void {
    const backlog = this.#backlogs.get(response);
    if (backlog === undefined) return;
    backlog.bytes = 0;
    this.#recount(response);
    this.#backlogs.delete(response);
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
    this.#watchProgress();
  }

  /** Discards the buffered data of a response that was reset. */
  drop(response: OutgoingResponse): void {
    response.waiting = [];
    response.trailers = null;
    response.wantsDrain = false;
    this.#dequeue(response);
    this.#endBacklog(response);
  }

  /** A client can stall each of these queues, so a response that has ended must not stay in them. */
  #dequeue(response: OutgoingResponse): void {
    if (response.queued !== null) this.#queue.remove(response.queued);
    response.queued = null;
    if (this.#blockedOnBuffer.size > 0) this.#blockedOnBuffer.delete(response);
    if (this.#starting.size > 0) this.#starting.delete(response);
  }

  /** Grows the connection's send window. Returns false on overflow. */
  grant(bytes: number): boolean {
    this.#window += bytes;
    return this.#window <= maxWindowBytes;
  }

  /** Call when a response's window has changed. */
  enqueue(response: OutgoingResponse): void {
    if (response.waiting.length > 0) this.#recount(response);
    const hasWork = response.waiting.length > 0 || response.wantsDrain;
    if (!hasWork || response.queued || response.window <= 0) return;
    response.queued = this.#queue.add(response);
    this.#waitForKernel();
  }

  /** Sends as much as the flow-control windows and the socket allow. */
  readonly run = (): void => {
    if (this.#running) return;
    this.#running = true;
    if (this.#starting.size > 0) this.#startWaiting();
    while (this.#window > 0 && this.#queue.first !== null) {
      if (this.#connection.outputBytes > rpcLimits.maxStreamOutputBytes) {
        this.#waitForKernel();
        break;
      }
      if (this.#sentBytes >= this.#yieldAtBytes) {
        this.#yield();
        break;
      }
      this.#serve(this.#queue.first.item);
    }
    this.#running = false;
    if (this.#starting.size > 0) {
      if (this.#isOpen) this.#yield();
      else this.#waitForKernel();
    }
    if (!this.#reportedFull || this.#isFull) return;
    this.#reportedFull = false;
    this.#owner.onDrain();
  };

  /** Runs again in the next tick, with fresh limits. */
  #yield(): void {
    if (this.#isYielding) return;
    this.#isYielding = true;
    setImmediate(() => {
      this.#isYielding = false;
      this.#starts = 0;
      this.#yieldAtBytes = this.#sentBytes + maxWriteBytesPerTick;
      this.run();
    });
  }

  stop(): void {
    if (this.#checkTimer !== null) clearTimeout(this.#checkTimer);
  }

  #watchProgress(): void {
    const ms = Math.min(checkIntervalMs, this.#limits.slowReaderTimeoutMs);
    this.#checkTimer ??= setTimeout(() => this.#checkProgress(ms), ms).unref();
  }

  /** Resets unread streams that block other calls, and those that have timed out. */
  #checkProgress(elapsedMs: number): void {
    this.#checkTimer = null;
    const wasIdleMs = this.#idleMs;
    const isWatched = this.#holdsTooMuch || this.#findExpiring().length > 0;
    this.#idleMs =
      isWatched && this.#sentBytes === this.#sentBytesAtCheck ? wasIdleMs + elapsedMs : 0;
    this.#sentBytesAtCheck = this.#sentBytes;
    if (wasIdleMs === 0 && this.#idleMs > 0) {
      // Ping to learn why nothing can be sent. A client that responds is ignoring some streams; a silent one is paused or
      // far away.
      this.#framesReadAtPing = this.#owner.framesRead;
      this.#owner.ping();
    }
    if (this.#idleMs >= this.#limits.slowReaderTimeoutMs)
      for (const { id } of this.#findExpiring()) this.#owner.resetUnread(id);
    const isBlocking = this.#reportedFull || this.#blockedOnBuffer.size + this.#starting.size > 0;
    const isAlive = this.#owner.framesRead > this.#framesReadAtPing;
    if (isBlocking && isAlive && this.#idleMs >= maxBlockedMs) {
      // Start the newest streams first, because the older ones are the most likely to stay unread too.
      this.#starting = new Set([...this.#starting].toSorted((a, b) => b.id - a.id));
      for (const [{ id }, { unreadBytes }] of this.#backlogs)
        if (unreadBytes > 0 && this.#hasTooMuchUnread) this.#owner.resetUnread(id);
    }
    // Other connections may have lowered `totalUnreadBytes`.
    this.#unblock();
    this.run();
    if (isWatched || this.#unreadBytes > this.#limits.maxOutputBytes) this.#watchProgress();
  }

  /** Returns the responses to which `slowReaderTimeoutMs` applies. */
  #findExpiring(): OutgoingResponse[] {
    const found = [];
    for (const [response, { bytes, callbacks }] of this.#backlogs)
      if (response.trailers !== null || (callbacks.length > 0 && bytes > maxPausedMessageBytes))
        found.push(response);
    return found;
  }

  #waitForKernel(): void {
    this.#connection.whenDrained(rpcLimits.maxStreamOutputBytes, this.run);
  }

  #serve(response: OutgoingResponse): void {
    this.#queue.remove(response.queued!);
    response.queued = null;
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
    this.#backlogs.get(response)!.bytes -= length;
    if (length < first.length) waiting[0] = first.subarray(length);
    else waiting.shift();
    if (waiting.length === 0) this.#endBacklog(response);
    const { trailers } = response;
    if (waiting.length > 0 || trailers === null) {
      this.enqueue(response);
      return;
    }
    this.headers(response, trailers, true);
  }

  /** Updates the totals after the size or the window of a backlog has changed. */
  #recount(response: OutgoingResponse): void {
    const backlog = this.#backlogs.get(response)!;
    const bytes = response === this.#oversized ? 0 : backlog.bytes;
    const unreadBytes = response.window > 0 ? 0 : bytes;
    this.#sendableBytes += bytes - unreadBytes - backlog.sendableBytes;
    this.#unreadBytes += unreadBytes - backlog.unreadBytes;
    totalUnreadBytes += unreadBytes - backlog.unreadBytes;
    backlog.sendableBytes = bytes - unreadBytes;
    backlog.unreadBytes = unreadBytes;
    this.#unblock();
  }

  #unblock(): void {
    if (this.#blockedOnBuffer.size === 0 || this.#holdsTooMuch) return;
    const blocked = [...this.#blockedOnBuffer];
    this.#blockedOnBuffer.clear();
    for (const response of blocked) this.enqueue(response);
  }

  #startWaiting(): void {
    for (const response of this.#starting) {
      if (!this.#start(response)) return;
      this.#starting.delete(response);
      response.onDrain();
    }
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
