import { connect, constants, type ClientHttp2Session, type OutgoingHttpHeaders } from "node:http2";
import type { Socket } from "node:net";
import { TLSSocket } from "node:tls";
import { RpcError, RpcStatus } from "../status.js";
import type { ChannelConnection, ChannelConnectionOwner } from "../client/channel.js";
import type { ClientCall } from "../client/clientCall.js";
import { IdleTimer, type IdleTimerOwner } from "../connection/idleTimer.js";
import { Keepalive, type KeepaliveOwner } from "../connection/keepalive.js";
import { unavailable } from "../connection/systemError.js";
import { rpcLimits, type RpcOptions } from "../options.js";
import { tlsErrorText } from "../tls/tlsError.js";
import { GrpcClientCall, type GrpcClientCallOwner } from "./grpcClientCall.js";

/** The largest flow-control window, and the largest stream ID (RFC 9113, 6.9.1 and 5.1.1). */
const maxInt31 = 2 ** 31 - 1;

/**
 * A client's HTTP/2 connection to a gRPC server. No call is sent before the server's SETTINGS arrive, so that calls to
 * a server that does not speak HTTP/2, or that rejects the client's certificate, are known not to have been executed.
 */
export class GrpcClientConnection
  implements ChannelConnection, GrpcClientCallOwner, KeepaliveOwner, IdleTimerOwner
{
  readonly isNegotiating = false;
  readonly closedToCancel = false;
  readonly session: ClientHttp2Session;
  readonly commonHeaders: OutgoingHttpHeaders;
  readonly compression: "gzip" | undefined;
  lost: RpcError | null = null;
  callsBegun = 0;
  readonly #socket: Socket;
  readonly #owner: ChannelConnectionOwner;
  readonly #calls = new Set<GrpcClientCall>();
  readonly #keepalive: Keepalive;
  readonly #idle = new IdleTimer(this);
  /** Null once the server's SETTINGS have arrived. */
  #handshakeTimer: NodeJS.Timeout | null;
  #maxCalls = 0;
  #retired = false;
  #bytesReadAtPing = 0;

  constructor(
    socket: Socket,
    owner: ChannelConnectionOwner,
    authority: string,
    compression: "gzip" | undefined,
  ) {
    this.#socket = socket;
    this.#owner = owner;
    this.compression = compression;
    this.commonHeaders = {
      ":method": "POST",
      ":scheme": socket instanceof TLSSocket ? "https" : "http",
      ":authority": authority,
      "content-type": "application/grpc",
      te: "trailers",
      "grpc-accept-encoding": "gzip",
      ...(compression && { "grpc-encoding": compression }),
    };
    // These run before node:http2's own listeners, which report a lost connection as a reset of each stream.
    socket.on("error", (error) => this.#onClosed(error));
    socket.on("close", () => this.#onClosed(null));
    this.session = openSession(socket, owner.options)
      .on("error", (error) => this.#onClosed(error))
      .on("close", () => this.#onClosed(null))
      .on("remoteSettings", ({ maxConcurrentStreams }) => this.#onSettings(maxConcurrentStreams))
      .on("goaway", (code, lastStreamId, data) => this.#onGoAway(code, lastStreamId, data));

    const { connectTimeoutMs, keepaliveMs, keepaliveTimeoutMs, idleTimeoutMs } = owner.options;
    const giveUp = (): void => {
      if (this.#handshakeTimer !== null)
        this.#onClosed(new Error(`timed out after ${connectTimeoutMs} ms`));
    };
    // After a process pause, timers fire before socket events.
    this.#handshakeTimer = setTimeout(() => setImmediate(giveUp), connectTimeoutMs);
    this.#keepalive = new Keepalive(this, keepaliveMs, keepaliveTimeoutMs);
    this.#keepalive.start();
    this.#idle.start(idleTimeoutMs);
  }

  get options(): RpcOptions {
    return this.#owner.options;
  }

  get address(): string {
    return this.#owner.address;
  }

  get hasCapacity(): boolean {
    return this.#calls.size < this.#maxCalls && !this.#retired && !this.session.destroyed;
  }

  send(call: ClientCall, now: number): void {
    let sent: GrpcClientCall;
    try {
      sent = new GrpcClientCall(this, call, now);
    } catch (error) {
      call.failWith(error, true);
      return;
    }
    this.#calls.add(sent);
    this.callsBegun++;
    if (this.#calls.size === 1) this.#socket.ref();
    if (call.id === maxInt31) this.drain();
  }

  forEachCall(visit: (call: ClientCall) => void): void {
    for (const { call } of this.#calls) visit(call);
  }

  drain(): void {
    this.#retire(null);
  }

  destroy(error: RpcError): void {
    if (this.lost !== null) return;
    this.lost = error;
    this.#stopHandshakeTimer();
    this.#keepalive.stop();
    this.#idle.stop();
    this.session.destroy();
    this.#socket.destroy();
    for (const call of this.#calls)
      call.end({ status: error.status, errorText: error.message, details: error.details });
    this.#owner.onLost(this, error, this.callsBegun > 0);
  }

  onActivity(): void {
    this.#keepalive.recordActivity();
  }

  onRefused(call: ClientCall): boolean {
    return !call.retried && this.#owner.onRejected(call);
  }

  onStreamEnded(call: GrpcClientCall): void {
    this.#calls.delete(call);
    this.#onCapacityChanged();
  }

  get canPing(): boolean {
    return this.#calls.size > 0 && !this.session.destroyed;
  }

  /** Any frame shows that the server is alive, such as the window updates for an upload that delays the ping. */
  get canDetectTimeout(): boolean {
    return this.#socket.bytesRead === this.#bytesReadAtPing;
  }

  ping(): void {
    this.#bytesReadAtPing = this.#socket.bytesRead;
    this.session.ping(() => {});
  }

  onDead(silentMs: number): void {
    const text = `${this.address} sent nothing for ${Math.round(silentMs)} ms and did not respond to a ping`;
    this.destroy(new RpcError(RpcStatus.UNAVAILABLE, text));
  }

  get callsRunning(): number {
    return this.#calls.size;
  }

  onIdle(): void {
    this.drain();
  }

  #onSettings(maxConcurrentStreams = Infinity): void {
    if (this.session.destroyed) return;
    // Only the windows of the streams apply backpressure.
    if (this.#handshakeTimer !== null) this.session.setLocalWindowSize(maxInt31);
    this.#stopHandshakeTimer();
    this.#maxCalls = Math.min(maxConcurrentStreams, this.options.maxCallsInFlight);
    this.#onCapacityChanged();
  }

  #stopHandshakeTimer(): void {
    if (this.#handshakeTimer !== null) clearTimeout(this.#handshakeTimer);
    this.#handshakeTimer = null;
  }

  /** Sends queued calls. Then unrefs an idle connection, or closes it if it is draining. */
  #onCapacityChanged(): void {
    if (this.hasCapacity) this.#owner.onDrain();
    if (this.#calls.size > 0) return;
    if (this.#retired) this.destroy(new RpcError(RpcStatus.UNAVAILABLE, "idle connection closed"));
    else if (this.#maxCalls > 0) this.#socket.unref();
    else this.#socket.ref();
  }

  #onGoAway(code: number, lastStreamId: number, data: Buffer | undefined): void {
    const reason = data?.toString("utf8", 0, 200) ?? "";
    const hint = reason === "too_many_pings" ? "; increase keepaliveMs" : "";
    const text = `${this.address} sent GOAWAY with error code ${code}${reason && `: ${reason}`}${hint}`;
    const error = new RpcError(RpcStatus.UNAVAILABLE, text);
    // Retiring a connection that carried no call would reconnect without a backoff, possibly forever.
    if (this.callsBegun > 0) this.#retire(error);
    for (const sent of this.#calls) if (sent.call.id > lastStreamId) sent.refuse();
    if (this.callsBegun === 0 || code !== constants.NGHTTP2_NO_ERROR) this.destroy(error);
  }

  #retire(error: RpcError | null): void {
    if (this.#retired || this.lost !== null) return;
    this.#retired = true;
    this.#owner.onRetired(this, error);
    this.#onCapacityChanged();
  }

  #onClosed(cause: Error | null): void {
    if (this.#handshakeTimer === null) {
      this.destroy(unavailable(`connection to ${this.address}`, cause ?? "closed by the server"));
      return;
    }
    const hint = this.#socket instanceof TLSSocket ? "another certificate" : "TLS";
    const reason = cause === null ? "closed by the server" : tlsErrorText(cause);
    const text = `HTTP/2 handshake with ${this.address}: ${reason} (is it a gRPC server, and does it require ${hint}?)`;
    this.destroy(new RpcError(RpcStatus.UNAVAILABLE, text, { cause }));
  }
}

function openSession(socket: Socket, options: RpcOptions): ClientHttp2Session {
  // Lenient, because calls enforce `maxHeaderBytes` themselves, with a better message.
  const maxHeaderListSize = 4 * options.maxHeaderBytes;
  // The URL is not used: the socket is already connected, and each request names its scheme and authority.
  return connect("http://localhost", {
    createConnection: () => socket,
    settings: {
      enablePush: false,
      initialWindowSize: options.streamWindowBytes,
      maxHeaderListSize,
    },
    maxHeaderListPairs: 2 * rpcLimits.maxHeaderEntries,
    maxSendHeaderBlockLength: maxHeaderListSize,
    // In MB. The default would reset new streams while 10 MB of requests wait for flow control.
    maxSessionMemory: maxInt31,
  });
}
