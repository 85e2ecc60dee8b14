import type { Connection } from "../connection/connection.js";
import {
  endFlag,
  messageFlag,
  notifyFlag,
  refusedFlag,
  type RequestHeader,
} from "../frames/framing.js";
import { V1Connection } from "../v1/v1Connection.js";
import type { OfferedMethod } from "./methodTable.js";
import { MprpcController, type CallOrigin } from "../mprpcController.js";
import type { Principal } from "../api/peerIdentity.js";
import { CallRunner, originOf, type CallRunnerOwner, type ProviderContext } from "./callRunner.js";
import { oneWayId, v1Id, ServerCall, type ServerCallOwner } from "./serverCall.js";
import { undecodable } from "./serverErrors.js";
import { ServerReplies } from "./serverReplies.js";
import { creditOverflow, ServerStreams } from "./serverStreams.js";
import { decodePart } from "../api/service.js";
import { RpcError, RpcStatus } from "../api/status.js";

export interface ServerDispatchOwner {
  /** True: pass on no more requests until a call has ended. False: go on. */
  onCallsFull(full: boolean): void;
  /** Pass on no more requests: the connection is reset when the earlier ones are answered. */
  onUnanswerable(): void;
  /** A call has ended; its reply, if there is one, is in the output. */
  onCallEnded(): void;
  /** The client has proven who it is. */
  onAuthenticated(principal: Principal): void;
}

/**
 * Turns the requests of one mprpc connection into calls, which its `CallRunner` runs, and their
 * outcomes into replies.
 */
export class ServerDispatch implements ServerCallOwner, CallRunnerOwner {
  readonly #context: ProviderContext;
  readonly #owner: ServerDispatchOwner;
  readonly #connection: Connection;
  readonly #peer: string;
  readonly #origin: CallOrigin;
  readonly #runner: CallRunner;
  readonly #streams: ServerStreams;
  readonly #replies: ServerReplies;
  /** Null until a revision-1 request has arrived. */
  #v1: V1Connection<ServerCall> | null = null;

  /** `peer`: address and port of the client. */
  constructor(
    connection: Connection,
    peer: string,
    context: ProviderContext,
    owner: ServerDispatchOwner,
  ) {
    this.#context = context;
    this.#owner = owner;
    this.#connection = connection;
    this.#peer = peer;
    this.#origin = {
      ...originOf(connection.socket, peer),
      authenticate: (principal) => this.#authenticated(principal),
    };
    this.#runner = new CallRunner(peer, context, this);
    const { options } = context;
    const replyLimits = {
      maxHeaderBytes: options.maxHeaderBytes,
      maxBodyBytes: options.maxReplyBytes,
    };
    this.#replies = new ServerReplies(connection, replyLimits, (call, error) => {
      this.#runner.report(call, error);
    });
    this.#streams = new ServerStreams(connection, {
      options,
      replyLimits,
      hold: (call, bytes) => this.#runner.hold(call, bytes),
      onBrokenMessage: (call, error) => {
        this.#replies.setBroken(call, error);
        this.#runner.endEarly(call);
      },
    });
  }

  get origin(): CallOrigin {
    return this.#origin;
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

  /** An estimate of the size of all replies to the calls in flight. */
  get expectedBytes(): number {
    return this.#runner.inFlight * this.#replies.replyBytesSeen;
  }

  /** True when no call runs and no request is unanswered. */
  get idle(): boolean {
    return this.#runner.count === 0 && this.#v1?.idle !== false;
  }

  get outputOverLimit(): boolean {
    return this.#connection.outputOverLimit;
  }

  /** To be called before the requests of a chunk. */
  chunkArrived(): void {
    this.#runner.chunkArrived();
  }

  /** Runs a request. The arguments are valid during this call only, as with `FrameSink.onFrame`. */
  request(header: RequestHeader, bytes: Buffer, start: number, end: number): void {
    const callId = callIdOf(header);
    const offered = this.#context.methods.find(header);
    if (offered === null) this.#refuse(callId, this.#unknownMethod(header));
    else this.#start(offered, callId, header, bytes, start, end);
  }

  /** Answers a request that no handler will see. */
  refuse(header: RequestHeader, error: RpcError, flags = 0): void {
    this.#refuse(callIdOf(header), error, flags);
  }

  /** The client has canceled a call, which may have ended meanwhile. */
  cancel(callId: number): void {
    const call = this.#runner.find(callId);
    if (call !== null) this.#runner.cancel(call);
  }

  /** Sends the replies that have waited for room in the output. */
  sendReplies(): void {
    this.#runner.sendReplies();
  }

  /** The client lets the server send `credit` more bytes of a stream. */
  grant(callId: number, credit: number): void {
    const replies = this.#streams.find(callId)?.stream?.replies;
    if (replies?.grant(credit) === false) this.#breakStream(callId, creditOverflow());
  }

  /** One more request of a stream has arrived, or its end, or both. */
  receive(header: RequestHeader, bytes: Buffer, start: number, end: number): void {
    const { callId, flags } = header;
    const call = this.#streams.find(callId);
    const requests = call?.stream?.requests;
    // The client may send for a while after the call has ended.
    if (!requests || call?.answered) return;
    if ((flags & messageFlag) !== 0) {
      const error = requests.receive(bytes, start, end);
      if (error !== null) this.#breakStream(callId, error);
    }
    if ((flags & endFlag) !== 0) requests.messages.end();
  }

  /** A request of a stream is over the limit. */
  receiveOversized(callId: number, error: RpcError): void {
    const requests = this.#streams.find(callId)?.stream?.requests ?? null;
    if (requests !== null) this.#breakStream(callId, error);
  }

  /** Ends a stream because of a mistake of its client. */
  #breakStream(callId: number, error: RpcError): void {
    const call = this.#streams.find(callId);
    if (call === null || call.answered) return;
    call.controller.setThrown(error);
    this.#runner.endEarly(call);
  }

  /** The client has sent a FIN, but may still read replies. */
  onHalfClosed(): void {
    this.#v1?.onHalfClosed();
  }

  /** The connection is closed, `orderly` when without an error: cancels all calls. */
  onClosed(orderly: boolean): void {
    this.#v1?.onClosed(orderly);
    this.#runner.onClosed();
  }

  onDone(call: ServerCall, response: unknown): void {
    if (call.callId !== v1Id) {
      this.#runner.onDone(call, response);
      return;
    }
    this.#runner.reportFault(call);
    this.#v1?.answer(call, response);
  }

  answer(call: ServerCall, response: unknown): void {
    this.#replies.answer(call, response, this.#runner.count === 1);
  }

  writeStatus(call: ServerCall): void {
    this.#replies.writeStatus(call);
  }

  refuseBegun(call: ServerCall, error: RpcError): void {
    if (call.callId === v1Id) {
      this.#v1?.refuse(call);
      return;
    }
    this.#refuse(call.callId, error, refusedFlag);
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
    const text = this.#context.methods.hasService(serviceName)
      ? `service ${serviceName} has no method ${methodName}`
      : `there is no service ${serviceName}`;
    return new RpcError(RpcStatus.UNIMPLEMENTED, text);
  }

  #start(
    offered: OfferedMethod,
    callId: number,
    header: RequestHeader,
    bytes: Buffer,
    start: number,
    end: number,
  ): void {
    const wrong = !offered.streams
      ? null
      : (this.#streams.refusal(offered, callId, header.credit) ??
        this.#runner.streamRefusal(offered, header.bodySize));
    if (wrong !== null) {
      this.#refuseCall(offered, callId, wrong);
      return;
    }
    const refusal = this.#runner.refusal(offered);
    if (refusal !== null) {
      this.#refuseCall(offered, callId, refusal, refusedFlag);
      return;
    }
    let request: unknown;
    try {
      request = decodePart(offered.request, bytes, start, end);
    } catch (error) {
      this.#refuseCall(offered, callId, undecodable(error));
      return;
    }
    const call = this.#begin(offered, callId, header);
    if (offered.streams) {
      this.#streams.add(call, header.credit);
    }
    this.#runner.run(call, request);
  }

  #authenticated(principal: Principal): void {
    this.#origin.principal = principal;
    if (principal.privileged) this.#runner.countApart();
    this.#owner.onAuthenticated(principal);
  }

  #begin(offered: OfferedMethod, callId: number, header: RequestHeader): ServerCall {
    const controller = new MprpcController();
    controller.metadata = header.metadata.keep();
    const call = new ServerCall(this, offered, callId, controller, header.bodySize);
    this.#runner.add(call);
    if (callId === v1Id) {
      this.#v1Connection().begin(call);
      return call;
    }
    controller.origin = this.#origin;
    if (header.timeoutMs > 0) this.#runner.setDeadline(controller, header.timeoutMs);
    if (callId === oneWayId) call.answered = true;
    return call;
  }

  #v1Connection(): V1Connection<ServerCall> {
    this.#v1 ??= new V1Connection(
      this.#connection,
      { ...this.#origin, revision: 1, principal: undefined, authenticate: undefined },
      this.#context.options,
      {
        onReplied: (call) => this.#runner.release(call),
        onUnanswerable: () => this.#owner.onUnanswerable(),
        onReplyEncoded: (bytes) => this.#replies.noteSize(bytes),
        onReplyBroken: (call, error) => this.#replies.setBroken(call, error),
      },
    );
    return this.#v1;
  }

  #refuse(callId: number, error: RpcError, flags = 0): void {
    if (callId === v1Id) this.#v1Connection().refuse();
    else if (callId === oneWayId) this.#context.onError(error, { peer: this.#peer, method: "" });
    else this.#replies.refuse(callId, error, flags);
  }

  /** Answers a call that can't begin. */
  #refuseCall(offered: OfferedMethod, callId: number, error: RpcError, flags = 0): void {
    this.#runner.countRefused(offered, error);
    this.#refuse(callId, error, flags);
  }
}

function callIdOf({ callId, flags }: RequestHeader): number {
  if (callId === 0) return v1Id;
  return (flags & notifyFlag) === 0 ? callId : oneWayId;
}
