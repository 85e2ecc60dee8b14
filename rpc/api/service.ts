/**
 * What generated code, `RpcProvider` and `MprpcChannel` have in common, like protobuf's generic
 * services (`Service`, `RpcChannel`, `MethodDescriptor`) in the C++ original.
 */
import type { ByteWriter } from "../protobuf/byteWriter.js";
import type { CallOptions, MprpcController } from "../mprpcController.js";

/**
 * Encodes and decodes one message type. `Init` is what may be encoded: in generated code, a message
 * whose fields are all optional.
 */
export interface Codec<T, Init = T> {
  /**
   * Appends the message to `writer`, which may hold a part of it after an error.
   * @throws RpcError with INVALID_ARGUMENT that names the field, for a value that the field's type
   * can't hold, such as an unsafe integer.
   */
  encode(message: Init, writer: ByteWriter): void;
  /**
   * True: the `bytes` fields of a request are not copied but sent from the application's memory,
   * which the application may change as soon as the call has ended.
   */
  readonly borrowsFields?: boolean;
  /**
   * The `bytes` fields of the result may be views of `bytes`: copy those that you keep longer than
   * the call.
   * @throws Error when `bytes` is not such a message.
   */
  decode(bytes: Uint8Array): T;
  /** Decodes `bytes[start..end)`. Optional; saves making a view of each message. */
  decodePart?(bytes: Uint8Array, start: number, end: number): T;
}

export function decodePart<T>(codec: Codec<T>, bytes: Uint8Array, start: number, end: number): T {
  if (codec.decodePart !== undefined) return codec.decodePart(bytes, start, end);
  return codec.decode(bytes.subarray(start, end));
}

/** A generated codec. */
export interface NamedCodec<T, Init = T> extends Codec<T, Init> {
  /** The name of the message, with its package: `shop.v1.OutOfStock`. */
  readonly fullName: string;
}

/** Which side of a call sends a stream of messages instead of one. */
export type MethodKind = "unary" | "server_stream" | "client_stream" | "bidi_stream";

export interface MethodDescriptor<Req = unknown, Res = unknown> {
  /** As requests name it: `kvServerRpc`, or with the package if the service was generated with `--full-names`. */
  readonly serviceName: string;
  readonly name: string;
  /** Position of the method in its service. */
  readonly index: number;
  readonly request: Codec<Req>;
  readonly response: Codec<Res>;
  /** Absent: unary. */
  readonly kind?: MethodKind;
  /**
   * True: a call may last long because it waits for other clients, as for a lock. A server does not count it for
   * `maxCallsInFlight`.
   */
  readonly waits?: boolean;
}

/** Whether a client sends a stream of requests: the method is `rpc M(stream Req)`. */
export function streamsRequests({ kind }: MethodDescriptor): boolean {
  return kind === "client_stream" || kind === "bidi_stream";
}

/** Whether the server answers with a stream of replies: the method `returns (stream Res)`. */
export function streamsReplies({ kind }: MethodDescriptor): boolean {
  return kind === "server_stream" || kind === "bidi_stream";
}

export interface ServiceDescriptor {
  readonly name: string;
  /** With the package: `raftKVRpcProctoc.kvServerRpc`. */
  readonly fullName: string;
  readonly methods: readonly MethodDescriptor[];
  /**
   * A serialized google.protobuf.FileDescriptorSet with the service and all that it refers to. Only
   * generated services have one.
   */
  readonly schema?: Uint8Array;
}

/** `service` with some of its methods replaced, such as by methods with faster codecs. */
export function withMethods(
  service: ServiceDescriptor,
  replacements: readonly MethodDescriptor[],
): ServiceDescriptor {
  const methods = service.methods.map(
    (method) => replacements.find(({ name }) => name === method.name) ?? method,
  );
  return { ...service, methods };
}

/**
 * A service that an `RpcProvider` can offer. Generated abstract services implement `callMethod` and
 * call one method for each method of the .proto. A service on a hot path may implement `callMethod`
 * itself, which saves a promise for each call.
 */
export interface RpcService {
  readonly descriptor: ServiceDescriptor;
  /**
   * True: a response may hold views of memory that changes after `done` has returned. The response
   * is encoded before that; interceptors, which run later, get a copy.
   */
  readonly borrowsBytes?: boolean;
  /**
   * True: clients authenticate by calls of this service, see `authentication.ts`. Its calls are
   * accepted even when `maxConnections` or `maxTotalCallsInFlight` is reached, so its handlers must
   * be quick.
   */
  readonly authenticates?: boolean;
  /**
   * How many bytes of requests to this service one connection may have in flight, so that one
   * client can't fill a queue that all clients share. When a request goes beyond that, the provider
   * reads nothing more from its connection until there is room. A single request that is larger
   * runs alone. Default: no limit.
   */
  readonly maxRequestBytesInFlight?: number;
  /**
   * Runs one call that has one reply. `request` is the message of the client, or an AsyncIterable of
   * messages if the method `streamsRequests`. Must call `done` exactly once, now or later. If
   * `controller.failed()` is true then, the client gets that failure instead of `response`. When
   * `callMethod` throws an RpcError, the client gets that error; when it throws anything else,
   * INTERNAL.
   */
  callMethod(
    method: MethodDescriptor,
    controller: MprpcController,
    request: unknown,
    done: (response: unknown) => void,
  ): void;
  /**
   * Runs one call that has a stream of replies; only for services with such methods. `request` is as
   * in `callMethod`. The provider asks for the next message when that can be sent, and encodes it at
   * once. When the client cancels or disconnects, the provider calls the iterator's `return`, and the
   * call is in flight until that has settled.
   *
   * A service that has messages for many streams at once returns a `StreamSource` instead, which
   * costs no promise for each message.
   */
  callStream?(
    method: MethodDescriptor,
    controller: MprpcController,
    request: unknown,
  ): AsyncIterable<unknown> | PromiseLike<AsyncIterable<unknown>> | StreamSource;
}

/** The sending end of a streaming call. */
export interface StreamOutput {
  /**
   * Whether a message may be sent now: the client has granted credit, and the output has room. After
   * a false, `StreamSource.onReady` is called when there may be both again.
   */
  readonly ready: boolean;
  /** Encodes and sends one message. To be called only once `ready` was true after the last message. */
  send(message: unknown): void;
  /** Ends the stream with the status in the call's controller. Only the first time counts. */
  end(): void;
}

/** Sends the messages of one stream itself, whenever it has some. */
export interface StreamSource {
  /** Called once, before all others. */
  start(output: StreamOutput): void;
  /** There may be credit and room again after `ready` was false. */
  onReady(): void;
  /** Nothing can be sent any more, because the client has canceled the call or is gone. Must call `end`, now or later. */
  onStopped(): void;
}

/** Receives the messages of a stream. */
export interface StreamSink<Res> {
  /** When the application has taken the message, pass `cost` to `StreamFlow.grant`. */
  onMessage(message: Res, cost: number): void;
  /** Called once, after the last message; `controller` says how the stream ended. */
  onEnd(): void;
}

export interface StreamFlow {
  /** Allows the server to send `bytes` more. */
  grant(bytes: number): void;
}

export interface UnaryChannel {
  /**
   * Starts one call that has one reply. `request` is an AsyncIterable of messages if the method
   * `streamsRequests`. Calls `done` exactly once, after it has returned: with the reply, or with
   * `null` when the call failed as `controller` says. Never throws.
   */
  callMethod<Req, Res>(
    method: MethodDescriptor<Req, Res>,
    controller: MprpcController,
    request: Req,
    done: (response: Res | null) => void,
  ): void;
}

/** What a generated stub makes its calls on. */
export interface RpcChannel extends UnaryChannel {
  /**
   * Starts one call that has a stream of replies. `request` is as in `callMethod`. Calls
   * `sink` only after it has returned. Never throws. On a revision-1 connection the call fails with
   * UNIMPLEMENTED.
   */
  callStream<Req, Res>(
    method: MethodDescriptor<Req, Res>,
    controller: MprpcController,
    request: Req,
    sink: StreamSink<Res>,
  ): StreamFlow;
  /**
   * Sends a request that the server runs and does not answer. Never throws; if the request could
   * not be sent, the controller, if one was given, says why.
   */
  notify<Req, Res>(
    method: MethodDescriptor<Req, Res>,
    request: Req,
    options?: MprpcController | CallOptions,
  ): void;
}
