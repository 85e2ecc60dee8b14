import type { RpcOptions } from "../options.js";
import type { CallWindow } from "./callWindow.js";
import { streamForUnaryCall, type ClientCall } from "./clientCall.js";
import type { Connection } from "../connection/connection.js";
import { FrameReader, type FrameSink } from "../frames/frameReader.js";
import { FrameWatch } from "../connection/frameWatch.js";
import {
  goAwayFlag,
  headersFlag,
  moreFlag,
  pongFlag,
  rejectedFlag,
  ReplyHeader,
  replyCreditFlag,
  replyMark,
  replyPingFlag,
  tooLarge,
  writeCancel,
  writeControl,
} from "../frames/framing.js";
import { V1Replies } from "../v1/v1Replies.js";
import { RpcError, RpcStatus, statusFromNumber } from "../status.js";
import { isTlsAlert } from "../tls/tlsError.js";

/** Callbacks from `ClientReplies` to its connection. */
export interface ClientRepliesOwner {
  readonly options: RpcOptions;
  /** `host:port`, for error messages. */
  readonly address: string;
  /** Called when the first reply confirms protocol v2. */
  onV2(): void;
  /** The server accepts no new calls on this connection. */
  onGoAway(): void;
  /** The server rejected a call without executing it. Returns true if the call will be resent. */
  onRejected(call: ClientCall): boolean;
  /** The server does not consider the client authenticated. */
  onUnauthenticated(): void;
  /** The server violated the protocol; no further input may be read. */
  onProtocolError(error: RpcError): void;
}

/**
 * Parses a connection's replies and completes their calls. The first byte of the first reply identifies the server's
 * protocol version.
 *
 *     unknown ── 0x00 ──► v2: frames, each tagged with a call ID
 *        └── other byte ► v1: unframed messages; at most one call in flight
 */
export class ClientReplies implements FrameSink<ReplyHeader> {
  readonly #connection: Connection;
  readonly #window: CallWindow;
  readonly #owner: ClientRepliesOwner;
  readonly #frames: FrameReader<ReplyHeader>;
  readonly #watch: FrameWatch;
  /** Null unless the server uses protocol v1. */
  #v1: V1Replies<ClientCall> | null = null;
  #protocolVersion: 1 | 2 | undefined = undefined;
  #everReplied = false;
  /** The output position of the last pong. */
  #pongedAt = -1;

  constructor(connection: Connection, window: CallWindow, owner: ClientRepliesOwner) {
    this.#connection = connection;
    this.#window = window;
    this.#owner = owner;
    const { maxHeaderBytes, maxReplyBytes: maxBodyBytes, frameTimeoutMs } = owner.options;
    this.#frames = new FrameReader(new ReplyHeader(), true, { maxHeaderBytes, maxBodyBytes }, this);
    this.#watch = new FrameWatch(this.#frames, frameTimeoutMs, () => {
      this.#failConnection(`incomplete reply from ${owner.address} after ${frameTimeoutMs} ms`);
    });
  }

  get protocolVersion(): 1 | 2 | undefined {
    return this.#protocolVersion;
  }

  /** At least one complete reply has arrived. */
  get everReplied(): boolean {
    return this.#everReplied || this.#v1?.everReplied === true;
  }

  /** True while a v2 reply is partially received. */
  get midReply(): boolean {
    return this.#frames.midFrame;
  }

  push(chunk: Buffer): void {
    if (this.#protocolVersion === undefined && !this.#detectProtocol(chunk)) return;
    if (this.#v1 !== null) {
      this.#v1.push(chunk);
      return;
    }
    this.#frames.push(chunk);
    this.#watch.onChunk();
  }

  /** Stops reading, even in the middle of a chunk. */
  stop(): void {
    this.#frames.stop();
    this.#watch.stop();
  }

  onFrame(header: ReplyHeader, bytes: Buffer, start: number, end: number): void {
    this.#everReplied = true;
    const call = this.#window.find(header.callId);
    if (call === null) {
      if (header.callId === 0) this.#onControl(header);
      // Any other frame is a late reply to a completed call.
      return;
    }
    if ((header.flags & headersFlag) !== 0) {
      if (!call.ended) call.controller.replyMetadata = header.metadata.keep();
      return;
    }
    if (call.stream !== null || (header.flags & moreFlag) !== 0) {
      this.#onStreamFrame(call, header, bytes, start, end);
      return;
    }
    this.#onLastFrame(call, header);
    if (header.status === RpcStatus.OK) call.complete(bytes, start, end);
    else this.#onFailure(call, header);
  }

  #onLastFrame(call: ClientCall, header: ReplyHeader): void {
    this.#window.remove(call);
    call.controller.trailingMetadata = header.metadata.keep();
  }

  onOversized(header: ReplyHeader): void {
    const call = this.#window.find(header.callId);
    if (call === null) return;
    const error = tooLarge("reply", header.bodySize, this.#owner.options.maxReplyBytes);
    if ((header.flags & moreFlag) !== 0) {
      this.#abortCall(call, error);
      return;
    }
    this.#window.remove(call);
    call.failWith(error, false);
  }

  onGarbage(reason: string): void {
    this.#failConnection(`${this.#owner.address} violated the protocol: ${reason}`);
  }

  /** Detects the protocol version from the first chunk. Returns false if the server is not an mprpc server. */
  #detectProtocol(chunk: Buffer): boolean {
    if (isTlsAlert(chunk)) {
      this.#failConnection(`${this.#owner.address} speaks TLS, but this channel does not`);
      return false;
    }
    if (isHttp2(chunk)) {
      this.#failConnection(`${this.#owner.address} speaks HTTP/2 (probably gRPC), not mprpc`);
      return false;
    }
    if (chunk[0] !== replyMark) {
      this.#protocolVersion = 1;
      const { maxReplyBytes } = this.#owner.options;
      this.#v1 = new V1Replies(this.#window, maxReplyBytes, {
        onGarbage: (reason) => this.onGarbage(reason),
        onProtocolError: (error) => this.#owner.onProtocolError(error),
      });
      return true;
    }
    this.#protocolVersion = 2;
    this.#owner.onV2();
    return true;
  }

  #failConnection(text: string): void {
    this.#owner.onProtocolError(new RpcError(RpcStatus.UNAVAILABLE, text));
  }

  /** Fails the call with the server's status, or resends it if the server did not execute it. */
  #onFailure(call: ClientCall, header: ReplyHeader): void {
    const rejected = (header.flags & rejectedFlag) !== 0;
    if (rejected && !call.retried && this.#owner.onRejected(call)) return;
    const { status, errorText, details } = header;
    call.fail(errorText, statusFromNumber(status), rejected, undefined, details);
    if (status === RpcStatus.UNAUTHENTICATED) this.#owner.onUnauthenticated();
  }

  /** Handles a connection-level frame. */
  #onControl({ flags }: ReplyHeader): void {
    if ((flags & replyPingFlag) !== 0) this.#pong();
    if ((flags & goAwayFlag) !== 0) this.#owner.onGoAway();
  }

  /** Keeps at most one pong buffered, so a server that pings but never reads cannot exhaust the client's memory. */
  #pong(): void {
    const { bytesWritten, position } = this.#connection;
    if (this.#pongedAt >= bytesWritten) return;
    this.#pongedAt = position;
    writeControl(this.#connection.open(), 0, pongFlag);
  }

  #onStreamFrame(
    call: ClientCall,
    header: ReplyHeader,
    bytes: Buffer,
    start: number,
    end: number,
  ): void {
    const { stream } = call;
    if ((header.flags & replyCreditFlag) !== 0) {
      stream?.onCredit(header.credit);
      return;
    }
    if ((header.flags & moreFlag) !== 0) {
      const problem =
        stream === null ? streamForUnaryCall() : stream.receive(call, bytes, start, end);
      if (problem !== null) this.#abortCall(call, problem);
      return;
    }
    this.#onLastFrame(call, header);
    if (header.status !== RpcStatus.OK) {
      this.#onFailure(call, header);
      return;
    }
    if (stream?.hasOneReply === true) call.complete(bytes, start, end);
    else if (end > start) {
      const text = "received a single message in response to a streaming call";
      call.failWith(new RpcError(RpcStatus.INTERNAL, text), false);
    } else call.succeed(null);
  }

  /** Fails a call after a stream-level protocol violation, and cancels it on the server. */
  #abortCall(call: ClientCall, error: RpcError): void {
    if (call.ended) return;
    this.#window.remove(call);
    writeCancel(this.#connection.open(), call.id);
    call.failWith(error, false);
  }
}

/** Returns true if `chunk` starts with an HTTP/2 SETTINGS frame. In mprpc the second byte is never 0. */
function isHttp2(chunk: Buffer): boolean {
  return (
    chunk.length >= 9 && chunk.readUInt16BE(0) === 0 && chunk.readUIntBE(3, 6) === 0x0400_0000_0000
  );
}
