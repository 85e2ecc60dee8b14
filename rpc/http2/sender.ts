import type { Connection } from "../connection/connection.js";
import { Fifo } from "../connection/fifo.js";
import type { HeaderList, Http2Limits } from "../grpc/transport.js";
import { rpcLimits } from "../options.js";
import type { ByteWriter } from "../protobuf/byteWriter.js";
import {
  maxFrameBytes,
  frameHeader,
  FrameType,
  windowBytesDefault,
  maxWindowBytes,
  writeHeaders,
} from "./frames.js";
import { encodedHeaders } from "./hpackEncoder.js";

/** One response, as far as the `Sender` knows it. */
export interface Response {
  readonly id: number;
  /** Bytes that the client lets this stream send; negative after the client has lowered a setting. */
  window: number;
  /** Data that the client's windows or the kernel did not take yet. */
  waiting: Buffer[];
  /** They end the response once no data waits. */
  trailers: HeaderList | null;
  /** To be told when a message can be sent again. */
  wantsRoom: boolean;
  /** Whether it is in the queue of the sender, and will be served there. */
  queued: boolean;
  onDrain(): void;
  /** The trailers are written. */
  onSent(): void;
}

export interface SenderOwner {
  /** How many responses may be on their way. */
  readonly streams: number;
  /** `outputFull` was true and no longer is. */
  onDrain(): void;
  /** The client has let nothing be sent for `slowReaderTimeoutMs`, although complete responses wait. */
  onStuck(): void;
}

/**
 * Sends the responses of one connection within the client's windows. What does not fit waits here;
 * then the streams send in turn, one frame each.
 *
 *     send ── the windows are open ──────────────► Connection
 *       └──► waiting ──► queue ── run: one frame ──────┘
 *               ▲          └──────── stream's window is used up ─┐
 *               └────────── WINDOW_UPDATE for the stream ────────┘
 */
export class Sender {
  readonly #connection: Connection;
  readonly #owner: SenderOwner;
  readonly #limits: Pick<Http2Limits, "maxOutputBytes" | "slowReaderTimeoutMs">;
  readonly #queue = new Fifo<Response>();
  /** Responses that want to send a message, once less output waits for windows. */
  readonly #waitForLess = new Set<Response>();
  #window = windowBytesDefault;
  #waitingBytes = 0;
  #sentBytes = 0;
  /** Responses whose trailers wait for their data. */
  #ending = 0;
  #running = false;
  #firstBlock = true;
  /** The owner has been told that too much output waits. */
  #toldFull = false;
  #stuckTimer: NodeJS.Timeout | null = null;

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
    this.#toldFull = this.#isFull;
    return this.#toldFull;
  }

  get #isFull(): boolean {
    const { maxOutputBytes } = this.#limits;
    // As in `Connection`, it stays full until half of the output is gone.
    const maxWaitingBytes = this.#toldFull ? maxOutputBytes / 2 : maxOutputBytes;
    return this.#connection.outputFull || this.#waitingBytes > maxWaitingBytes;
  }

  /** With small windows, a client could make the server hold a large message for each of its streams. */
  get #holdsTooMuch(): boolean {
    return this.#waitingBytes > this.#limits.maxOutputBytes;
  }

  /** Returns false if a message would have to wait; `response.onDrain` is then called once it need not. */
  isReady(response: Response): boolean {
    const { outputBytes } = this.#connection;
    const isFull = outputBytes > rpcLimits.maxStreamOutputBytes || this.#holdsTooMuch;
    if (!isFull && this.#window > 0 && response.window > 0 && response.waiting.length === 0)
      return true;
    response.wantsRoom = true;
    this.enqueue(response);
    return false;
  }

  headers(response: Response, list: HeaderList, endStream: boolean): void {
    const block = encodedHeaders(list);
    const writer = this.#connection.open(this.#owner.streams === 1);
    if (this.#firstBlock) {
      // The client may have asked for a smaller table, and then expects to hear that it is used.
      // This server uses none, so saying it once is enough for all later changes.
      this.#firstBlock = false;
      writeHeaders(writer, response.id, Buffer.concat([noTable, block]), endStream);
    } else writeHeaders(writer, response.id, block, endStream);
    if (endStream) response.onSent();
  }

  data(response: Response, body: ByteWriter): void {
    const { length } = body;
    const isOpen = length <= response.window && length <= this.#window;
    if (isOpen && length <= maxFrameBytes && response.waiting.length === 0) {
      this.#frame(response, length).append(body);
      return;
    }
    response.waiting.push(body.finish());
    this.#waitingBytes += length;
    this.enqueue(response);
    this.run();
  }

  /** Sends the trailers after the data that waits. */
  end(response: Response, trailers: HeaderList): void {
    if (response.waiting.length === 0) {
      this.headers(response, trailers, true);
      return;
    }
    response.trailers = trailers;
    this.#ending++;
    this.#watchStuck();
  }

  /** Forgets the data of a response that has been reset. */
  drop(response: Response): void {
    let bytes = 0;
    for (const { length } of response.waiting) bytes += length;
    response.waiting = [];
    if (response.trailers !== null) this.#ending--;
    response.trailers = null;
    response.wantsRoom = false;
    this.#waitForLess.delete(response);
    this.#waitsNoMore(bytes);
  }

  /** Returns false if the window becomes larger than HTTP/2 allows. */
  grant(bytes: number): boolean {
    this.#window += bytes;
    return this.#window <= maxWindowBytes;
  }

  /** To be called when the window of a response has grown. */
  enqueue(response: Response): void {
    const hasWork = response.waiting.length > 0 || response.wantsRoom;
    if (!hasWork || response.queued || response.window <= 0) return;
    response.queued = true;
    this.#queue.push(response);
    this.#waitForKernel();
  }

  /** Sends what the windows and the kernel have room for. */
  readonly run = (): void => {
    if (this.#running) return;
    this.#running = true;
    while (this.#window > 0 && this.#queue.length > 0) {
      if (this.#connection.outputBytes > rpcLimits.maxStreamOutputBytes) {
        this.#waitForKernel();
        break;
      }
      this.#serve(this.#queue.shift()!);
    }
    this.#running = false;
    if (!this.#toldFull || this.#isFull) return;
    this.#toldFull = false;
    this.#owner.onDrain();
  };

  stop(): void {
    if (this.#stuckTimer !== null) clearTimeout(this.#stuckTimer);
  }

  /** A response that is not complete may wait as long as the client likes, and holds little memory. */
  #watchStuck(): void {
    if (this.#stuckTimer !== null) return;
    const before = this.#sentBytes;
    this.#stuckTimer = setTimeout(() => {
      this.#stuckTimer = null;
      if (this.#ending === 0) return;
      if (this.#sentBytes === before) this.#owner.onStuck();
      else this.#watchStuck();
    }, this.#limits.slowReaderTimeoutMs);
    this.#stuckTimer.unref();
  }

  #waitForKernel(): void {
    this.#connection.whenDrained(rpcLimits.maxStreamOutputBytes, this.run);
  }

  #serve(response: Response): void {
    response.queued = false;
    if (response.window <= 0) return;
    if (response.waiting.length > 0) this.#sendWaiting(response);
    else if (response.wantsRoom && this.#holdsTooMuch) this.#waitForLess.add(response);
    else if (response.wantsRoom) {
      response.wantsRoom = false;
      response.onDrain();
    }
  }

  #sendWaiting(response: Response): void {
    const { waiting } = response;
    const first = waiting[0]!;
    const length = Math.min(first.length, maxFrameBytes, response.window, this.#window);
    this.#frame(response, length).raw(first.subarray(0, length));
    this.#waitsNoMore(length);
    if (length < first.length) waiting[0] = first.subarray(length);
    else waiting.shift();
    const { trailers } = response;
    if (waiting.length > 0 || trailers === null) {
      this.enqueue(response);
      return;
    }
    this.#ending--;
    this.headers(response, trailers, true);
  }

  #waitsNoMore(bytes: number): void {
    this.#waitingBytes -= bytes;
    if (this.#waitForLess.size === 0 || this.#holdsTooMuch) return;
    for (const response of this.#waitForLess) this.enqueue(response);
    this.#waitForLess.clear();
  }

  /** Begins a DATA frame; the data must follow. */
  #frame(response: Response, length: number): ByteWriter {
    response.window -= length;
    this.#window -= length;
    this.#sentBytes += length;
    const writer = this.#connection.open();
    return frameHeader(writer, FrameType.DATA, 0, response.id, length);
  }
}

/** Sets the size of the table that the server may use to 0 (RFC 7541, section 6.3). */
const noTable = Uint8Array.of(0x20);
