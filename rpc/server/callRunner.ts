import type { Socket } from "node:net";
import { TLSSocket } from "node:tls";
import { asError } from "../../lib/errors.js";
import { isLoopback } from "../../lib/loopback.js";
import { DeadlineTimer } from "../connection/deadlineTimer.js";
import { Fifo } from "../connection/fifo.js";
import { peerIdentity } from "../api/peerIdentity.js";
import { streamsReplies } from "../api/service.js";
import { RpcStatus, type RpcError } from "../api/status.js";
import type { CallOrigin, MprpcController } from "../mprpcController.js";
import { rpcLimits, type RpcOptions } from "../options.js";
import type { MethodTable, OfferedMethod } from "./methodTable.js";
import { sourceOf } from "../streams/streamSource.js";
import {
  CallLoad,
  ServerCalls,
  type CallStream,
  type ServerCall,
  type ServerCallOwner,
} from "./serverCall.js";
import {
  isFault,
  noCallEnds,
  notImplemented,
  overloaded,
  tooManyAbandoned,
  tooManyStreams,
  tooManyWaiting,
  tooMuchMemory,
  type ServerErrorContext,
} from "./serverErrors.js";
import type { TickBudget } from "./tickBudget.js";

/** Maximum time that reading from a client stays paused while none of its calls completes. */
export const parkedTimeoutMs = 5_000;

/** What all connections of a provider share. */
export interface ProviderContext {
  readonly options: RpcOptions;
  readonly methods: MethodTable;
  readonly load: CallLoad;
  readonly budget: TickBudget;
  readonly onError: (error: Error, context: ServerErrorContext) => void;
}

/** The side of a connection that knows its wire format. */
export interface CallRunnerOwner {
  /** While this is true, finished calls wait with their replies; see `CallRunner.sendReplies`. */
  readonly outputOverLimit: boolean;
  /** Sends what the handler answered, or how the call failed. */
  answer(call: ServerCall, response: unknown): void;
  /** Sends how a call failed although its handler still runs. */
  writeStatus(call: ServerCall): void;
  /** Refuses a call that has not begun, and releases it. */
  refuseBegun(call: ServerCall, error: RpcError): void;
  /** True: pass on no more requests until a call has ended. False: go on. */
  onCallsFull(full: boolean): void;
  /** A call has ended; its reply, if there is one, is in the output. */
  onCallEnded(call: ServerCall): void;
}

/**
 * Runs the calls of one connection within their limits, until the handler, the deadline or the
 * client ends them. mprpc and gRPC share it.
 *
 *     request ── limits, decode ──► running ── handler is done ──► answer ─► released
 *        │           └─ no room: parked ──────┘     │          └─ output is full: waits ─┘
 *        └──────────── refused ◄─ for too long ┘    └─ deadline, cancel: answered at once,
 *                                                      and released when the handler is done
 */
export class CallRunner implements ServerCallOwner {
  readonly #context: ProviderContext;
  readonly #owner: CallRunnerOwner;
  readonly #peer: string;
  /** Shared with all connections, except those of privileged clients. */
  #load: CallLoad;
  readonly #calls = new ServerCalls();
  /** How many of `#calls` are streams. */
  #streams = 0;
  /** How many unary calls may wait for other clients, as for a lock. */
  #waiting = 0;
  /** Bytes of the requests that have begun a stream, and of those in streams that no handler has read yet. */
  #streamBytes = 0;
  readonly #deadlines = new DeadlineTimer((now) => this.#expireCalls(now));
  /** Calls whose client has stopped waiting, but whose handlers still run. */
  #abandoned = 0;
  /** The one call for which there is no room yet. It begins when enough others have ended. */
  #parked: { readonly call: ServerCall; readonly request: unknown } | null = null;
  #parkedTimer: NodeJS.Timeout | null = null;
  /** A call was parked for too long. Until a call ends, others without room are refused. */
  #stuck = false;
  /** Responses that are encoded only when the client has read more of the output. */
  readonly #unsent = new Fifo<{ readonly call: ServerCall; readonly response: unknown }>();
  /** When the current chunk arrived, or 0 until a deadline needs it. */
  #now = 0;

  /** `peer`: address and port of the client. */
  constructor(peer: string, context: ProviderContext, owner: CallRunnerOwner) {
    this.#peer = peer;
    this.#context = context;
    this.#owner = owner;
    this.#load = context.load;
  }

  get count(): number {
    return this.#calls.count;
  }

  /** How many calls have ever begun. */
  get begun(): number {
    return this.#calls.begun;
  }

  /**
   * The calls that count for `maxCallsInFlight`: all but abandoned ones and those that last long. Streams wait
   * for credit from the client, and a lock for its holder, so they must not keep the server from reading.
   */
  get inFlight(): number {
    return this.#calls.count - this.#streams - this.#waiting - this.#abandoned;
  }

  /** To be called before the requests of a chunk. */
  chunkArrived(): void {
    this.#now = 0;
  }

  /** Why no further call of this method may begin, or null. */
  refusal(offered: OfferedMethod): RpcError | null {
    const { options } = this.#context;
    if (this.#load.isFull(offered.lasts) && offered.service.authenticates !== true) {
      return overloaded(options.maxTotalCallsInFlight);
    }
    if (offered.method.waits === true && this.#waiting >= rpcLimits.maxWaitingCalls)
      return tooManyWaiting(this.#waiting);
    return this.#abandoned < options.maxCallsInFlight ? null : tooManyAbandoned(this.#abandoned);
  }

  /** Why no stream of this method may begin with a request of so many bytes, or null. */
  streamRefusal({ method, service }: OfferedMethod, requestBytes: number): RpcError | null {
    if (streamsReplies(method) && service.callStream === undefined) {
      return notImplemented(`${method.serviceName}.${method.name}`);
    }
    const { maxStreams } = this.#context.options;
    if (this.#streams >= maxStreams) return tooManyStreams(maxStreams);
    const isFull = this.#streamBytes + requestBytes > rpcLimits.maxWaitingRequestBytes;
    return isFull ? tooMuchMemory() : null;
  }

  /**
   * The requests of a stream take `bytes` more memory, or less if it is negative. Returns why that is too much, or
   * null.
   */
  hold(call: ServerCall, bytes: number): RpcError | null {
    this.#calls.hold(call, bytes);
    this.#streamBytes += bytes;
    const isFull = bytes > 0 && this.#streamBytes > rpcLimits.maxWaitingRequestBytes;
    return isFull ? tooMuchMemory() : null;
  }

  /** Counts a call that can't begin. */
  countRefused({ ended }: OfferedMethod, { status }: RpcError): void {
    ended[status]!++;
    if (status === RpcStatus.RESOURCE_EXHAUSTED) this.#context.load.refused++;
  }

  /** A call has begun. Its owner must `release` it. */
  add(call: ServerCall): void {
    this.#calls.add(call);
    if (call.offered.streams) {
      this.#streams++;
      this.#streamBytes += call.requestBytes;
    } else if (call.offered.lasts) this.#waiting++;
    this.#load.add(call.offered.lasts, 1);
  }

  setDeadline(controller: MprpcController, timeoutMs: number): void {
    if (this.#now === 0) this.#now = performance.now();
    controller.deadline = this.#now + timeoutMs;
    this.#deadlines.watch(controller.deadline, this.#now);
  }

  /** Runs the handler of a call that was added; that of a unary call waits for room. */
  run(call: ServerCall, request: unknown): void {
    if (call.stream !== null) this.#startStream(call, call.stream, request);
    else if (!this.#mustWait(call)) this.#start(call, request);
    else if (this.#stuck) this.#refuseStuck(call);
    else this.#park(call, request);
  }

  #start(call: ServerCall, request: unknown): void {
    const { service, method } = call.offered;
    try {
      service.callMethod(method, call.controller, request, call.done);
    } catch (error) {
      call.controller.setThrown(error);
      call.done(null);
    }
  }

  #startStream(call: ServerCall, { requests, replies }: CallStream, request: unknown): void {
    const { offered, controller } = call;
    const given = requests?.messages ?? request;
    if (replies === null) {
      this.#start(call, given);
      return;
    }
    try {
      const returned = offered.service.callStream?.(offered.method, controller, given);
      replies.start(sourceOf(returned, controller));
    } catch (thrown) {
      controller.setThrown(thrown);
      replies.end();
    }
  }

  /** Whether the other calls leave no room for `call`, which is counted already. */
  #mustWait({ offered }: ServerCall): boolean {
    if (offered.lasts) return false;
    if (this.inFlight > this.#context.options.maxCallsInFlight) return true;
    // Abandoned calls count here, because their requests may still wait in the service's queue.
    const isAlone = this.#calls.count - this.#streams - this.#waiting === 1;
    return this.#calls.requestBytes > offered.maxRequestBytesInFlight && !isAlone;
  }

  /**
   * Keeps a call until there is room for it; meanwhile no requests are read. Clients that respect
   * `maxCallsInFlight` get here only because of a service's `maxRequestBytesInFlight`.
   */
  #park(call: ServerCall, request: unknown): void {
    this.#parked = { call, request };
    this.#owner.onCallsFull(true);
    this.#parkedTimer = setTimeout(() => {
      // The wait has a limit, because meanwhile cancels and pings are not read either.
      this.#unpark();
      this.#refuseStuck(call);
      this.#owner.onCallsFull(false);
    }, parkedTimeoutMs);
    this.#parkedTimer.unref();
  }

  #unpark(): void {
    this.#parked = null;
    if (this.#parkedTimer !== null) clearTimeout(this.#parkedTimer);
  }

  /** Starts the parked call if there is room. To be called after a call ended or was abandoned. */
  #startParked(): void {
    this.#stuck = false;
    const parked = this.#parked;
    if (parked === null || (!parked.call.abandoned && this.#mustWait(parked.call))) return;
    this.#unpark();
    if (parked.call.abandoned) this.release(parked.call);
    else this.#start(parked.call, parked.request);
    if (this.#parked === null) this.#owner.onCallsFull(false);
  }

  /** Refuses a call that has not begun, because none of the calls before it ends. */
  #refuseStuck(call: ServerCall): void {
    call.answered = true;
    this.#context.load.refused++;
    this.#owner.refuseBegun(call, noCallEnds(this.#context.options.maxCallsInFlight));
    this.#stuck = true;
  }

  /** The handler has finished. Until then a call is in flight, even if its client has given up. */
  onDone(call: ServerCall, response: unknown): void {
    this.reportFault(call);
    if (this.#owner.outputOverLimit && mayWait(call)) this.#unsent.push({ call, response });
    else this.#answer(call, response);
  }

  /** Sends the replies that have waited for room in the output. */
  sendReplies(): void {
    while (!this.#owner.outputOverLimit) {
      const next = this.#unsent.shift();
      if (next === undefined) return;
      this.#answer(next.call, next.response);
    }
  }

  #answer(call: ServerCall, response: unknown): void {
    if (!call.answered) {
      call.answered = true;
      this.#owner.answer(call, response);
    }
    this.release(call);
  }

  release(call: ServerCall): void {
    const { streams, lasts, ended } = call.offered;
    ended[call.controller.status]!++;
    this.#calls.remove(call);
    if (streams) {
      this.#streams--;
      this.#streamBytes -= call.requestBytes;
    } else if (lasts) this.#waiting--;
    if (call.abandoned) this.#abandoned--;
    this.#load.add(lasts, -1);
    // The handler may have ended without reading all requests.
    void call.stream?.requests?.messages.return();
    if (!streams) this.#startParked();
    this.#owner.onCallEnded(call);
  }

  /** The client has canceled a call, which may have ended meanwhile. */
  cancel(call: ServerCall): void {
    if (call.answered) return;
    call.answered = true;
    this.#cancel(call);
    this.#startParked();
  }

  /** The running call `callId`, or null. */
  find(callId: number): ServerCall | null {
    return this.#calls.find(callId);
  }

  /** Sends the client the status in the call's controller at once, and cancels the handler. */
  endEarly(call: ServerCall): void {
    const { answered } = call;
    call.answered = true;
    if (!answered) this.#owner.writeStatus(call);
    this.#cancel(call);
  }

  /** Ends all calls that were not answered yet. Returns whether there were any. */
  endAll(error: RpcError): boolean {
    let any = false;
    this.#calls.forEach((call) => {
      if (call.answered) return;
      any = true;
      call.controller.setThrown(error);
      this.endEarly(call);
    });
    return any;
  }

  #cancel(call: ServerCall): void {
    if (!call.offered.lasts) {
      call.abandoned = true;
      this.#abandoned++;
    }
    // A finished handler can't be stopped: only its reply was waiting, for room in the output.
    if (call.finished) return;
    try {
      call.controller.startCancel();
    } catch (error) {
      this.report(call, error);
    }
    const requests = call.stream?.requests;
    if (requests) {
      requests.messages.cancel(call.controller.abortSignal.reason);
      this.hold(call, -call.requestBytes);
    }
    call.stream?.replies?.stop();
  }

  /** Ends the calls whose deadline has passed; returns the earliest deadline left. */
  #expireCalls(now: number): number {
    let earliest = Infinity;
    this.#calls.forEach((call) => {
      const { deadline } = call.controller;
      if (call.abandoned || call.controller.isCanceled()) return;
      if (deadline > now) earliest = Math.min(earliest, deadline);
      else this.#expire(call);
    });
    this.#startParked();
    return earliest;
  }

  #expire(call: ServerCall): void {
    call.controller.setFailed("the deadline passed", RpcStatus.DEADLINE_EXCEEDED);
    this.endEarly(call);
  }

  /** The connection is closed: cancels all calls. */
  onClosed(): void {
    this.#deadlines.clear();
    for (let next = this.#unsent.shift(); next !== undefined; next = this.#unsent.shift()) {
      this.release(next.call);
    }
    this.#calls.forEach((call) => {
      // One-way calls go on, and others that were answered early are canceled already.
      if (call.answered) return;
      call.answered = true;
      this.#cancel(call);
    });
    if (this.#parked !== null) this.#startParked();
  }

  /** Takes the calls of this connection out of the count that all connections share. */
  countApart(): void {
    const shared = this.#load;
    this.#load = new CallLoad(Infinity);
    const lasting = this.#streams + this.#waiting;
    for (const [lasts, count] of [
      [true, lasting],
      [false, this.#calls.count - lasting],
    ] as const) {
      shared.add(lasts, -count);
      this.#load.add(lasts, count);
    }
  }

  reportFault(call: ServerCall): void {
    const { controller } = call;
    if (controller.failed() && isFault(controller)) this.report(call, controller.cause);
  }

  report(call: ServerCall, error: unknown): void {
    const { method } = call.offered;
    this.#context.onError(asError(error), {
      peer: this.#peer,
      method: `${method.serviceName}.${method.name}`,
    });
  }
}

/** A response that may change after `done` has returned must be encoded at once. */
function mayWait(call: ServerCall): boolean {
  return !call.answered && !call.streamsReplies && call.offered.service.borrowsBytes !== true;
}

/** What is known of a client before its first request. */
export function originOf(socket: Socket, peer: string): CallOrigin {
  const encrypted = socket instanceof TLSSocket;
  return {
    revision: 2,
    peer,
    encrypted,
    isPrivate: encrypted || isLoopback(socket.remoteAddress ?? ""),
    identity: encrypted ? peerIdentity(socket) : undefined,
    principal: undefined,
    authenticate: undefined,
  };
}
