import type { Socket } from "node:net";
import { decodePart } from "../api/service.js";
import { RpcStatus, type RpcError } from "../api/status.js";
import { Fifo } from "../../lib/fifo.js";
import { IdleTimer, type IdleTimerOwner } from "../connection/idleTimer.js";
import { isSystemError } from "../connection/systemError.js";
import { acceptHttp2 } from "../http2/http2Connection.js";
import { MprpcController, type CallOrigin } from "../mprpcController.js";
import { rpcLimits, type RpcOptions } from "../options.js";
import { ByteWriter } from "../protobuf/byteWriter.js";
import {
  CallRunner,
  createOrigin,
  type CallRunnerOwner,
  type ProviderContext,
} from "../server/callRunner.js";
import type { AcceptedConnection, ClientLoad } from "../server/listener.js";
import type { RegisteredMethod } from "../server/methodTable.js";
import { shuttingDown, tooMuchMemory, undecodable } from "../server/serverErrors.js";
import { GrpcCall, type GrpcCallOwner } from "./grpcCall.js";
import {
  readHead,
  replyHeaders,
  statusTrailers,
  type HttpRejection,
  type RequestHead,
} from "./grpcHeaders.js";
import type {
  HeaderList,
  Http2Connection,
  Http2ConnectionOwner,
  Http2Stream,
  Http2StreamOwner,
} from "./transport.js";

export interface GrpcConnectionOwner extends ProviderContext {
  onConnectionClosed(connection: GrpcConnection): void;
}

/** A complete request that is waiting for a free call slot. */
interface WaitingRequest {
  readonly call: GrpcCall;
  readonly bytes: Buffer;
  readonly start: number;
  readonly end: number;
}

const noHeaders: HeaderList = [];

/** Discards the rest of a rejected request. */
const ignored: Http2StreamOwner = {
  onData() {},
  onEnd() {},
  onReady() {},
  onReset() {},
};

/** Drains a non-gRPC request, as web servers do, then responds with an explanatory HTTP error. */
function rejectAfterBody(stream: Http2Stream, { status, text }: HttpRejection): Http2StreamOwner {
  return {
    ...ignored,
    onData: (_bytes, start, end) => stream.consume(end - start),
    onEnd() {
      const headers = [":status", status, "content-type", "text/plain"];
      if (text === "") stream.end(headers);
      else stream.reply(headers, new ByteWriter(text.length).raw(Buffer.from(text)), noHeaders);
    },
  };
}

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
  readonly #http2: Http2Connection;
  readonly #runner: CallRunner;
  readonly #idle: IdleTimer;
  /** The last request's headers and their parsed form, cached because many clients resend the same ones. */
  #headers: HeaderList = noHeaders;
  #head: RequestHead = readHead(noHeaders);
  /** Bytes of incomplete or queued requests. */
  #heldBytes = 0;
  #callsFull = false;
  readonly #waiting = new Fifo<WaitingRequest>();

  constructor(socket: Socket, owner: GrpcConnectionOwner) {
    this.#owner = owner;
    const { options } = owner;
    this.options = options;
    this.#socket = socket;
    this.#peer = `${socket.remoteAddress ?? "?"}:${socket.remotePort ?? 0}`;
    this.#origin = {
      ...createOrigin(socket, this.#peer),
      isOutputFull: () => this.outputOverLimit,
      whenFlushed: (callback) => this.#runner.afterReplies(() => this.#http2.whenFlushed(callback)),
    };
    this.#runner = new CallRunner(this.#peer, owner, this);
    this.#idle = new IdleTimer(this);
    this.#idle.start(options.firstRequestTimeoutMs);
    const limits = {
      ...options,
      maxStreams: options.maxCallsInFlight + options.maxStreams + rpcLimits.maxWaitingCalls,
      windowBytes: options.streamWindowBytes,
    };
    this.#http2 = acceptHttp2(socket, this, limits);
  }

  end(): void {
    this.#http2.end();
  }

  /**
   * Fails the in-flight calls with a status, then closes. If the connection simply closed, some clients would report
   * INTERNAL.
   */
  reset(): void {
    if (!this.#runner.endAll(shuttingDown())) {
      this.#http2.destroy();
      return;
    }
    setTimeout(() => this.#http2.destroy(), rpcLimits.goAwayLingerMs).unref();
  }

  get load(): ClientLoad {
    const { bytesRead, bytesWritten } = this.#socket;
    const { begun: calls } = this.#runner;
    return { origin: this.#origin, calls, receivedBytes: bytesRead, sentBytes: bytesWritten };
  }

  get callsRunning(): number {
    return this.#runner.count;
  }

  get callsBegun(): number {
    return this.#runner.begun;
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
    const { path, timeoutMs, metadata, rejection } = this.#head;
    if (rejection !== null) return rejectAfterBody(stream, rejection);
    const offered = this.#find(path);
    const controller = new MprpcController();
    if (offered === null) {
      controller.setFailed(`unknown method ${path}`, RpcStatus.UNIMPLEMENTED);
      stream.end([...replyHeaders, ...statusTrailers(controller, this.options.maxHeaderBytes)]);
      return ignored;
    }
    controller.metadata = metadata;
    controller.origin = this.#origin;
    const call = new GrpcCall(this, stream, offered, controller, timeoutMs);
    if (call.stream?.requests) this.#begin(call, null, 0);
    return call;
  }

  #find(path: string): RegisteredMethod | null {
    const { methods } = this.#owner;
    // Older clients use the v1alpha name of the reflection service, which is otherwise identical.
    return (
      methods.findPath(path) ??
      methods.findPath(path.replace(".reflection.v1alpha.", ".reflection.v1."))
    );
  }

  onRequested(call: GrpcCall, bytes: Buffer, start: number, end: number): void {
    if (!this.#callsFull) {
      this.#decode(call, bytes, start, end);
      return;
    }
    this.#waiting.push({ call, bytes, start, end });
    if (!this.hold(end - start)) this.onBroken(call, tooMuchMemory());
  }

  #decode(call: GrpcCall, bytes: Buffer, start: number, end: number): void {
    let request: unknown;
    try {
      request = decodePart(call.offered.method.request, bytes, start, end);
    } catch (error) {
      this.onBroken(call, undecodable(error));
      return;
    }
    this.#begin(call, request, end - start);
  }

  /** Starts the call's handler, unless a limit rejects it. */
  #begin(call: GrpcCall, request: unknown, requestBytes: number): void {
    const { offered } = call;
    const rejection =
      this.#runner.checkAdmission(offered) ??
      (offered.streams ? this.#runner.checkStreamAdmission(offered, requestBytes) : null);
    if (rejection !== null) {
      this.onBroken(call, rejection);
      return;
    }
    call.begun = true;
    call.requestBytes = requestBytes;
    this.#runner.add(call);
    if (call.timeoutMs < Infinity) {
      this.#runner.chunkArrived();
      this.#runner.setDeadline(call.controller, call.timeoutMs);
    }
    this.#runner.run(call, request);
  }

  onBroken(call: GrpcCall, error: RpcError): void {
    call.controller.setThrown(error);
    if (call.begun) {
      this.#runner.endEarly(call);
      return;
    }
    call.replied = true;
    this.#runner.countRejected(call.offered, error);
    call.writeStatus();
    call.releaseBuffers();
  }

  onCanceled(call: GrpcCall): void {
    if (call.begun) this.#runner.cancel(call);
    else call.replied = true;
  }

  hold(bytes: number): boolean {
    this.#heldBytes += bytes;
    return this.#heldBytes <= rpcLimits.maxWaitingRequestBytes;
  }

  onDone(call: GrpcCall, response: unknown): void {
    this.#runner.onDone(call, response);
  }

  get outputOverLimit(): boolean {
    return this.#http2.outputFull;
  }

  onDrain(): void {
    this.#runner.sendReplies();
  }

  sendReply(call: GrpcCall, response: unknown): void {
    call.sendReply(response);
  }

  writeStatus(call: GrpcCall): void {
    call.writeStatus();
  }

  rejectStarted(call: GrpcCall, error: RpcError): void {
    call.controller.setThrown(error);
    call.writeStatus();
    this.#runner.release(call);
  }

  report(call: GrpcCall, error: unknown): void {
    this.#runner.report(call, error);
  }

  onCallsFull(full: boolean): void {
    this.#callsFull = full;
    while (!this.#callsFull) {
      const next = this.#waiting.shift();
      if (next === undefined) return;
      const { call, bytes, start, end } = next;
      this.hold(start - end);
      if (!call.replied) this.#decode(call, bytes, start, end);
    }
  }

  onCallEnded(call: GrpcCall): void {
    call.releaseBuffers();
  }

  onClosed(error: Error | null): void {
    this.#idle.stop();
    // Dropped connections are normal; report only client errors.
    if (error !== null && !isSystemError(error)) {
      this.#owner.onError(error, { peer: this.#peer, method: "" });
    }
    this.#runner.onClosed();
    this.#owner.onConnectionClosed(this);
  }
}
