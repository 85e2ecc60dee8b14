import { getCallError, releaseRequests } from "./client/requestSource.js";
import type { CallOptions, MprpcController } from "./mprpcController.js";
import type { MethodDescriptor, RpcChannel, StreamFlow, StreamSink } from "./service.js";
import { MessageQueue } from "./streams/messageQueue.js";
import { prepareCall } from "./stub.js";

/**
 * The replies of a `returns (stream Res)` method, in order. Can be iterated only once.
 *
 * ```ts
 * for await (const event of stub.Watch({ prefix })) show(event);
 * ```
 *
 * If the stream fails, the loop throws an RpcError after yielding the messages already received. Exiting the loop early
 * cancels the call and its handler. The server sends at most `streamWindowBytes` ahead of the consumer. A message's
 * `bytes` fields may be views of a shared buffer: copy any that you retain.
 */
export class MessageStream<Res> implements AsyncIterableIterator<Res, undefined> {
  /** Gives access to the reply metadata and, once the stream has ended, to its status and trailing metadata. */
  readonly controller: MprpcController;
  readonly #messages: MessageQueue<Res>;
  #ended = false;

  /** Starts the call. @internal */
  constructor(
    start: (sink: StreamSink<Res>) => StreamFlow,
    controller: MprpcController,
    request?: unknown,
  ) {
    this.controller = controller;
    const messages = new MessageQueue<Res>((cost) => flow.grant(cost));
    this.#messages = messages;
    const flow = start({
      onMessage: (message, cost) => messages.push(message, cost),
      onEnd: () => this.#onEnd(request),
    });
  }

  /** Cancels the call; a loop over the messages then throws CANCELLED. */
  cancel(): void {
    this.controller.startCancel();
  }

  /** Returns the stream itself, so a second loop does not start over. */
  [Symbol.asyncIterator](): this {
    return this;
  }

  /** Resolves with the next message. If the stream has failed, rejects once with an RpcError. */
  next(): Promise<IteratorResult<Res, undefined>> {
    return this.#messages.next();
  }

  /** Cancels the call. Invoked by `for await` when the loop exits early. */
  return(): Promise<IteratorResult<Res, undefined>> {
    const result = this.#messages.return();
    if (!this.#ended) this.controller.startCancel();
    return result;
  }

  #onEnd(request: unknown): void {
    this.#ended = true;
    const { controller } = this;
    controller.settleReplyMetadata();
    const error = controller.failed() ? getCallError(request, controller) : undefined;
    if (controller.isCanceled() || controller.signal?.aborted === true) {
      this.#messages.cancel(error);
    } else this.#messages.end(error);
  }
}

/** @internal */
export function callServerStream<Req, Res>(
  channel: RpcChannel,
  method: MethodDescriptor<Req, Res>,
  request: Req,
  options?: MprpcController | CallOptions,
): MessageStream<Res> {
  const controller = prepareCall(request, options);
  const start = (sink: StreamSink<Res>): StreamFlow =>
    channel.callStream(method, controller, request, {
      ...sink,
      onEnd() {
        // Closing the requests runs the application's code, which may reuse the controller.
        const report = controller.keepFailureFor(() => sink.onEnd());
        releaseRequests(request);
        report();
      },
    });
  return new MessageStream(start, controller, request);
}
