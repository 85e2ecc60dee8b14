import type { Socket } from "node:net";
import { RpcError, RpcStatus } from "../status.js";
import { DeadlineTimer } from "../connection/deadlineTimer.js";
import { IdleTimer, type IdleTimerOwner } from "../connection/idleTimer.js";
import { isSystemError } from "../connection/systemError.js";
import { acceptHttp } from "../http/http1Connection.js";
import { HttpGateway, type HttpSettings } from "../http/httpGateway.js";
import { MprpcController, type CallOrigin } from "../mprpcController.js";
import { rpcLimits, type RpcOptions } from "../options.js";
import { Account, unauthenticatedLimits } from "../server/admission.js";
import { decoded } from "../server/decodeRequest.js";
import {
  CallRunner,
  createOrigin,
  type CallRunnerOwner,
  type ProviderContext,
} from "../server/callRunner.js";
import type { AcceptedConnection, ClientLoad } from "../server/listener.js";
import type { RegisteredMethod } from "../server/methodTable.js";
import { fitRejection } from "../server/replyLimits.js";
import { ServerCalls } from "../server/serverCall.js";
import { deadlineExceeded, shuttingDown } from "../server/serverErrors.js";
import { GrpcCall, ignored, type GrpcCallOwner } from "./grpcCall.js";
import { checkHead, readHead, replyHeaders, type RequestHead } from "./grpcHeaders.js";
import { formatStatus } from "./grpcStatus.js";
import {
  Http2Error,
  type HeaderList,
  type Http2Connection,
  type Http2ConnectionOwner,
  type Http2Stream,
  type Http2StreamOwner,
} from "./transport.js";
import { WaitingCalls } from "./waitingCalls.js";

export interface GrpcConnectionOwner extends ProviderContext {
  readonly http: HttpSettings;
  onConnectionClosed(connection: GrpcConnection): void;
}

/** Includes the streams whose request is incomplete or whose response is unread, which are not calls in flight. */
const maxUnauthenticatedStreams = unauthenticatedLimits.maxCalls + unauthenticatedLimits.maxStreams;

const noHeaders: HeaderList = [];

/** The server side of one gRPC connection. As with mprpc, a `CallRunner` executes the calls. */
export class GrpcConnection
  implements
    AcceptedConnection,
    Http2ConnectionOwner,
    GrpcCallOwner,
    CallRunnerOwner,
    IdleTimerOwner
{
  /**
   * gRPC clients authenticate per call, through metadata. A connection is never privileged, because a proxy may
   * multiplex many clients over it.
   */
  readonly privileged = false;
  readonly options: RpcOptions;
  readonly #owner: GrpcConnectionOwner;
  readonly #socket: Socket;
  readonly #peer: string;
  readonly #origin: CallOrigin;
  #http2: Http2Connection;
  /** Serves the requests that are not gRPC. Null until the first one. */
  #gateway: HttpGateway | null = null;
  readonly account: Account;
  readonly runner: CallRunner;
  readonly #idle: IdleTimer;
  /** The last request's headers and their parsed form, cached because many clients resend the same ones. */
  #headers: HeaderList = noHeaders;
  #head: RequestHead = readHead(noHeaders);
  readonly waiting: WaitingCalls<GrpcCall>;
  /** The calls with a deadline that have not begun. The `CallRunner` watches the deadlines of the others. */
  readonly #pending = new ServerCalls();
  readonly #deadlines = new DeadlineTimer((now) => this.#expirePending(now));
  /** Advertised to the client. The kind of a call is not known in advance, so all of them may be streaming calls. */
  readonly #maxStreams: number;

  constructor(socket: Socket, owner: GrpcConnectionOwner) {
    this.#owner = owner;
    const { options } = owner;
    this.options = options;
    this.#socket = socket;
    this.#peer = `${socket.remoteAddress ?? "?"}:${socket.remotePort ?? 0}`;
    this.#origin = {
      ...createOrigin(socket, this.#peer),
      whenFlushed: (callback) => this.runner.afterReplies(() => this.#whenFlushed(callback)),
    };
    const account = new Account(owner.limits, owner.authenticate, () => {
      this.#http2.destroy();
      owner.onConnectionClosed(this);
    });
    this.account = account;
    this.runner = new CallRunner(this.#peer, owner, this, account);
    this.waiting = new WaitingCalls(owner.limits);
    this.#maxStreams = options.maxCallsInFlight + options.maxStreams + rpcLimits.maxWaitingCalls;
    this.#idle = new IdleTimer(this);
    this.#idle.start(options.firstRequestTimeoutMs);
    const limits = {
      ...options,
      get maxOutputBytes() {
        return account.outputLimits.maxOutputBytes;
      },
      maxStreams: this.#maxStreams,
      windowBytes: options.streamWindowBytes,
    };
    this.#http2 = acceptHttp(socket, this, limits, (chosen) => (this.#http2 = chosen));
    account.open(this.#origin);
  }

  #whenFlushed(callback: () => void): void {
    if (this.#gateway === null) this.#http2.whenFlushed(callback);
    else this.#gateway.afterReplies(() => this.#http2.whenFlushed(callback));
  }

  end(): void {
    this.#http2.end();
  }

  /**
   * Fails the in-flight calls with a status, then closes. If the connection simply closed, some clients would report
   * INTERNAL.
   */
  reset(): void {
    const waiting = this.waiting.all();
    for (const call of waiting) this.onBroken(call, shuttingDown());
    if (!this.runner.endAll(shuttingDown()) && waiting.length === 0) {
      this.#http2.destroy();
      return;
    }
    setTimeout(() => this.#http2.destroy(), rpcLimits.goAwayLingerMs).unref();
  }

  get load(): ClientLoad {
    const { bytesRead, bytesWritten } = this.#socket;
    const { begun: calls } = this.runner;
    return { origin: this.#origin, calls, receivedBytes: bytesRead, sentBytes: bytesWritten };
  }

  get callsRunning(): number {
    return this.runner.count + this.waiting.count;
  }

  get callsBegun(): number {
    return this.runner.begun;
  }

  onIdle(): void {
    this.end();
  }

  onRequest(stream: Http2Stream, headers: HeaderList): Http2StreamOwner {
    if (headers !== this.#headers) {
      if (this.#headers === noHeaders) this.#idle.start(this.options.clientIdleTimeoutMs);
      this.#headers = headers;
      this.#head = readHead(headers);
    }
    const { path, timeoutMs, metadata, isGrpc } = this.#head;
    const controller = new MprpcController();
    controller.metadata = metadata;
    controller.origin = this.#origin;
    const authError = this.account.authenticate(controller);
    if (!this.account.isAuthenticated && this.#http2.streams > maxUnauthenticatedStreams) {
      if (isGrpc && authError !== null) this.#reject(stream, authError);
      else stream.reset(Http2Error.REFUSED_STREAM);
      return ignored;
    }
    if (!isGrpc) {
      this.#gateway ??= new HttpGateway(this.#owner.http, this, this.#owner, this.#peer);
      return this.#gateway.onRequest(stream, headers, controller);
    }
    const offered = this.#find(path);
    if (offered === null) {
      this.#reject(stream, new RpcError(RpcStatus.UNIMPLEMENTED, `unknown method ${path}`));
      return ignored;
    }
    const error = checkHead(this.#head);
    if (error !== null) {
      this.runner.countRejected(offered, error);
      this.#reject(stream, error);
      return ignored;
    }
    const call = new GrpcCall(this, stream, offered, controller, this.#head, authError);
    if (timeoutMs < Infinity) {
      const now = performance.now();
      controller.deadline = now + timeoutMs;
      this.#pending.add(call);
      this.#deadlines.watch(controller.deadline, now);
    }
    call.advance();
    return call;
  }

  #reject(stream: Http2Stream, error: RpcError): void {
    const trailers = formatStatus(fitRejection(error, this.maxReplyHeaderBytes));
    stream.end([...replyHeaders, "grpc-accept-encoding", "gzip", ...trailers]);
  }

  /** Returns the earliest remaining deadline. */
  #expirePending(now: number): number {
    let earliest = Infinity;
    this.#pending.forEach((call) => {
      const { deadline } = call.controller;
      if (deadline > now) earliest = Math.min(earliest, deadline);
      else (call as GrpcCall).onBadFrame(deadlineExceeded());
    });
    return earliest;
  }

  /** Call only for a call that has not begun. */
  #removePending(call: GrpcCall): void {
    if (this.#pending.has(call)) this.#pending.remove(call);
  }

  get maxReplyHeaderBytes(): number {
    return Math.min(this.options.maxHeaderBytes, this.#http2.peerMaxHeaderBytes ?? Infinity);
  }

  #find(path: string): RegisteredMethod | null {
    const { methods } = this.#owner;
    // Older clients use the v1alpha name of the reflection service, which is otherwise identical.
    return (
      methods.findPath(path) ??
      methods.findPath(path.replace(".reflection.v1alpha.", ".reflection.v1."))
    );
  }

  admit(call: GrpcCall, requestBytes: number): boolean {
    const { offered } = call;
    const isAvailable =
      this.runner.hasCapacity(offered, requestBytes) &&
      this.account.canDecode(requestBytes + call.overheadBytes) &&
      // The handlers of canceled streams may still be running.
      (!offered.streams || this.runner.count < this.#maxStreams);
    return this.waiting.admit(call, call.slot, isAvailable);
  }

  onOpened(call: GrpcCall): void {
    this.#begin(call, null, 0);
  }

  onRequested(call: GrpcCall, bytes: Buffer, start: number, end: number): void {
    const { method, longLived } = call.offered;
    let request: unknown;
    try {
      request = this.runner.decode(method.request, bytes, start, end, longLived);
    } catch (error) {
      this.onBroken(call, error as RpcError);
      return;
    }
    call.overheadBytes += decoded.bytes - (end - start);
    this.#begin(call, request, end - start);
  }

  /** Starts the call's handler, unless a limit rejects it. */
  #begin(call: GrpcCall, request: unknown, requestBytes: number): void {
    const { offered } = call;
    const rejection =
      this.runner.checkAdmission(offered, call.authError) ??
      (offered.streams ? this.runner.checkStreamMethod(offered) : null) ??
      this.account.checkDecoded(requestBytes + call.overheadBytes);
    if (rejection !== null) {
      this.onBroken(call, rejection);
      return;
    }
    this.#removePending(call);
    call.begun = true;
    call.requestBytes = requestBytes;
    this.runner.add(call);
    this.runner.watchDeadline(call.controller);
    this.runner.run(call, request);
  }

  onBroken(call: GrpcCall, error: RpcError): void {
    call.controller.setThrown(error);
    if (call.begun) {
      this.runner.endEarly(call);
      return;
    }
    call.replied = true;
    this.#removePending(call);
    this.runner.countRejected(call.offered, error);
    call.writeStatus();
    call.releaseBuffers();
  }

  onCanceled(call: GrpcCall): void {
    if (call.begun) return this.runner.cancel(call);
    call.replied = true;
    this.#removePending(call);
  }

  hold(bytes: number): RpcError | null {
    this.account.addBytes(bytes);
    return bytes < 0 ? null : this.account.checkBytes(0);
  }

  onDone(call: GrpcCall, response: unknown): void {
    this.runner.onDone(call, response);
  }

  get outputOverLimit(): boolean {
    return this.#http2.outputFull || this.#gateway?.outputFull === true;
  }

  onDrain(): void {
    this.runner.sendReplies();
  }

  sendHeaders(call: GrpcCall): void {
    call.sendHeaders();
  }

  sendReply(call: GrpcCall, response: unknown): void {
    call.sendReply(response);
  }

  writeStatus(call: GrpcCall): void {
    call.writeStatus();
    call.releaseBuffers();
  }

  report(call: GrpcCall, error: unknown): void {
    this.runner.report(call, error);
  }

  onCallEnded(call: GrpcCall): void {
    call.releaseBuffers();
  }

  onClosed(error: Error | null): void {
    this.#idle.stop();
    this.#deadlines.clear();
    this.account.onClosed();
    // Dropped connections are normal; report only client errors.
    if (error !== null && !isSystemError(error)) {
      this.#owner.onError(error, { peer: this.#peer, method: "" });
    }
    this.runner.onClosed();
    this.#owner.onConnectionClosed(this);
  }
}
