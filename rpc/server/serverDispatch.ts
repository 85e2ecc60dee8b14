import type { Connection } from "../connection/connection.js";
import {
  endFlag,
  messageFlag,
  notifyFlag,
  rejectedFlag,
  type RequestHeader,
} from "../frames/framing.js";
import { V1Connection } from "../v1/v1Connection.js";
import type { RegisteredMethod } from "./methodTable.js";
import { MprpcController, type CallOrigin } from "../mprpcController.js";
import type { Principal } from "../peerIdentity.js";
import {
  CallRunner,
  createOrigin,
  type CallRunnerOwner,
  type ProviderContext,
} from "./callRunner.js";
import { oneWayId, v1Id, ServerCall, type ServerCallOwner } from "./serverCall.js";
import { checkSize, type Account } from "./admission.js";
import { bytesPerField, decoded } from "./decodeRequest.js";
import { ServerReplies } from "./serverReplies.js";
import { creditOverflow, StreamingCalls } from "./streamingCalls.js";
import { RpcError, RpcStatus } from "../status.js";

export interface ServerDispatchOwner {
  /** Backpressure signal: stop dispatching requests while `full` is true. */
  onCallsFull(full: boolean): void;
  /** Stop dispatching requests: the connection is reset after the pending replies are sent. */
  onCannotReply(): void;
  /** Called when a call completes, after its reply, if any, has been queued. */
  onCallEnded(): void;
  /** Called when the client has authenticated. */
  onAuthenticated(principal: Principal): void;
}

/** Dispatches an mprpc connection's requests to its `CallRunner`, and encodes the results as replies. */
export class ServerDispatch implements ServerCallOwner, CallRunnerOwner {
  readonly #context: ProviderContext;
  readonly #owner: ServerDispatchOwner;
  readonly #connection: Connection;
  readonly #peer: string;
  readonly origin: CallOrigin;
  readonly #account: Account;
  readonly #runner: CallRunner;
  readonly #streams: StreamingCalls;
  readonly #replies: ServerReplies;
  /** Null until a protocol v1 request arrives. */
  #v1: V1Connection<ServerCall> | null = null;

  /** `peer` is the client's address and port. */
  constructor(
    connection: Connection,
    peer: string,
    context: ProviderContext,
    owner: ServerDispatchOwner,
    account: Account,
  ) {
    this.#account = account;
    this.#context = context;
    this.#owner = owner;
    this.#connection = connection;
    this.#peer = peer;
    this.origin = {
      ...createOrigin(connection.socket, peer),
      authenticate: (principal) => this.#authenticated(principal),
      whenFlushed: (callback) => this.#runner.afterReplies(() => connection.whenFlushed(callback)),
    };
    this.#runner = new CallRunner(peer, context, this, account);
    const { options } = context;
    const replyLimits = {
      maxHeaderBytes: options.maxHeaderBytes,
      maxBodyBytes: options.maxReplyBytes,
    };
    this.#replies = new ServerReplies(connection, replyLimits, this.#runner);
    this.#streams = new StreamingCalls(connection, {
      options,
      replyLimits,
      runner: this.#runner,
      replies: this.#replies,
    });
  }

  get callsRunning(): number {
    return this.#runner.count;
  }

  get callsBegun(): number {
    return this.#runner.begun;
  }

  /** An estimate of the next reply's size. */
  get replyBytes(): number {
    return this.#replies.replyBytes;
  }

  /** Estimated total size of the replies to in-flight calls. */
  get expectedBytes(): number {
    return this.#runner.inFlight * this.#replies.replyBytesSeen;
  }

  /** True if no call is in flight and no reply is pending. */
  get idle(): boolean {
    return this.#runner.count === 0 && this.#v1?.idle !== false;
  }

  get outputOverLimit(): boolean {
    return this.#connection.outputOverLimit;
  }

  /** Call before dispatching the requests in a new chunk. */
  chunkArrived(): void {
    this.#runner.chunkArrived();
  }

  /** Dispatches a request. As with `FrameSink.onFrame`, the arguments are valid only during the call. */
  request(header: RequestHeader, bytes: Buffer, start: number, end: number): void {
    const callId = getCallId(header);
    const offered = this.#context.methods.find(header);
    if (offered === null) this.#reject(callId, this.#unknownMethod(header));
    else this.#start(offered, callId, header, bytes, start, end);
  }

  /** Returns the error that prevents buffering the body of this frame, or null. */
  checkBody(header: RequestHeader): RpcError | null {
    const { bodySize, callId, flags } = header;
    const stream = (flags & messageFlag) === 0 ? null : this.#streams.find(callId);
    const authError =
      stream === null
        ? this.#account.authenticate(this.#createController(header))
        : stream.authError;
    const offered = stream?.offered ?? this.#context.methods.find(header);
    const error = checkSize(offered, authError, bodySize) ?? this.#account.checkBytes(bodySize);
    if (error !== null && offered !== null && stream === null)
      this.#runner.countRejected(offered, error);
    return error;
  }

  /** Rejects a request without invoking a handler. */
  reject(header: RequestHeader, error: RpcError, flags = 0): void {
    this.#reject(getCallId(header), error, flags);
  }

  /** Handles a client's cancellation. The call may already have completed. */
  cancel(callId: number): void {
    const call = this.#runner.find(callId);
    if (call !== null) this.#runner.cancel(call);
  }

  /** Sends the replies deferred by output backpressure. */
  sendReplies(): void {
    this.#runner.sendReplies();
  }

  /** Handles a grant of `credit` more bytes for a reply stream. */
  grant(callId: number, credit: number): void {
    const replies = this.#streams.find(callId)?.stream?.replies;
    if (replies?.grant(credit) === false) this.#breakStream(callId, creditOverflow());
  }

  /** Handles a request-stream frame: a message, the end of the stream, or both. */
  receive(header: RequestHeader, bytes: Buffer, start: number, end: number): void {
    const { callId, flags } = header;
    const call = this.#streams.find(callId);
    const requests = call?.stream?.requests;
    // Frames may still be in flight after the call has completed.
    if (!requests || call?.replied) return;
    if ((flags & messageFlag) !== 0) {
      const error = requests.receive(bytes, start, end);
      if (error !== null) this.#breakStream(callId, error);
    }
    if ((flags & endFlag) !== 0) requests.messages.end();
  }

  /** Fails a stream whose next request is not accepted. */
  rejectMessage(callId: number, error: RpcError): void {
    const requests = this.#streams.find(callId)?.stream?.requests ?? null;
    if (requests !== null) this.#breakStream(callId, error);
  }

  /** Fails a stream because of a client error. */
  #breakStream(callId: number, error: RpcError): void {
    const call = this.#streams.find(callId);
    if (call === null || call.replied) return;
    call.controller.setThrown(error);
    this.#runner.endEarly(call);
  }

  /** The client has sent a FIN, but may still read replies. */
  onHalfClosed(): void {
    this.#v1?.onHalfClosed();
  }

  /** Cancels all calls after the connection has closed. */
  onClosed(): void {
    this.#v1?.onClosed();
    this.#runner.onClosed();
  }

  onDone(call: ServerCall, response: unknown): void {
    if (call.callId !== v1Id) {
      this.#runner.onDone(call, response);
      return;
    }
    this.#runner.reportFault(call);
    this.#v1?.sendReply(call, response);
  }

  sendReply(call: ServerCall, response: unknown): void {
    this.#replies.sendReply(call, response, this.#runner.count === 1);
  }

  sendHeaders(call: ServerCall): void {
    this.#replies.sendHeaders(call, true);
  }

  writeStatus(call: ServerCall): void {
    this.#replies.writeStatus(call);
  }

  rejectStarted(call: ServerCall, error: RpcError): void {
    if (call.callId === v1Id) {
      this.#v1?.reject(call);
      return;
    }
    this.#reject(call.callId, error, rejectedFlag);
    this.#runner.release(call);
  }

  onCallsFull(full: boolean): void {
    this.#owner.onCallsFull(full);
  }

  onCallEnded(call: ServerCall): void {
    if (call.stream !== null) this.#streams.remove(call);
    this.#owner.onCallEnded();
  }

  #unknownMethod(header: RequestHeader): RpcError {
    const { serviceName, methodName } = header;
    const { methods, rejectUnknownService } = this.#context;
    if (methods.hasService(serviceName))
      return new RpcError(
        RpcStatus.UNIMPLEMENTED,
        `service ${serviceName} has no method ${methodName}`,
      );
    return (
      rejectUnknownService?.(serviceName) ??
      new RpcError(RpcStatus.UNIMPLEMENTED, `unknown service ${serviceName}`)
    );
  }

  #start(
    offered: RegisteredMethod,
    callId: number,
    header: RequestHeader,
    bytes: Buffer,
    start: number,
    end: number,
  ): void {
    const streamRejection = !offered.streams
      ? null
      : (this.#streams.checkRequest(offered, callId, header.credit) ??
        this.#runner.checkStreamMethod(offered) ??
        this.#runner.checkStreamAdmission(header.bodySize));
    if (streamRejection !== null) {
      this.#rejectCall(offered, callId, streamRejection);
      return;
    }
    const controller = this.#createController(header);
    const authError = this.#account.authenticate(controller);
    const { bodySize, metadata } = header;
    const rejection =
      checkSize(offered, authError, bodySize) ?? this.#runner.checkAdmission(offered, authError);
    if (rejection !== null) {
      this.#rejectCall(offered, callId, rejection, rejectedFlag);
      return;
    }
    let request: unknown;
    try {
      request = this.#runner.decode(offered.request, bytes, start, end, offered.longLived);
    } catch (error) {
      this.#rejectCall(offered, callId, error as RpcError);
      return;
    }
    const call = new ServerCall(this, offered, callId, controller, bodySize);
    call.authError = authError;
    call.overheadBytes =
      decoded.bytes - bodySize + metadata.keptBytes + metadata.count * bytesPerField;
    const excess = this.#account.checkBytes(bodySize + call.overheadBytes);
    if (excess !== null) {
      this.#rejectCall(offered, callId, excess, rejectedFlag);
      return;
    }
    this.#begin(call, header);
    this.#runner.run(call, request);
  }

  #authenticated(principal: Principal): void {
    this.origin.principal = principal;
    this.#account.onAuthenticated(principal.privileged);
    this.#owner.onAuthenticated(principal);
  }

  #createController({ callId, metadata }: RequestHeader): MprpcController {
    const controller = new MprpcController();
    controller.metadata = metadata.keep();
    controller.origin = callId === 0 ? this.#v1Connection().origin : this.origin;
    return controller;
  }

  #begin(call: ServerCall, { timeoutMs, credit }: RequestHeader): void {
    this.#runner.add(call);
    if (call.callId === v1Id) {
      this.#v1Connection().begin(call);
      return;
    }
    if (timeoutMs > 0) this.#runner.setDeadline(call.controller, timeoutMs);
    if (call.callId === oneWayId) call.replied = true;
    if (call.offered.streams) this.#streams.add(call, credit);
  }

  #v1Connection(): V1Connection<ServerCall> {
    this.#v1 ??= new V1Connection(
      this.#connection,
      { ...this.origin, protocolVersion: 1, principal: undefined, authenticate: undefined },
      this.#context.options,
      {
        onReplied: (call) => this.#runner.release(call),
        onCannotReply: () => this.#owner.onCannotReply(),
        onReplyEncoded: (bytes) => this.#replies.noteSize(bytes),
        onReplyBroken: (call, error) => this.#replies.setBroken(call, error),
      },
    );
    return this.#v1;
  }

  #reject(callId: number, error: RpcError, flags = 0): void {
    if (callId === v1Id) this.#v1Connection().reject();
    else if (callId === oneWayId) this.#context.onError(error, { peer: this.#peer, method: "" });
    else this.#replies.reject(callId, error, flags);
  }

  /** Rejects a call and records it in the statistics. */
  #rejectCall(offered: RegisteredMethod, callId: number, error: RpcError, flags = 0): void {
    this.#runner.countRejected(offered, error);
    this.#reject(callId, error, flags);
  }
}

function getCallId({ callId, flags }: RequestHeader): number {
  if (callId === 0) return v1Id;
  return (flags & notifyFlag) === 0 ? callId : oneWayId;
}
