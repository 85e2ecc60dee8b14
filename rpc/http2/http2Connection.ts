import type { Socket } from "node:net";
import { clearTimeout, setTimeout } from "../../lib/timers.js";
import { Connection, type ConnectionOwner } from "../connection/connection.js";
import { FrameWatch, type FrameProgress } from "../connection/frameWatch.js";
import { Keepalive, type KeepaliveOwner } from "../connection/keepalive.js";
import { scheduler } from "../connection/threadScheduler.js";
import {
  Http2Error,
  type HttpTransport,
  type HttpTransportOwner,
  type HttpLimits,
} from "../http/transport.js";
import { rpcLimits } from "../options.js";
import { isTlsHello } from "../tls/tlsError.js";
import {
  maxFrameBytes,
  Http2Violation,
  Setting,
  defaultWindowBytes,
  maxWindowBytes,
  writeGoAway,
  writePing,
  writeSettings,
  writeWindowUpdate,
} from "./frames.js";
import { FrameSplitter } from "./frameSplitter.js";
import { Sender, type SenderOwner } from "./sender.js";
import { ServerStreams } from "./serverStreams.js";

/** The ping payload is irrelevant, because any frame proves that the client is alive. */
const pingContent = new Uint8Array(8);

/**
 * The server side of an HTTP/2 connection. Controls reading and shutdown; `ServerStreams` handles incoming frames and
 * `Sender` writes responses.
 *
 *     open ── end() ──► GOAWAY ── the last stream has ended ──► lingers ──► closed
 *       ├── violation ──► GOAWAY ──────────────────────────────────────────►│
 *       └── silence, a slow reader, FIN ───────────────────────────────────►│
 */
export class Http2Connection
  implements HttpTransport, ConnectionOwner, FrameProgress, KeepaliveOwner, SenderOwner
{
  /** Large messages are split into frames of 16 KiB, which should not cost a system call each. */
  readonly flushBytes = 256 * 1024;
  readonly #owner: HttpTransportOwner;
  readonly #connection: Connection;
  readonly #sender: Sender;
  readonly #streams: ServerStreams;
  readonly #splitter: FrameSplitter;
  readonly #frameWatch: FrameWatch;
  readonly #keepalive: Keepalive;
  #anyData = false;
  /** True once the connection is closing; further input is ignored. */
  #closing = false;
  #error: Error | null = null;
  #lingerTimer: NodeJS.Timeout | null = null;
  #outputStops = false;
  /** The rest of a received chunk, which is deferred because the output is full or this tick's budget is spent. */
  #unread: Buffer | null = null;
  #waitsForTick = false;

  /** Starts serving HTTP/2 on a connected socket, after the TLS handshake if any. */
  constructor(socket: Socket, owner: HttpTransportOwner, limits: HttpLimits) {
    this.#owner = owner;
    this.#connection = new Connection(socket, this, limits);
    this.#sender = new Sender(this.#connection, limits, this);
    this.#streams = new ServerStreams(this.#connection, this.#sender, limits, owner, () => {
      if (this.#streams.draining) this.#closeIfDone();
    });
    this.#splitter = new FrameSplitter(this.#streams);
    this.#frameWatch = new FrameWatch(this, limits.frameTimeoutMs, () => {
      this.destroy(new Error(`incomplete frame after ${limits.frameTimeoutMs} ms`));
    });
    this.#keepalive = new Keepalive(this, limits.keepaliveMs, limits.keepaliveTimeoutMs);
    this.#keepalive.start();
    const writer = this.#connection.open();
    writeSettings(writer, [
      [Setting.MAX_CONCURRENT_STREAMS, limits.maxStreams],
      [Setting.INITIAL_WINDOW_SIZE, limits.windowBytes],
      [Setting.MAX_HEADER_LIST_SIZE, limits.maxHeaderBytes],
    ]);
    // The stream windows already bound the input, so maximize the connection window.
    writeWindowUpdate(writer, 0, maxWindowBytes - defaultWindowBytes);
  }

  get outputFull(): boolean {
    return this.#sender.outputFull;
  }

  whenFlushed(callback: () => void): void {
    this.#sender.whenFlushed(callback);
  }

  end(): void {
    if (this.#streams.draining || this.#closing) return;
    this.#streams.draining = true;
    writeGoAway(this.#connection.open(), this.#streams.lastId, Http2Error.NO_ERROR);
    this.#closeIfDone();
  }

  destroy(error: Error | null = null): void {
    this.#closing = true;
    this.#connection.destroy(error);
  }

  get peerMaxHeaderBytes(): number | undefined {
    return this.#streams.peerMaxHeaderBytes;
  }

  get streams(): number {
    return this.#streams.count;
  }

  onDrain(): void {
    this.#owner.onDrain();
  }

  resetUnread(id: number): void {
    this.#streams.resetUnread(id);
  }

  get framesRead(): number {
    return this.#streams.framesRead;
  }

  get midFrame(): boolean {
    return this.#splitter.midFrame || this.#streams.midHeaders;
  }

  get frameBytes(): number {
    return maxFrameBytes;
  }

  get paused(): boolean {
    return this.#outputStops || this.#waitsForTick;
  }

  get canPing(): boolean {
    return !this.#closing;
  }

  get canDetectTimeout(): boolean {
    return !this.paused && !this.#connection.isSending;
  }

  ping(): void {
    writePing(this.#connection.open(), 0, pingContent);
  }

  onDead(silentMs: number): void {
    this.destroy(new Error(`no data from client for ${Math.round(silentMs)} ms`));
  }

  onData(chunk: Buffer): void {
    this.#keepalive.recordActivity();
    this.#streams.onChunk();
    if (this.#closing || this.#canRead()) this.#read(chunk);
    else this.#unread = chunk;
    this.#updateReading();
  }

  readonly #canRead = (): boolean => !this.#outputStops && scheduler.spend(0);

  #read(chunk: Buffer): void {
    this.#unread = null;
    if (this.#closing) return;
    // If this chunk completes a header block, the block must not count against its own request.
    this.#owner.holdHeaders(0);
    try {
      this.#unread = this.#splitter.push(chunk, this.#canRead);
    } catch (error) {
      if (!(error instanceof Http2Violation)) throw error;
      const isTls = !this.#anyData && isTlsHello(chunk);
      this.#fail(isTls ? new Error("received a TLS handshake on a plaintext port") : error);
      return;
    } finally {
      this.#owner.holdHeaders(this.#streams.headerBytes);
    }
    this.#anyData = true;
    if (this.#unread === null) this.#streams.onChunkRead();
    this.#sender.run();
    this.#frameWatch.onChunk();
  }

  onOutputFull(full: boolean): void {
    this.#outputStops = full;
    this.#updateReading();
    if (!full) this.#sender.run();
  }

  #updateReading(): void {
    const unread = this.#unread;
    if (unread !== null && !this.paused) {
      this.#waitsForTick = true;
      scheduler.wait(() => {
        this.#read(unread);
        this.#waitsForTick = false;
        this.#updateReading();
      });
    }
    const { socket } = this.#connection;
    if (this.paused) socket.pause();
    else if (socket.isPaused()) socket.resume();
  }

  /** As in mprpc protocol v2, a half-close is treated as a disconnect. */
  onEnd(): void {
    this.destroy();
  }

  onClosed(error: Error | null): void {
    this.#closing = true;
    this.#sender.stop();
    this.#frameWatch.stop();
    this.#keepalive.stop();
    if (this.#lingerTimer !== null) clearTimeout(this.#lingerTimer);
    const endCalls = (): void => {
      const { streams } = this;
      this.#streams.resetAll();
      // Canceling a call costs about as much as starting one.
      scheduler.spend(streams);
      this.#owner.onClosed(this.#error ?? error);
    };
    if (scheduler.spend(0)) endCalls();
    else scheduler.wait(endCalls);
  }

  #fail(error: Error): void {
    const code = error instanceof Http2Violation ? error.code : Http2Error.PROTOCOL_ERROR;
    this.#closing = true;
    this.#error = error;
    writeGoAway(this.#connection.open(), this.#streams.lastId, code);
    this.#connection.closeAfterOutput();
  }

  /**
   * Lingers so that the client closes first. Otherwise a request arriving after the close would trigger a TCP reset,
   * which could discard responses that the client has not read yet.
   */
  #closeIfDone(): void {
    if (this.#closing || this.#streams.count > 0 || this.#lingerTimer !== null) return;
    this.#lingerTimer = setTimeout(() => {
      this.#closing = true;
      this.#connection.closeAfterOutput();
    }, rpcLimits.goAwayLingerMs);
  }
}
