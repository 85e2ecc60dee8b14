import { ignoreRejection } from "../../lib/errors.js";
import { copyMessage } from "../encodedMessage.js";
import {
  chainInterceptors,
  chainStreamInterceptors,
  unaryMessage,
  streamMessages,
  type CallNext,
  type Interceptor,
  type InterceptedCall,
  type InterceptedReply,
} from "../interceptor.js";
import type { MprpcController } from "../mprpcController.js";
import type { Codec, MethodDescriptor, RpcService, ServiceDescriptor } from "../service.js";
import {
  createIterator,
  deferErrors,
  iterate,
  onIterationEnd,
  toAsyncIterable,
} from "../streamSource.js";

type CopyReply = (codec: Codec<unknown>, reply: unknown) => unknown;

/**
 * Wraps a service in `interceptors`, outermost first.
 * @param copyReply protects a reply from a handler that reuses its memory while the interceptors run.
 */
export function interceptService(
  service: RpcService,
  interceptors: readonly Interceptor[],
  copyReply: CopyReply = copyMessage,
): RpcService {
  if (interceptors.length === 0) return service;
  const guarded = interceptors.map((each) => (next: CallNext) => guardLayer(each(next)));
  return new InterceptedService(service, guarded, copyReply);
}

/** Makes `controller.setFailed` act like a throw from `layer`, which is an interceptor or the handler. */
function guardLayer(layer: CallNext): CallNext {
  return async (call) => {
    const { controller } = call;
    controller.isIntercepted = true;
    // This failure is the calling interceptor's. It stays pending until that returns, so catching it can't undo it.
    if (controller.hasPendingFailure) throw controller.error();
    // Any other failure belongs to an earlier attempt.
    controller.clearFailure();
    try {
      let reply = await layer(call);
      if (reply.kind === "server_stream")
        reply = { ...reply, messages: guardMessages(reply.messages, controller) };
      if (!controller.hasPendingFailure) return reply;
      if (reply.kind === "server_stream") ignoreRejection(iterate(reply.messages).return?.());
    } catch (thrown) {
      if (!controller.hasPendingFailure) throw thrown;
    }
    throw controller.raiseFailure();
  };
}

/**
 * Ends a running stream once the call has failed. All layers run at once here, so the failure may be that of the
 * outermost. It therefore stays pending, and no layer can recover from it.
 */
function guardMessages(
  messages: AsyncIterable<unknown>,
  controller: MprpcController,
): AsyncIterable<unknown> {
  deferErrors(messages);
  const open = (): AsyncIterator<unknown> => {
    const iterator = iterate(messages);
    const next = async (): Promise<IteratorResult<unknown>> => {
      const result = controller.hasPendingFailure ? null : await iterator.next();
      if (result === null || controller.hasPendingFailure) {
        await iterator.return?.();
        throw controller.error();
      }
      // This layer may have recovered from an inner one's failure.
      if (result.done === true) controller.clearFailure();
      return result;
    };
    return createIterator(next, () => iterator.return?.());
  };
  return { [Symbol.asyncIterator]: open };
}

class InterceptedService implements RpcService {
  readonly descriptor: ServiceDescriptor;
  readonly authenticates: boolean;
  readonly maxRequestBytesInFlight: number;
  /** Absent if the service has no streaming methods, so the provider still returns UNIMPLEMENTED. */
  readonly callStream?: NonNullable<RpcService["callStream"]>;
  readonly #unary: CallNext;

  constructor(service: RpcService, interceptors: readonly Interceptor[], copyReply: CopyReply) {
    this.descriptor = service.descriptor;
    this.authenticates = service.authenticates === true;
    this.maxRequestBytesInFlight = service.maxRequestBytesInFlight ?? Infinity;
    const handler = guardLayer((call) => runHandler(service, call, copyReply));
    this.#unary = chainInterceptors(interceptors, handler);
    if (service.callStream === undefined) return;
    this.callStream = interceptStreams(service, interceptors, copyReply);
  }

  callMethod(
    method: MethodDescriptor,
    controller: MprpcController,
    request: unknown,
    done: (response: unknown) => void,
  ): void {
    void this.#handle({ method, controller, request }, done);
  }

  async #handle(call: InterceptedCall, done: (response: unknown) => void): Promise<void> {
    let message: unknown = null;
    try {
      message = unaryMessage(await this.#unary(call));
      // An interceptor may have recovered from a handler failure.
      if (!call.controller.hasPendingFailure) call.controller.clearFailure();
    } catch (thrown) {
      call.controller.setThrown(thrown);
    }
    done(message);
  }
}

/** Closes the handler's streams that no interceptor has started to read by the end of the call. */
function interceptStreams(
  service: RpcService,
  interceptors: readonly Interceptor[],
  copyReply: CopyReply,
): NonNullable<RpcService["callStream"]> {
  const ends = new WeakMap<MprpcController, Promise<void>>();
  const handler = guardLayer(async ({ method, controller, request }) => {
    // Don't start the handler of a canceled call. It could wait forever for an abort event that has already fired.
    if (controller.isCanceled()) throw controller.abortSignal.reason;
    const messages = await toAsyncIterable(
      service.callStream!(method, controller, request),
      controller,
      (reply) => copyReply(method.response, reply),
    );
    let iterator: AsyncIterator<unknown> | undefined;
    const open = (): AsyncIterator<unknown> => (iterator = messages[Symbol.asyncIterator]());
    // The call has ended, so an error cannot be reported.
    ends
      .get(controller)
      ?.then(() => (iterator === undefined ? open().return?.() : undefined))
      .catch(() => {});
    return { kind: "server_stream", messages: { [Symbol.asyncIterator]: open } };
  });
  const stream = chainStreamInterceptors(interceptors, handler);
  return async (method, controller, request) => {
    let end!: () => void;
    ends.set(controller, new Promise((resolve) => (end = resolve)));
    try {
      return onIterationEnd(streamMessages(await stream({ method, controller, request })), end);
    } catch (thrown) {
      end();
      throw thrown;
    }
  };
}

function runHandler(
  service: RpcService,
  { method, controller, request }: InterceptedCall,
  copyReply: CopyReply,
): Promise<InterceptedReply> {
  return new Promise((resolve, reject) => {
    try {
      service.callMethod(method, controller, request, (message) => {
        if (controller.failed()) reject(controller.error());
        else resolve({ kind: "unary", message: copyReply(method.response, message) });
      });
    } catch (thrown) {
      controller.setThrown(thrown);
      reject(controller.error());
    }
  });
}
