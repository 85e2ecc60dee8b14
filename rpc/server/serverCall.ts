import type { IncomingRequests } from "./incomingRequests.js";
import type { OfferedMethod } from "./methodTable.js";
import type { MprpcController } from "../mprpcController.js";
import type { StreamSender } from "../streams/streamSender.js";

export interface ServerCallOwner {
  /** The handler has called `done` with `response`. */
  onDone(call: ServerCall, response: unknown): void;
}

/** The part of a call that only streaming calls have. */
export interface CallStream {
  /** Null if the client sends one request. */
  readonly requests: IncomingRequests | null;
  /** Null if the server sends one reply. */
  readonly replies: StreamSender<ServerCall> | null;
}

// The `callId` of calls that have no id from the client. The client can't cancel them.
export const oneWayId = -1;
export const v1Id = -2;

/** One call in a provider, from the arrival of its request until its reply was sent. */
export class ServerCall {
  readonly offered: OfferedMethod;
  /** The client's id for the call, `oneWayId` or `v1Id`. */
  readonly callId: number;
  readonly controller: MprpcController;
  requestBytes: number;
  /** The neighbours in `ServerCalls`. */
  previous: ServerCall | null = null;
  next: ServerCall | null = null;
  /** The client was sent a reply, or waits for none. */
  answered = false;
  /** The client has stopped waiting, but the handler still runs. */
  abandoned = false;
  /** Null for a unary call. */
  stream: CallStream | null = null;
  #owner: ServerCallOwner | null;

  constructor(
    owner: ServerCallOwner,
    offered: OfferedMethod,
    callId: number,
    controller: MprpcController,
    requestBytes: number,
  ) {
    this.#owner = owner;
    this.offered = offered;
    this.callId = callId;
    this.controller = controller;
    this.requestBytes = requestBytes;
  }

  /** The handler has called `done`. */
  get finished(): boolean {
    return this.#owner === null;
  }

  /** Whether the client gets a stream of replies. */
  get streamsReplies(): boolean {
    return this.stream !== null && this.stream.replies !== null;
  }

  /** For the handler to call when it has finished. Only the first time counts. */
  readonly done = (response: unknown): void => {
    const owner = this.#owner;
    this.#owner = null;
    owner?.onDone(this, response);
  };
}

/**
 * Counts the calls in flight of many connections. Streams, and calls that wait for other clients, have a count of
 * their own, because they last long: they must not keep out others.
 */
export class CallLoad {
  readonly maxCalls: number;
  /** Calls that a limit of the provider has refused. Those that a service refuses do not count. */
  refused = 0;
  #quick = 0;
  #lasting = 0;

  constructor(maxCalls: number) {
    this.maxCalls = maxCalls;
  }

  isFull(lasts: boolean): boolean {
    return (lasts ? this.#lasting : this.#quick) >= this.maxCalls;
  }

  add(lasts: boolean, count: number): void {
    if (lasts) this.#lasting += count;
    else this.#quick += count;
  }
}

/** The running calls of one connection, in the order of their arrival. */
export class ServerCalls {
  #first: ServerCall | null = null;
  #last: ServerCall | null = null;
  #count = 0;
  #requestBytes = 0;
  #begun = 0;

  get count(): number {
    return this.#count;
  }

  /** Bytes of the requests of all these calls. */
  get requestBytes(): number {
    return this.#requestBytes;
  }

  /** How many calls were ever added. */
  get begun(): number {
    return this.#begun;
  }

  add(call: ServerCall): void {
    call.previous = this.#last;
    if (this.#last === null) this.#first = call;
    else this.#last.next = call;
    this.#last = call;
    this.#count++;
    this.#requestBytes += call.requestBytes;
    this.#begun++;
  }

  /** The requests of `call` take `bytes` more memory, or less if it is negative. */
  hold(call: ServerCall, bytes: number): void {
    call.requestBytes += bytes;
    this.#requestBytes += bytes;
  }

  remove(call: ServerCall): void {
    if (call.previous === null) this.#first = call.next;
    else call.previous.next = call.next;
    if (call.next === null) this.#last = call.previous;
    else call.next.previous = call.previous;
    // An ended call in V8's old generation would keep all later calls alive until a full garbage collection.
    call.previous = null;
    call.next = null;
    this.#count--;
    this.#requestBytes -= call.requestBytes;
  }

  /** The running call `callId`, or null. A linear search is enough, since only cancels need it. */
  find(callId: number): ServerCall | null {
    let call = this.#first;
    while (call !== null && call.callId !== callId) call = call.next;
    return call;
  }

  /** Calls `visit` with each call; `visit` may add and remove calls. */
  forEach(visit: (call: ServerCall) => void): void {
    const calls: ServerCall[] = [];
    for (let call = this.#first; call !== null; call = call.next) calls.push(call);
    for (const call of calls) if (call.previous !== null || call === this.#first) visit(call);
  }
}
