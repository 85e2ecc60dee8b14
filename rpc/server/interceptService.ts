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
import { CallLayer, getLayer } from "./callLayer.js";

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
  const guarded = interceptors.map(
    (each) => (next: CallNext) => guardLayer(each(markHandled(next))),
  );
  return new InterceptedService(service, guarded, copyReply);
}

/** An interceptor may deny a call without awaiting `next`, which then rejects. That must not end the process. */
function markHandled(next: CallNext): CallNext {
  return (call) => {
    const reply = next(call);
    ignoreRejection(reply);
    return reply;
  };
}

/**
 * Makes `controller.setFailed` act like a throw from `run`, which is an interceptor or the handler. With `failsAtEnd`,
 * the failure follows the last message of a running stream, as a handler's does without interceptors.
 */
function guardLayer(run: CallNext, { failsAtEnd = false } = {}): CallNext {
  return async (call) => {
    const layer = new CallLayer(call.controller);
    layer.recover();
    let messages: AsyncIterable<unknown> | undefined;
    try {
      const reply = await run({ ...call, controller: layer.controller });
      if (reply.kind !== "server_stream") {
        layer.recover();
        return reply;
      }
      messages = guardMessages(reply.messages, layer, failsAtEnd);
      layer.throwIfFailed();
      return { ...reply, messages };
    } catch (thrown) {
      if (messages !== undefined) ignoreRejection(iterate(messages).return?.());
      throw layer.fail(thrown);
    }
  };
}

/** Ends a running stream once its layer or an outer one has failed. */
function guardMessages(
  messages: AsyncIterable<unknown>,
  layer: CallLayer,
  failsAtEnd: boolean,
): AsyncIterable<unknown> {
  deferErrors(messages);
  const gate = failsAtEnd ? layer.outer : layer;
  const open = (): AsyncIterator<unknown> => {
    const iterator = iterate(messages);
    const next = async (): Promise<IteratorResult<unknown>> => {
      try {
        gate?.throwIfFailed();
        const result = await iterator.next();
        if (result.done === true) layer.recover();
        else gate?.throwIfFailed();
        return result;
      } catch (thrown) {
        if (layer.failure !== undefined) ignoreRejection(iterator.return?.());
        throw layer.fail(thrown);
      }
    };
    return createIterator(next, () => iterator.return?.());
  };
  return { [Symbol.asyncIterator]: open };
}

export class InterceptedService implements RpcService {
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
  const handler: CallNext = async ({ method, controller, request }) => {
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
      .get(getLayer(controller)!.shared)
      ?.then(() => (iterator === undefined ? open().return?.() : undefined))
      .catch(() => {});
    return { kind: "server_stream", messages: { [Symbol.asyncIterator]: open } };
  };
  const stream = chainStreamInterceptors(interceptors, guardLayer(handler, { failsAtEnd: true }));
  return async (method, controller, request) => {
    let end!: () => void;
    ends.set(getLayer(controller)?.shared ?? controller, new Promise((resolve) => (end = resolve)));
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
        // `controller.failed()` alone may be due to another attempt.
        const { failure, cancellation } = getLayer(controller)!;
        if (failure ?? cancellation) reject(failure ?? cancellation);
        else resolve({ kind: "unary", message: copyReply(method.response, message) });
      });
    } catch (thrown) {
      controller.setThrown(thrown);
      reject(controller.error());
    }
  });
}
