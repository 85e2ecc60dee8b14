import type { Socket } from "node:net";
import { TLSSocket } from "node:tls";
import { rpcLimits, type RpcOptions } from "../options.js";
import { CallWindow } from "./callWindow.js";
import type { CallCarrier, ClientCall, ClientStream } from "./clientCall.js";
import { ClientReplies, type ClientRepliesOwner } from "./clientReplies.js";
import { RequestSender } from "./requestSender.js";
import { noStreams } from "../v1/v1Replies.js";
import { Connection, type ConnectionOwner } from "../connection/connection.js";
import {
  notifyFlag,
  pingFlag,
  writeCancel,
  writeControl,
  writeCredit,
  type FrameLimits,
  type RequestFramer,
} from "../frames/framing.js";
import { IdleTimer, type IdleTimerOwner } from "../connection/idleTimer.js";
import { Keepalive, type KeepaliveOwner } from "../connection/keepalive.js";
import type { MprpcController } from "../mprpcController.js";
import { RpcError, RpcStatus } from "../api/status.js";
import { unavailable } from "../connection/systemError.js";

/** What a connection needs of its channel. */
export interface ClientConnectionOwner {
  readonly options: RpcOptions;
  /** `host:port`, for error texts. */
  readonly address: string;
  /** Whether the client authenticates on each new connection. */
  readonly hasCredentials: boolean;
  /** `hasCapacity` has become true. */
  onDrain(): void;
  /**
   * The connection takes no more calls, and closes when its calls have ended. `error`: the server's
   * reason; null: the connection was idle for `idleTimeoutMs`.
   */
  onRetired(connection: ClientConnection, error: RpcError | null): void;
  /** The server refused a call without running it. Returns true if the call is sent elsewhere. */
  onRefused(call: ClientCall): boolean;
  /** This side closed the connection before it sent the call. True: the call is sent elsewhere. */
  onUnsent(call: ClientCall): boolean;
  /** The connection has ended and its calls have failed. `everReplied`: the server sent a reply. */
  onLost(connection: ClientConnection, error: RpcError, everReplied: boolean): void;
}

/** The longest timeout that fits into a header; longer ones are shortened to it. */
const maxTimeoutMs = 0xffff_ffff;
/** The `call_id` of every one-way call. It need not be unique, because no later frame refers to it. */
const notifyId = 1;
/** The `call_id` of pings. No `CallWindow` gives it out. */
const pingCallId = Number.MAX_SAFE_INTEGER;

/**
 * One established connection to a server: sends calls, and ends the connection. Until the first
 * reply shows that the server speaks revision 2, only one call is sent at a time, and when that call
 * ends without its reply, the connection is closed.
 */
export class ClientConnection
  implements ConnectionOwner, ClientRepliesOwner, CallCarrier, KeepaliveOwner, IdleTimerOwner
{
  readonly #owner: ClientConnectionOwner;
  readonly #connection: Connection;
  readonly #window: CallWindow;
  readonly #replies: ClientReplies;
  readonly #requests: RequestSender;
  readonly #requestLimits: FrameLimits;
  #lost: RpcError | null = null;
  /** This side closed the connection, because a call ended early and a cancel could not be sent. */
  gaveUp = false;
  /** The connection takes no new calls, and closes when its calls have ended. */
  #retired = false;
  readonly #keepalive: Keepalive;
  readonly #idle: IdleTimer;

  constructor(socket: Socket, owner: ClientConnectionOwner) {
    this.#owner = owner;
    const { options } = owner;
    this.#window = new CallWindow(options.maxCallsInFlight);
    const { maxHeaderBytes, maxRequestBytes: maxBodyBytes } = options;
    this.#requestLimits = { maxHeaderBytes, maxBodyBytes };
    this.#connection = new Connection(socket, this, options);
    this.#connection.needed = false;
    this.#replies = new ClientReplies(this.#connection, this.#window, this);
    this.#requests = new RequestSender(this.#connection, options, this.#requestLimits, (call) =>
      this.abandon(call, true),
    );
    this.#keepalive = new Keepalive(this, options.keepaliveMs, options.keepaliveTimeoutMs);
    this.#keepalive.start();
    this.#idle = new IdleTimer(this);
    this.#idle.start(options.idleTimeoutMs);
  }

  get options(): RpcOptions {
    return this.#owner.options;
  }

  get address(): string {
    return this.#owner.address;
  }

  get revision(): 1 | 2 | undefined {
    return this.#replies.revision;
  }

  /** Why the connection has ended; null while it stands. */
  get lost(): RpcError | null {
    return this.#lost;
  }

  /** Whether a call may be sent now. */
  get hasCapacity(): boolean {
    if (this.#lost !== null || this.#retired || this.#connection.outputFull) return false;
    return this.revision === 2 ? !this.#window.full : this.#window.count === 0;
  }

  /** Only when `hasCapacity`. If the request can't be encoded, the call fails. */
  send(call: ClientCall, now: number): void {
    const { controller, stream } = call;
    const v1 = this.revision === 1;
    if (stream !== null) {
      const refusal = this.#streamRefusal();
      if (refusal !== null) {
        call.failWith(refusal, true);
        return;
      }
      stream.begin(call);
    }
    const timeoutMs = wireTimeout(stream === null ? call.deadline : stream.deadline, now);
    const alone = this.#window.count === 0;
    this.#window.add(call);
    call.carrier = this;
    const writer = this.#connection.open(alone);
    call.outputStart = this.#connection.position;
    const { framer } = call.kind;
    try {
      framer.write(
        writer,
        call.request,
        v1 ? 0 : call.id,
        v1 ? 0 : timeoutMs,
        v1 ? [] : controller.metadata,
        this.#requestLimits,
        0,
        stream === null ? 0 : stream.window,
      );
      if (framer.borrowsFields) call.outputEnd = this.#connection.position;
      if (alone) this.#connection.needed = true;
      if (stream !== null && this.revision === 2) this.#beginStream(call, stream);
    } catch (error) {
      this.#window.remove(call);
      call.failWith(error, true);
    }
  }

  onV2(): void {
    this.#window.forEach((call) => {
      if (call.stream !== null) this.#beginStream(call, call.stream);
    });
  }

  /**
   * The server is known to speak revision 2. Until then a stream has a deadline for its beginning,
   * because a revision-1 server never answers it, and would not understand streamed requests.
   */
  #beginStream(call: ClientCall, stream: ClientStream): void {
    call.deadline = stream.deadline;
    this.#requests.begin(call);
  }

  /** Why no further stream can start, or null. */
  #streamRefusal(): RpcError | null {
    if (this.revision === 1) return noStreams();
    const { maxStreams } = this.#owner.options;
    if (this.#window.streams < maxStreams) return null;
    const text = `${maxStreams} streams are open to ${this.address} already`;
    return new RpcError(RpcStatus.RESOURCE_EXHAUSTED, text);
  }

  /** Sends a one-way call. Only on a revision-2 connection that `hasCapacity`. */
  notify(framer: RequestFramer<unknown>, controller: MprpcController, request: unknown): void {
    const writer = this.#connection.open();
    const { position } = this.#connection;
    const { metadata } = controller;
    const timeoutMs = wireTimeout(controller.timeoutMs ?? Infinity, 0);
    framer.write(writer, request, notifyId, timeoutMs, metadata, this.#requestLimits, notifyFlag);
    if (framer.borrowsFields) this.#connection.copyLent(position, this.#connection.position);
  }

  grant(call: ClientCall, bytes: number): void {
    if (this.#window.find(call.id) === call) writeCredit(this.#connection.open(), call.id, bytes);
  }

  abandon(call: ClientCall, cancel: boolean): void {
    if (this.#window.find(call.id) !== call) return;
    this.#window.remove(call);
    const { borrowsFields } = call.kind.framer;
    const released = !borrowsFields || this.#connection.copyLent(call.outputStart, call.outputEnd);
    if (this.revision === 2 && released) {
      if (cancel) writeCancel(this.#connection.open(), call.id);
      this.#onCallsEnded();
      return;
    }
    // Revision 1 has no call ids, so the late reply would be taken for that of the next call. And
    // the application may now change memory from which the request is still being sent.
    this.gaveUp = true;
    const text = `the connection to ${this.address} was closed because another call ended before its reply came`;
    this.destroy(new RpcError(RpcStatus.UNAVAILABLE, text));
  }

  isReceiving(now: number): boolean {
    return this.#replies.midReply && this.#keepalive.silentMs(now) < rpcLimits.maxReplyPauseMs;
  }

  forEachCall(visit: (call: ClientCall) => void): void {
    this.#window.forEach(visit);
  }

  destroy(error: RpcError): void {
    this.#connection.destroy(error);
    this.#lose(error);
  }

  get canPing(): boolean {
    return this.revision === 2 && this.#lost === null;
  }

  get canJudge(): boolean {
    return !this.#connection.isSending;
  }

  ping(): void {
    writeControl(this.#connection.open(), pingCallId, pingFlag);
  }

  onDead(silentMs: number): void {
    const text = `${this.address} sent nothing for ${Math.round(silentMs)} ms and did not answer a ping`;
    this.destroy(new RpcError(RpcStatus.UNAVAILABLE, text));
  }

  get callsRunning(): number {
    return this.#window.count;
  }

  get callsBegun(): number {
    return this.#window.begun;
  }

  onIdle(): void {
    this.#retire(null);
    this.#onCallsEnded();
  }

  onData(chunk: Buffer): void {
    if (this.#lost !== null || chunk.length === 0) return;
    this.#keepalive.heard();
    this.#replies.push(chunk);
    if (this.hasCapacity) this.#owner.onDrain();
    this.#onCallsEnded();
  }

  onEnd(): void {
    this.destroy(this.#closedError());
  }

  onClosed(error: Error | null): void {
    this.#lose(
      error === null ? this.#closedError() : unavailable(`connection to ${this.address}`, error),
    );
  }

  onOutputFull(full: boolean): void {
    if (!full && this.hasCapacity) this.#owner.onDrain();
  }

  onGoAway(): void {
    const text = `${this.address} takes no more calls on this connection`;
    this.#retire(new RpcError(RpcStatus.UNAVAILABLE, text));
  }

  /** A server that is not shutting down would refuse the call on another connection too. */
  onRefused(call: ClientCall): boolean {
    return this.#retired && this.#owner.onRefused(call);
  }

  /** The client can authenticate again on another connection. */
  onUnauthenticated(): void {
    if (!this.#owner.hasCredentials) return;
    const text = `${this.address} wants the client to authenticate again`;
    this.#retire(new RpcError(RpcStatus.UNAUTHENTICATED, text));
  }

  onUntrusted(error: RpcError): void {
    this.destroy(error);
  }

  #retire(error: RpcError | null): void {
    if (this.#retired) return;
    this.#retired = true;
    this.#owner.onRetired(this, error);
  }

  /** A connection without calls does not keep the process alive; a retired one closes. */
  #onCallsEnded(): void {
    if (this.#window.count > 0) return;
    this.#connection.needed = false;
    if (this.#retired) this.#connection.closeAfterOutput();
  }

  #closedError(): RpcError {
    const hint = this.#replies.everReplied ? "" : this.#hint();
    return new RpcError(RpcStatus.UNAVAILABLE, `${this.address} closed the connection${hint}`);
  }

  /** A likely reason for a server to close a connection without a reply. */
  #hint(): string {
    return this.#connection.socket instanceof TLSSocket
      ? " without a reply; it may require another certificate"
      : " without a reply; it may accept only TLS";
  }

  #lose(error: RpcError): void {
    if (this.#lost !== null) return;
    this.#lost = error;
    this.#replies.stop();
    this.#keepalive.stop();
    this.#idle.stop();
    const { bytesWritten } = this.#connection;
    this.#window.forEach((call) => {
      this.#window.remove(call);
      const notSent = call.outputStart >= bytesWritten;
      if (notSent && this.gaveUp && this.#owner.onUnsent(call)) return;
      call.fail(error.message, error.status, notSent, error);
    });
    this.#owner.onLost(this, error, this.#replies.everReplied);
  }
}

function wireTimeout(deadline: number, now: number): number {
  return deadline === Infinity ? 0 : Math.min(Math.max(1, Math.ceil(deadline - now)), maxTimeoutMs);
}
