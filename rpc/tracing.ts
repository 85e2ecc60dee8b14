/** OpenTelemetry tracing: one client span and one server span per call. */

import type { AsyncResource } from "node:async_hooks";
import type * as OpenTelemetry from "@opentelemetry/api";
import type { Context, Span, SpanKind, Tracer } from "@opentelemetry/api";
import { getErrorMessage } from "../lib/errors.js";
import { packageVersion } from "../lib/version.js";
import type { ServerAddress } from "./client/dial.js";
import { InterceptedChannel } from "./client/interceptChannel.js";
import type {
  CallNext,
  InterceptedCall,
  InterceptedReply,
  Interceptor,
  StreamReply,
} from "./interceptor.js";
import { loadOpenTelemetry } from "./loadOpenTelemetry.cjs";
import type { Metadata } from "./metadata.js";
import { getDisclosedStatus } from "./outgoingError.js";
import { interceptService } from "./server/interceptService.js";
import type { MethodDescriptor, RpcChannel, RpcService } from "./service.js";
import { RpcError, RpcStatus, statusName } from "./status.js";

type Api = typeof OpenTelemetry;

/** The global key under which OpenTelemetry API v1 stores registered providers. */
const registry = Symbol.for("opentelemetry.js.api.1");

/** Null when the application has registered no tracer provider. */
function tracing({ needsParent = false } = {}): Tracing | null {
  // Load the API only if the application already uses it, because loading adds 10% to the startup time of a node.
  const api = registry in globalThis ? loadOpenTelemetry() : null;
  if (api === null) return null;
  const provider = api.trace.getTracerProvider();
  const scope = ["mprpc-raft", packageVersion()] as const;
  // The API wraps the provider in a proxy, which has no delegate until one is registered.
  const tracer =
    "getDelegateTracer" in provider
      ? (provider as InstanceType<Api["ProxyTracerProvider"]>).getDelegateTracer(...scope)
      : provider.getTracer(...scope);
  return tracer === undefined ? null : new Tracing(api, tracer, needsParent);
}

/**
 * Returns a channel that creates a span for each call and propagates its context in the metadata. Returns `channel`
 * itself if no `@opentelemetry/api` tracer provider is registered.
 */
export function traceChannel(channel: RpcChannel & Partial<ServerAddress>): RpcChannel {
  const found = tracing();
  return found === null ? channel : new InterceptedChannel(channel, [found.client(channel)]);
}

/** The server-side counterpart of `traceChannel`. */
export function traceService(service: RpcService): RpcService {
  const found = tracing();
  return found === null ? service : interceptService(service, [found.server()]);
}

/**
 * Like `traceChannel`, for the Clerk. It only continues the application's traces, and never starts one, because every
 * poll, lease renewal and batch would otherwise be a trace of its own.
 */
export function traceOwnChannel(channel: RpcChannel & Partial<ServerAddress>): RpcChannel {
  const found = tracing({ needsParent: true });
  return found === null ? channel : new InterceptedChannel(channel, [found.client(channel)]);
}

/** The server-side counterpart of `traceOwnChannel`. These services never modify a reply, so it needs no copy. */
export function traceOwnService(service: RpcService): RpcService {
  const found = tracing({ needsParent: true });
  return found === null ? service : interceptService(service, [found.server()], (_, it) => it);
}

/**
 * For calls that share one request, whose own span can't be in all of their traces. Creates a client span in the async
 * context of each caller, which lasts until `request` has resolved.
 */
export function traceCallers(
  method: MethodDescriptor,
  callers: readonly { readonly context: AsyncResource }[],
  request: Promise<unknown>,
): void {
  const found = tracing({ needsParent: true });
  if (found === null) return;
  const spans = callers.map(({ context }) =>
    context.runInAsyncScope(() => found.startClientSpan(method)),
  );
  void request.then(() => spans.forEach((span) => span?.end()));
}

/** Statuses that mark a server span as failed, per OpenTelemetry's gRPC conventions. */
const serverErrors: ReadonlySet<RpcStatus> = new Set([
  RpcStatus.UNKNOWN,
  RpcStatus.DEADLINE_EXCEEDED,
  RpcStatus.UNIMPLEMENTED,
  RpcStatus.INTERNAL,
  RpcStatus.UNAVAILABLE,
  RpcStatus.DATA_LOSS,
]);

function setIfValid(metadata: Metadata, name: string, value: string): void {
  try {
    metadata.set(name, value);
  } catch {
    // A header such as `baggage` comes from the application's own visitors, who must not be able to fail the call.
  }
}

class Tracing {
  readonly #api: Api;
  readonly #tracer: Tracer;
  /** Whether a call outside of a trace gets no span. */
  readonly #needsParent: boolean;

  constructor(api: Api, tracer: Tracer, needsParent: boolean) {
    this.#api = api;
    this.#tracer = tracer;
    this.#needsParent = needsParent;
  }

  client(server: Partial<ServerAddress>): Interceptor {
    const { context, propagation, SpanKind: kinds } = this.#api;
    return (next) => (call) => {
      const { host, port } = server;
      const address = { "server.address": host, "server.port": port };
      const span = this.#start(call, kinds.CLIENT, context.active(), address);
      if (span === undefined) return next(call);
      propagation.inject(span.context, call.controller.metadata, { set: setIfValid });
      return span.follow(next, call);
    };
  }

  server(): Interceptor {
    const { propagation, ROOT_CONTEXT, SpanKind: kinds } = this.#api;
    return (next) => (call) => {
      const { metadata } = call.controller;
      const parent = propagation.extract(ROOT_CONTEXT, metadata, {
        keys: (carrier) => Array.from(carrier, ([name]) => name),
        get: (carrier, name) => carrier.get(name) ?? undefined,
      });
      return this.#start(call, kinds.SERVER, parent)?.follow(next, call) ?? next(call);
    };
  }

  startClientSpan(method: MethodDescriptor): Span | undefined {
    return this.#start({ method }, this.#api.SpanKind.CLIENT, this.#api.context.active())?.span;
  }

  #start(
    { method }: Pick<InterceptedCall, "method">,
    kind: SpanKind,
    parent: Context,
    address: Record<string, string | number | undefined> = {},
  ): CallSpan | undefined {
    if (this.#needsParent && this.#api.trace.getSpan(parent) === undefined) return undefined;
    const name = `${method.serviceFullName ?? method.serviceName}/${method.name}`;
    const attributes = { "rpc.system.name": "mprpc", "rpc.method": name, ...address };
    const span = this.#tracer.startSpan(name, { kind, attributes }, parent);
    const isClient = kind === this.#api.SpanKind.CLIENT;
    return new CallSpan(this.#api, span, this.#api.trace.setSpan(parent, span), isClient);
  }
}

class CallSpan {
  readonly context: Context;
  readonly span: Span;
  readonly #api: Api;
  readonly #isClient: boolean;

  constructor(api: Api, span: Span, context: Context, isClient: boolean) {
    this.#api = api;
    this.span = span;
    this.context = context;
    this.#isClient = isClient;
  }

  /** Runs the call inside the span, which ends when the reply arrives or the stream ends. */
  async follow(next: CallNext, call: InterceptedCall): Promise<InterceptedReply> {
    try {
      const reply = await this.#api.context.with(this.context, () => next(call));
      if (reply.kind === "server_stream") return this.#followStream(reply);
      this.#end(RpcStatus.OK);
      return reply;
    } catch (error) {
      this.#fail(error);
      throw error;
    }
  }

  #followStream({ kind, messages }: StreamReply): StreamReply {
    const start = (): AsyncIterator<unknown> => {
      const iterator = messages[Symbol.asyncIterator]();
      return {
        next: async () => {
          try {
            const result = await iterator.next();
            if (result.done === true) this.#end(RpcStatus.OK);
            return result;
          } catch (error) {
            this.#fail(error);
            throw error;
          }
        },
        return: async () => {
          this.#end(RpcStatus.CANCELLED);
          await iterator.return?.();
          return { done: true, value: undefined };
        },
      };
    };
    return { kind, messages: { [Symbol.asyncIterator]: start } };
  }

  #fail(error: unknown): void {
    const status =
      this.#isClient && error instanceof RpcError ? error.status : getDisclosedStatus(error);
    if (this.#isClient || serverErrors.has(status)) {
      this.span.setAttribute("error.type", statusName(status));
      this.span.setStatus({
        code: this.#api.SpanStatusCode.ERROR,
        message: getErrorMessage(error),
      });
    }
    this.#end(status);
  }

  #end(status: RpcStatus): void {
    // The span has already ended.
    if (!this.span.isRecording()) return;
    this.span.setAttribute("rpc.status_code", statusName(status));
    this.span.end();
  }
}
