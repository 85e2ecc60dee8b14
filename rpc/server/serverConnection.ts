import type { Socket } from "node:net";
import { bytesPerRequest } from "../../lib/scheduler.js";
import { tick } from "../../lib/tick.js";
import { clearTimeout, performance, setImmediate, setTimeout } from "../../lib/timers.js";
import { Connection, type ConnectionOwner } from "../connection/connection.js";
import { FrameWatch } from "../connection/frameWatch.js";
import { IdleTimer, type IdleTimerOwner } from "../connection/idleTimer.js";
import { Keepalive, type KeepaliveOwner } from "../connection/keepalive.js";
import { isSystemError } from "../connection/systemError.js";
import { scheduler } from "../connection/threadScheduler.js";
import { FrameReader, type FrameSink } from "../frames/frameReader.js";
import {
  cancelFlag,
  creditFlag,
  endFlag,
  goAwayFlag,
  messageFlag,
  pingFlag,
  pongFlag,
  rejectedFlag,
  replyPingFlag,
  RequestHeader,
  tooLarge,
  writeReplyControl,
} from "../frames/framing.js";
import { rpcLimits } from "../options.js";
import type { Principal } from "../peerIdentity.js";
import { RpcError, RpcStatus } from "../status.js";
import { isTlsHello } from "../tls/tlsError.js";
import { Account } from "./admission.js";
import type { ProviderContext } from "./callRunner.js";
import type { ClientLoad } from "./listener.js";
import { ServerDispatch, type ServerDispatchOwner } from "./serverDispatch.js";
import { shuttingDown } from "./serverErrors.js";

/** Requests that one connection may dispatch before it yields to the event loop. */
export const maxRequestsPerTick = 1024;

/** See `RpcOptions.stallTimeoutMs`. */
const progressIntervalMs = 500;

export interface ServerConnectionOwner extends ProviderContext {
  /** Called when the client authenticates as privileged; see `Principal.privileged`. */
  onPrivileged(connection: ServerConnection): void;
  onConnectionClosed(connection: ServerConnection): void;
}

// Bit flags: reasons for which reading is paused.
const pausedByCalls = 1;
const pausedByOutput = 2;
const pausedUntilNextTick = 4;

/**
 * The server side of an mprpc connection. Controls reading and shutdown; its `ServerDispatch` executes the calls.
 *
 *     open ── end() ──► ending ── the last call completes ──► lingers (protocol v2) ──► closed
 *       │                                      └─────────── is reset (protocol v1) ─────►│
 *       └── protocol error, timeout, slow reader, FIN in v2 ────────────────────────────►│
 */
export class ServerConnection
  implements
    ConnectionOwner,
    FrameSink<RequestHeader>,
    ServerDispatchOwner,
    KeepaliveOwner,
    IdleTimerOwner
{
  readonly #owner: ServerConnectionOwner;
  readonly #connection: Connection;
  readonly #reader: FrameReader<RequestHeader>;
  readonly #account: Account;
  /** Bytes charged to the account for the body that is being received. */
  #bodyBytes = 0;
  readonly #dispatch: ServerDispatch;
  readonly #frameWatch: FrameWatch;
  readonly #keepalive: Keepalive;
  readonly #idle: IdleTimer;
  readonly #peer: string;
  /** Size limits, shared with the frame reader that enforces them. */
  readonly #limits: { readonly maxHeaderBytes: number; maxBodyBytes: number };
  #privileged = false;
  /** The client's protocol version; 0 until its first request. */
  #protocolVersion: 0 | 1 | 2 = 0;
  #anyData = false;
  #reportedProgressAt = -Infinity;
  #pauses = 0;
  /** The tick in which the last request arrived. */
  #tick = 0;
  #requestsLeft: number = maxRequestsPerTick;
  #ending = false;
  #lingerTimer: NodeJS.Timeout | null = null;
  /** True for a connection over the limit, which is reset unless it authenticates as privileged. */
  #surplus: boolean;

  constructor(socket: Socket, owner: ServerConnectionOwner, surplus: boolean) {
    this.#owner = owner;
    this.#surplus = surplus;
    const { options } = owner;
    // A connection that is not TCP may have a name instead of an address.
    const { peerName } = socket as { peerName?: string };
    this.#peer = peerName ?? `${socket.remoteAddress ?? "?"}:${socket.remotePort ?? 0}`;
    const { maxHeaderBytes, maxRequestBytes: maxBodyBytes } = options;
    this.#limits = { maxHeaderBytes, maxBodyBytes };
    this.#reader = new FrameReader(new RequestHeader(), false, this.#limits, this);
    const account = new Account(owner, () => this.#evict());
    this.#account = account;
    this.#connection = new Connection(socket, this, account.outputLimits);
    this.#dispatch = new ServerDispatch(this.#connection, this.#peer, owner, this, account);
    account.open(this.#dispatch.origin);
    this.#frameWatch = new FrameWatch(this.#reader, options.frameTimeoutMs, () => this.#onStuck());
    this.#keepalive = new Keepalive(this, options.keepaliveMs, options.keepaliveTimeoutMs);
    this.#idle = new IdleTimer(this);
    this.#idle.start(options.firstRequestTimeoutMs);
  }

  /** Stops accepting calls, notifies the client, and closes once the in-flight calls complete. */
  end(): void {
    if (this.#ending) return;
    this.#ending = true;
    if (this.#protocolVersion === 2) this.#goAway();
    this.#closeIfDone();
  }

  /** Closes immediately, even with calls in flight. */
  reset(): void {
    this.#connection.reset();
  }

  #evict(): void {
    this.#reader.stop();
    this.#connection.reset();
    this.#owner.onConnectionClosed(this);
  }

  get canPing(): boolean {
    return this.#protocolVersion === 2 && !this.#connection.closed;
  }

  get canDetectTimeout(): boolean {
    return this.#pauses === 0 && !this.#connection.isSending;
  }

  ping(): void {
    writeReplyControl(this.#connection.open(), 0, replyPingFlag);
  }

  #onStuck(): void {
    const { frameTimeoutMs } = this.#owner.options;
    const text = `incomplete request after frameTimeoutMs (${frameTimeoutMs} ms)`;
    this.#fail(new RpcError(RpcStatus.DEADLINE_EXCEEDED, text));
  }

  onDead(silentMs: number): void {
    const text = `no data from client for ${Math.round(silentMs)} ms`;
    this.#fail(new RpcError(RpcStatus.UNAVAILABLE, text));
  }

  get privileged(): boolean {
    return this.#privileged;
  }

  onAuthenticated({ privileged }: Principal): void {
    if (!privileged || this.#privileged || this.#connection.closed) return;
    this.#privileged = true;
    this.#surplus = false;
    this.#frameWatch.stop();
    this.#limits.maxBodyBytes = this.#owner.options.maxPeerRequestBytes;
    this.#owner.onPrivileged(this);
  }

  get callsRunning(): number {
    return this.#dispatch.runner.count + (this.#reader.midFrame ? 1 : 0);
  }

  get callsBegun(): number {
    return this.#dispatch.runner.begun;
  }

  /** Cumulative statistics of this connection. */
  get load(): ClientLoad {
    const { bytesRead, bytesWritten } = this.#connection.socket;
    const { origin, runner } = this.#dispatch;
    return { origin, calls: runner.begun, receivedBytes: bytesRead, sentBytes: bytesWritten };
  }

  onIdle(): void {
    this.end();
  }

  onData(chunk: Buffer): void {
    this.#dispatch.runner.chunkArrived();
    this.#keepalive.recordActivity();
    if (!this.#anyData) this.#onFirstData(chunk);
    this.#reader.push(chunk);
    if (this.#pauses !== 0) this.#connection.socket.pause();
    if (!this.#privileged) this.#frameWatch.onChunk();
    else if (this.#reader.midFrame) this.#reportProgress();
  }

  /**
   * Pings a privileged client while its request is arriving, which may take arbitrarily long. The client's own pings
   * are queued behind that request, so only ours can show it that the connection is alive.
   */
  #reportProgress(): void {
    const now = performance.now();
    if (now - this.#reportedProgressAt < progressIntervalMs || !this.canPing) return;
    this.#reportedProgressAt = now;
    this.ping();
  }

  #onFirstData(chunk: Buffer): void {
    this.#anyData = true;
    if (isTlsHello(chunk)) this.onGarbage("received a TLS handshake on a plaintext port");
  }

  onEnd(): void {
    // A v2 client never half-closes, so a FIN means it has disconnected.
    if (this.#protocolVersion === 2) {
      this.#connection.destroy(null);
      return;
    }
    this.#dispatch.onHalfClosed();
    this.end();
  }

  onClosed(error: Error | null): void {
    this.#reader.stop();
    this.#holdBody(0);
    this.#account.onClosed();
    this.#frameWatch.stop();
    this.#keepalive.stop();
    this.#idle.stop();
    if (this.#lingerTimer !== null) clearTimeout(this.#lingerTimer);
    // Dropped connections are normal; report only client errors.
    if (error !== null && !isSystemError(error)) {
      this.#owner.onError(error, { peer: this.#peer, method: "" });
    }
    const endCalls = (): void => {
      const callsRunning = this.#dispatch.runner.count;
      this.#dispatch.onClosed();
      // Canceling a call costs about as much as starting one.
      scheduler.spend(callsRunning);
      this.#owner.onConnectionClosed(this);
    };
    if (this.#privileged || scheduler.spend(0)) endCalls();
    else scheduler.wait(endCalls);
  }

  onOutputFull(full: boolean): void {
    if (!full) this.#dispatch.runner.sendReplies();
    this.#setPaused(pausedByOutput, this.#connection.outputFull);
  }

  get expectedBytes(): number {
    return this.#dispatch.expectedBytes;
  }

  onCallsFull(full: boolean): void {
    this.#setPaused(pausedByCalls, full);
  }

  onCannotReply(): void {
    this.#reader.stop();
  }

  onCallEnded(): void {
    if (this.#ending) this.#closeIfDone();
  }

  onGarbage(reason: string): void {
    this.#fail(new RpcError(RpcStatus.INVALID_ARGUMENT, reason));
  }

  onOversized(header: RequestHeader): void {
    const error = tooLarge("request", header.bodySize, this.#limits.maxBodyBytes);
    // Protocol v1 has no error replies, and the client would match the next reply to this request.
    if (header.callId === 0) this.#fail(error);
    else this.#rejectBody(header, error, 0);
  }

  admitBody(header: RequestHeader): boolean {
    const error = this.#dispatch.checkBody(header);
    if (error === null) this.#holdBody(header.bodySize);
    else this.#rejectBody(header, error, rejectedFlag);
    return error === null;
  }

  #rejectBody(header: RequestHeader, error: RpcError, flags: number): void {
    if (this.#protocolVersion !== 2) this.#detectProtocol(header.callId);
    this.#countRequest(0);
    if ((header.flags & messageFlag) !== 0) this.#dispatch.rejectMessage(header.callId, error);
    else this.#dispatch.reject(header, error, flags);
  }

  #holdBody(bytes: number): void {
    this.#account.addBytes(bytes - this.#bodyBytes);
    this.#bodyBytes = bytes;
  }

  onFrame(header: RequestHeader, bytes: Buffer, start: number, end: number): void {
    if (this.#protocolVersion !== 2) this.#detectProtocol(header.callId);
    if (this.#bodyBytes > 0) this.#holdBody(0);
    this.#countRequest(end - start);
    if (header.flags !== 0 && this.#onControl(header, bytes, start, end)) return;
    if (this.#surplus && this.#owner.methods.find(header)?.service.authenticates !== true) {
      this.#reader.stop();
      this.#connection.reset();
      return;
    }
    if (this.#ending) this.#dispatch.reject(header, shuttingDown(), rejectedFlag);
    else this.#dispatch.request(header, bytes, start, end);
  }

  /**
   * Pauses the client once its own or the shared request budget for this tick is exhausted, so that other clients and
   * timers are not starved.
   */
  #countRequest(bodyBytes: number): void {
    const bytes = this.#reader.headerBytes + bodyBytes;
    if (this.#tick !== tick.count) this.#beginTick();
    const hasCapacity =
      this.#privileged || scheduler.spend(Math.ceil((bytes + 1) / bytesPerRequest));
    if (--this.#requestsLeft <= 0 || !hasCapacity) this.#waitForTick();
  }

  #waitForTick(): void {
    this.#setPaused(pausedUntilNextTick, true);
    const resume = (): void => {
      this.#beginTick();
      this.#setPaused(pausedUntilNextTick, false);
    };
    if (this.#privileged) setImmediate(resume);
    else scheduler.wait(resume);
  }

  #beginTick(): void {
    this.#tick = tick.count;
    // Allow fewer requests per tick if the replies are large, because they pile up if the client does not read them.
    const replyShare = this.#dispatch.replyBytes / this.#owner.options.maxOutputBytes;
    this.#requestsLeft = Math.ceil(1 / (1 / maxRequestsPerTick + replyShare));
    // The expected replies of in-flight calls may already exceed a slow client's output limit.
    this.#connection.updateFull();
  }

  /** Handles a control or stream frame. Returns false if the frame starts a new call. */
  #onControl(header: RequestHeader, bytes: Buffer, start: number, end: number): boolean {
    const { flags, callId, credit } = header;
    if ((flags & (messageFlag | endFlag)) !== 0) {
      this.#dispatch.receive(header, bytes, start, end);
    } else if ((flags & cancelFlag) !== 0) this.#dispatch.cancel(callId);
    else if ((flags & creditFlag) !== 0) this.#dispatch.grant(callId, credit);
    else if ((flags & pingFlag) !== 0) {
      if (callId !== 0) writeReplyControl(this.#connection.open(), callId, 0);
    } else return (flags & pongFlag) !== 0;
    return true;
  }

  #detectProtocol(callId: number): void {
    const protocolVersion = callId === 0 ? 1 : 2;
    if (protocolVersion === this.#protocolVersion) return;
    this.#protocolVersion = protocolVersion;
    const { clientIdleTimeoutMs, v1IdleTimeoutMs } = this.#owner.options;
    this.#idle.start(protocolVersion === 2 ? clientIdleTimeoutMs : v1IdleTimeoutMs);
    if (protocolVersion === 1) return;
    this.#keepalive.start();
    if (this.#ending) this.#goAway();
    tick.work(() => this.#greet());
  }

  /**
   * Pings a new client unless a reply is already queued. The first frame reveals the server's protocol version, which
   * lets the client start pipelining.
   */
  #greet(): void {
    const { closed, position } = this.#connection;
    if (!closed && position === 0) this.ping();
  }

  /** Pauses frame delivery immediately. The socket itself is paused by `onData`, if more data arrives. */
  #setPaused(reason: number, paused: boolean): void {
    this.#pauses = paused ? this.#pauses | reason : this.#pauses & ~reason;
    if (this.#pauses !== 0) {
      this.#reader.pause();
      return;
    }
    this.#reader.resume();
    // Delivering the held frames may have paused us again; resuming the socket would then buffer without bound.
    const { socket } = this.#connection;
    if (this.#pauses === 0 && socket.isPaused()) socket.resume();
  }

  /** Resets the connection and reports `error`. */
  #fail(error: RpcError): void {
    this.#reader.stop();
    this.#connection.reset(error);
  }

  #closeIfDone(): void {
    if (this.#connection.closed || !this.#dispatch.idle) return;
    // C++ clerks treat a FIN as an empty reply, and crash on their next request.
    if (this.#protocolVersion === 2) this.#linger();
    else this.#connection.reset();
  }

  #goAway(): void {
    writeReplyControl(this.#connection.open(), 0, goAwayFlag);
  }

  /**
   * Lingers so that the client closes first. Requests sent before it saw the GOAWAY are then rejected explicitly; if
   * the server closed first, their outcome would be unknown.
   */
  #linger(): void {
    if (this.#lingerTimer !== null) return;
    this.#lingerTimer = setTimeout(() => {
      this.#reader.stop();
      this.#connection.closeAfterOutput();
    }, rpcLimits.goAwayLingerMs);
  }
}
