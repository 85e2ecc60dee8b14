import { isSet } from "node:util/types";
import { captureContext } from "../../lib/background.js";
import { Fifo } from "../../lib/fifo.js";
import { EncodedMessage } from "../encodedMessage.js";
import type { MprpcController } from "../mprpcController.js";
import { isOutgoing } from "../outgoingError.js";
import { streamsRequests, type Codec, type MethodDescriptor } from "../service.js";
import { RpcError, RpcStatus } from "../status.js";
import { deferErrors, isAsyncIterable, iterate } from "../streamSource.js";

/** A request stream supplied by the application: an array, a generator or a readable stream. */
export type Requests<Req> = Iterable<Req> | AsyncIterable<Req>;

type Pulled = Promise<IteratorResult<EncodedMessage>>;

/**
 * The request stream of a client-streaming call. Buffers the encoded requests until the server first responds, so the
 * call can be replayed on another connection. Flow control bounds the buffer.
 */
export class RequestSource<Req = unknown> implements AsyncIterable<Req> {
  readonly #requests: Requests<unknown>;
  readonly #codec: Codec<unknown>;
  /** The caller's async context, in which its iterator runs. */
  readonly #context = captureContext();
  #iterator: AsyncIterator<unknown> | Iterator<unknown> | null = null;
  /** Requests consumed so far, in order; null once the call can't be retried. */
  #replayBuffer: Pulled[] | null = [];
  /** The first result of an asynchronous source, until it is consumed. */
  #first: Pulled | undefined;
  #begun = false;
  #holders = 0;
  /** An unmasked copy of the RpcError that the application's iterator has thrown, unless that came from another call. */
  #ownError: RpcError | null = null;

  constructor(requests: Requests<Req>, codec: Codec<unknown>) {
    const isCollection = Array.isArray(requests) || isSet(requests);
    this.#requests = isCollection ? encodeAll(requests, codec) : requests;
    this.#codec = codec;
    deferErrors(requests);
    if (!isAsyncIterable(requests)) return;
    // Pull the first request early: a generator that wraps a stream handles the stream's errors, and closes it, only
    // once it has started. Wait until the stub has returned, though, because the generator may refer to the call.
    this.#first = Promise.resolve().then(() => this.#pull());
    this.#first.catch(() => {});
  }

  /** True if a retry can iterate over the requests from the start. */
  get replayable(): boolean {
    return this.#replayBuffer !== null || !this.#begun;
  }

  /** Discards the replay buffer. Called once the server responds, which rules out retries. */
  commit(): void {
    this.#replayBuffer = null;
  }

  /** Takes a reference. Called for each attempt, and by stubs and wrapping channels for the whole call. */
  hold(): void {
    this.#holders++;
  }

  /** Drops a reference. Dropping the last one closes the application's iterator. */
  release(): void {
    if (--this.#holders > 0) return;
    this.#close().catch(() => {
      // The call has already completed, so the error cannot be reported.
    });
  }

  /** Yields copies of the requests, for interceptors and other channels. This can't be replayed. */
  [Symbol.asyncIterator](): AsyncIterator<Req> {
    this.commit();
    this.#begin();
    return {
      next: async () => {
        const result = await this.#next();
        return result.done === true ? result : { value: result.value.decode(this.#codec) as Req };
      },
      // The last `release` closes the application's iterator.
      return: async () => ({ value: undefined, done: true }),
    };
  }

  /** Returns the requests for one attempt, starting with those that earlier attempts have consumed. */
  encode(): AsyncIterable<EncodedMessage> {
    this.#begin();
    // Copy the buffer, because `commit` may discard it before the replay finishes.
    const replay = new Fifo<Pulled>();
    for (const request of this.#replayBuffer ?? []) replay.push(request);
    const next = (): Pulled => {
      if (replay.length > 0) return replay.shift()!;
      const request = this.#next();
      this.#replayBuffer?.push(request);
      return request;
    };
    return { [Symbol.asyncIterator]: () => ({ next }) };
  }

  /** Returns the application's own error if it is the `cause` of the call's failure, otherwise null. */
  findOwnError(cause: unknown): RpcError | null {
    const own = this.#ownError;
    // The cause is the copy if it has already passed through an interceptor.
    return own !== null && (cause === own.cause || cause === own) ? own : null;
  }

  #begin(): void {
    if (!this.replayable) {
      const text = "cannot retry call: request stream already consumed";
      throw new RpcError(RpcStatus.FAILED_PRECONDITION, text);
    }
    this.#begun = true;
  }

  #next(): Pulled {
    const first = this.#first;
    this.#first = undefined;
    return first ?? this.#context.runInAsyncScope(() => this.#pull());
  }

  async #pull(): Pulled {
    let result: IteratorResult<unknown>;
    try {
      const next = this.#open().next();
      // Don't await a synchronous result: another call's generator could overwrite a shared buffer before it is encoded.
      result = "then" in next ? await next : next;
    } catch (thrown) {
      if (thrown instanceof RpcError && !isOutgoing(thrown)) this.#ownError = thrown.forward();
      throw thrown;
    }
    if (result.done === true) return result;
    const { value } = result;
    if (value instanceof EncodedMessage) return { value };
    return { value: new EncodedMessage(this.#codec, value, this.replayable) };
  }

  #open(): AsyncIterator<unknown> | Iterator<unknown> {
    const requests = this.#requests;
    this.#iterator ??=
      Symbol.asyncIterator in requests ? iterate(requests) : requests[Symbol.iterator]();
    return this.#iterator;
  }

  /** Also closes a source that was never read, which may hold a file descriptor. */
  async #close(): Promise<void> {
    this.#replayBuffer = null;
    this.#begun = true;
    // Let the source start first.
    if (this.#iterator === null) await Promise.resolve();
    await this.#context.runInAsyncScope(() => this.#open().return?.());
  }
}

/** Encodes all requests now, because the caller may modify them after the call starts. A repeated object is encoded once. */
function encodeAll(requests: Iterable<unknown>, codec: Codec<unknown>): EncodedMessage[] {
  const encoded = new Map<unknown, EncodedMessage>();
  return Array.from(requests, (request) => {
    if (!encoded.has(request)) encoded.set(request, new EncodedMessage(codec, request));
    return encoded.get(request)!;
  });
}

/** Keeps a request stream open and replayable, so that an interceptor can retry its call. */
export function holdRequests<Req>(method: MethodDescriptor, request: Req): Req {
  if (!streamsRequests(method)) return request;
  const requests = toRequestSource(method, request as Requests<unknown>);
  requests.hold();
  return requests as Req;
}

/** Must be called with the result of `holdRequests` after the last attempt. */
export function releaseRequests(request: unknown): void {
  if (request instanceof RequestSource) request.release();
}

/**
 * Returns the error that a stub throws for a failed call. If the call's request stream has thrown it, it does not
 * describe the other service, so a handler may let it escape.
 */
export function getCallError(request: unknown, controller: MprpcController): RpcError {
  const own = request instanceof RequestSource ? request.findOwnError(controller.cause) : null;
  return own ?? controller.error();
}

/** Wraps the application's request stream for passing to a channel. @internal */
export function toRequestSource<Req>(
  method: MethodDescriptor,
  requests: Requests<Req>,
): RequestSource<Req> {
  return requests instanceof RequestSource ? requests : new RequestSource(requests, method.request);
}
