import {
  listenToAbort,
  stopListeningToAbort,
  type AbortListener,
} from "../../lib/abortListeners.js";
import { messageOf } from "../../lib/errors.js";
import { throwLater, turn } from "../../lib/tick.js";
import {
  decodePart,
  streamsRequests,
  type Codec,
  type MethodDescriptor,
  type StreamFlow,
  type StreamSink,
} from "../api/service.js";
import { noDetails, RpcError, RpcStatus, type ErrorDetail } from "../api/status.js";
import { openingOf, RequestFramer, type ReplyHeader } from "../frames/framing.js";
import type { MprpcController } from "../mprpcController.js";
import { ReceiveWindow } from "../streams/receiveWindow.js";
import type { StreamSender } from "../streams/streamSender.js";
import type { RequestSource } from "./requestSource.js";

/** What a call needs of its channel. */
export interface ClientCallOwner {
  /** The application canceled the call. It has ended, but its request may have been sent. */
  onCanceled(call: ClientCall): void;
}

/** What a call and its stream need of the connection that the request was sent on. */
export interface CallCarrier {
  /** The call ended before its reply came. `cancel`: tell the server. */
  abandon(call: ClientCall, cancel: boolean): void;
  /** Whether a reply to any call is arriving and makes progress. */
  isReceiving(now: number): boolean;
  /** Allows the server of a stream to send `bytes` more. */
  grant(call: ClientCall, bytes: number): void;
}

/** Encodes the requests of one method, and decodes its replies. */
export interface CallKind {
  readonly framer: RequestFramer<unknown>;
  /** Writes the requests that a client streams; null if there is one request. */
  readonly messages: RequestFramer<unknown> | null;
  readonly response: Codec<unknown>;
}

export function callKindOf(method: MethodDescriptor): CallKind {
  const { request, response } = method;
  return {
    framer: new RequestFramer(openingOf(method)),
    messages: streamsRequests(method) ? new RequestFramer({ request }) : null,
    response,
  };
}

/** Declared as a method, because TypeScript then accepts the callback of any reply type. */
interface DoneHolder {
  done(response: unknown): void;
}
export type Done = DoneHolder["done"];

/** One call of a channel, from `callMethod` until `done`, which is called exactly once. */
export class ClientCall implements AbortListener {
  readonly kind: CallKind;
  readonly controller: MprpcController;
  readonly request: unknown;
  /** On the clock of `performance.now`; Infinity for a stream that has begun and has no deadline. */
  deadline: number;
  /** Null for a unary call. */
  readonly stream: ClientStream | null;
  /** Set by the connection's `CallWindow`; 0 before that. */
  id = 0;
  /** The connection that the request was sent on; null before that. */
  carrier: CallCarrier | null = null;
  /** A server refused the call without running it, and the call was sent again. */
  repeated = false;
  /** Where the request begins in the output of its connection. */
  outputStart = 0;
  /** Where the request ends; set only if its codec `borrowsFields`. */
  outputEnd = 0;
  #ended = false;
  readonly #owner: ClientCallOwner;
  readonly #done: Done;
  #signal: AbortSignal | null = null;

  constructor(
    owner: ClientCallOwner,
    kind: CallKind,
    controller: MprpcController,
    request: unknown,
    done: Done,
    deadline: number,
    stream: ClientStream | null = null,
  ) {
    this.stream = stream;
    this.#owner = owner;
    this.kind = kind;
    this.controller = controller;
    this.request = request;
    this.#done = done;
    this.deadline = deadline;
    controller.setRunning(this);
    if (controller.isCanceled()) this.cancel();
    else if (controller.signal !== undefined) this.#listen(controller.signal);
  }

  /**
   * Takes the call off its connection. Only for a call that the server has certainly not run.
   * Returns false if the call can't be sent again.
   */
  recall(): boolean {
    this.id = 0;
    this.carrier = null;
    return this.stream === null || this.stream.recall();
  }

  get ended(): boolean {
    return this.#ended;
  }

  /** Ends the call with the reply message `bytes[start..end)`. */
  complete(bytes: Buffer, start: number, end: number): void {
    let response: unknown;
    try {
      response = decodePart(this.kind.response, bytes, start, end);
    } catch (error) {
      const text = messageOf(error);
      this.fail(`the reply can't be decoded: ${text}`, RpcStatus.INTERNAL, false, error);
      return;
    }
    this.succeed(response);
  }

  succeed(response: unknown): void {
    this.#end();
    this.#callDone(response);
  }

  /** Calls `done` later, because `fail` may run inside `callMethod`. */
  fail(
    reason: string,
    status: RpcStatus,
    notSent: boolean,
    cause?: unknown,
    details: readonly ErrorDetail[] = noDetails,
  ): void {
    if (this.#ended) return;
    this.#end();
    this.controller.setFailed(reason, status, cause, details);
    this.controller.notSent = notSent;
    turn.work(() => this.#callDone(null));
  }

  /** `error` is an `RpcError`, or what a codec threw. */
  failWith(error: unknown, notSent: boolean): void {
    if (error instanceof RpcError) this.fail(error.message, error.status, notSent, error);
    else this.fail(String(error), RpcStatus.INTERNAL, notSent, error);
  }

  /** Called by the controller's `startCancel`. */
  cancel(): void {
    this.#cancel("the client canceled the call");
  }

  onAbort(): void {
    this.#cancel("the call's AbortSignal was aborted");
  }

  #cancel(reason: string): void {
    if (this.#ended) return;
    this.fail(reason, RpcStatus.CANCELLED, this.id === 0);
    this.#owner.onCanceled(this);
  }

  #listen(signal: AbortSignal): void {
    if (signal.aborted) {
      this.onAbort();
      return;
    }
    this.#signal = signal;
    listenToAbort(signal, this);
  }

  #end(): void {
    this.#ended = true;
    this.controller.setRunning(null);
    if (this.#signal !== null) stopListeningToAbort(this.#signal, this);
  }

  /** A callback that throws must not keep the other calls of this turn from ending. */
  #callDone(response: unknown): void {
    try {
      this.#done(response);
    } catch (error) {
      throwLater(error);
    }
  }
}

/** Declared with methods, because TypeScript then accepts the sink of any message type. */
type AnySink = StreamSink<never>;

/** The part of a call that only streaming calls have. */
export class ClientStream implements StreamFlow {
  /** For the whole call, on the clock of `performance.now`; Infinity: none. */
  readonly deadline: number;
  /** Null if the application sends one request. */
  readonly requests: RequestSource | null;
  /** Sends `requests` on the connection of the call; null before that. */
  sender: StreamSender<ClientCall> | null = null;
  /** Receives the replies; null if the server sends one. */
  readonly #sink: AnySink | null;
  readonly #done: Done;
  readonly #window: ReceiveWindow;
  /** Null until the request is sent. */
  #call: ClientCall | null = null;
  #begun = false;

  /** Replies go to `sink`; without one, the only reply goes to `done`. */
  constructor(
    sink: AnySink | null,
    done: Done,
    window: number,
    deadline: number,
    requests: RequestSource | null,
  ) {
    this.#sink = sink;
    this.#done = done;
    this.#window = new ReceiveWindow(window);
    this.deadline = deadline;
    this.requests = requests;
    requests?.hold();
  }

  /** Bytes that the server may send before the first grant; 0 for a server that sends one reply. */
  get window(): number {
    return this.#sink === null ? 0 : this.#window.size;
  }

  get hasOneReply(): boolean {
    return this.#sink === null;
  }

  /** The request is sent. */
  begin(call: ClientCall): void {
    this.#call = call;
  }

  grant(bytes: number): void {
    const call = this.#call;
    const due = this.#window.take(bytes);
    if (due > 0 && call !== null && !call.ended) call.carrier?.grant(call, due);
  }

  /** The message `bytes[start..end)` arrived. Returns what is wrong with it, or null. */
  receive(
    call: ClientCall,
    header: ReplyHeader,
    bytes: Buffer,
    start: number,
    end: number,
  ): RpcError | null {
    if (this.#sink === null) return streamForUnaryCall();
    const cost = this.#window.receive(end - start);
    if (cost < 0) {
      return new RpcError(RpcStatus.INTERNAL, "the server sent more than it was granted");
    }
    this.requests?.commit();
    this.#keepReplyMetadata(call, header);
    let message: unknown;
    try {
      message = decodePart(call.kind.response, bytes, start, end);
    } catch (cause) {
      const text = messageOf(cause);
      return new RpcError(RpcStatus.INTERNAL, `a message can't be decoded: ${text}`, { cause });
    }
    try {
      this.#sink.onMessage(message as never, cost);
    } catch (error) {
      throwLater(error);
    }
    return null;
  }

  /** The server lets the application send `bytes` more of its requests. */
  onCredit(bytes: number): void {
    this.requests?.commit();
    this.sender?.grant(bytes);
  }

  /** The last frame arrived. */
  finish(call: ClientCall, header: ReplyHeader): void {
    this.#keepReplyMetadata(call, header);
    if (this.#sink !== null) call.controller.trailingMetadata = header.metadata.keep();
  }

  /** The server has certainly not run the call. Returns whether it can be sent again. */
  recall(): boolean {
    this.sender?.stop();
    this.sender = null;
    return this.requests?.repeatable !== false;
  }

  /** The call has ended; the controller says how. */
  readonly end = (response: unknown): void => {
    this.sender?.stop();
    this.requests?.release();
    if (this.#sink === null) this.#done(response);
    else this.#sink.onEnd();
  };

  /** Reply metadata comes with the first frame. */
  #keepReplyMetadata(call: ClientCall, header: ReplyHeader): void {
    if (this.#begun) return;
    this.#begun = true;
    call.controller.replyMetadata = header.metadata.keep();
  }
}

export function streamForUnaryCall(): RpcError {
  return new RpcError(RpcStatus.INTERNAL, "the server answered a unary call with a stream");
}
