/**
 * Adapts @grpc/grpc-js and connect-node to `RpcChannel` and `RpcService`, so that one test can run with any pair of
 * client and server. Everything on the wire is the work of those libraries.
 */
import { createServer } from "node:http2";
import type { Writable } from "node:stream";
import { pipeline } from "node:stream/promises";
import { promisify } from "node:util";
import { fromBinary, toBinary, type DescMethod } from "@bufbuild/protobuf";
import { EmptySchema, type Empty } from "@bufbuild/protobuf/wkt";
import {
  ConnectError,
  type Code,
  type ConnectRouter,
  type HandlerContext,
  type Transport,
} from "@connectrpc/connect";
import { compressionGzip, connectNodeAdapter, Http2SessionManager } from "@connectrpc/connect-node";
import * as grpc from "@grpc/grpc-js";
import { readMetadata } from "../../../rpc/metadata.js";
import { parseStatus } from "../../../rpc/grpc/grpcStatus.js";
import {
  interceptChannel,
  type Metadata,
  MprpcController,
  RpcError,
  type MethodDescriptor,
  type RpcChannel,
  type RpcService,
} from "../../../rpc/index.js";
import { streamsReplies, streamsRequests } from "../../../rpc/service.js";
import { encode } from "../../support/encoding.js";
import { listenOnLoopback } from "../../support/listen.js";
import { closeLater } from "../support.js";

type Messages<T = unknown> = Iterable<T> | AsyncIterable<T>;

/** Makes one call of any kind, as a stream of encoded requests and a stream of encoded replies. */
type Exchange = (
  method: MethodDescriptor,
  requests: AsyncIterable<Buffer>,
  controller: MprpcController,
) => AsyncIterable<Uint8Array>;

async function* map<T, U>(messages: Messages<T>, convert: (message: T) => U): AsyncGenerator<U> {
  for await (const message of messages) yield convert(message);
}

async function last<T>(messages: AsyncIterable<T>): Promise<T> {
  let result: T | undefined;
  for await (const message of messages) result = message;
  return result!;
}

export function toChannel(exchange: Exchange): RpcChannel {
  // The interceptor never calls the next channel, so there is none.
  return interceptChannel(null as never, () => async ({ method, controller, request }) => {
    const requests = streamsRequests(method) ? (request as Messages) : [request];
    const encoded = map(requests, (message) => encode(method.request, message));
    const messages = map(exchange(method, encoded, controller), (bytes) =>
      method.response.decode(bytes),
    );
    if (streamsReplies(method)) return { kind: "server_stream", messages };
    return { kind: "unary", message: await last(messages) };
  });
}

/** The server's counterpart of an `Exchange`. */
async function* handle(
  service: RpcService,
  method: MethodDescriptor,
  encoded: Messages<Uint8Array>,
  controller: MprpcController,
): AsyncGenerator<Buffer> {
  const requests = map(encoded, (bytes) => method.request.decode(bytes));
  const request = streamsRequests(method) ? requests : await last(requests);
  const replies = streamsReplies(method)
    ? (service.callStream!(method, controller, request) as Messages)
    : [await new Promise((resolve) => service.callMethod(method, controller, request, resolve))];
  if (controller.failed()) throw controller.error();
  yield* map(replies, (reply) => encode(method.response, reply));
}

const getPath = ({ serviceFullName, name }: MethodDescriptor) => `/${serviceFullName}/${name}`;
const same = (bytes: Buffer): Buffer => bytes;

function toGrpcJsMetadata(metadata: Metadata): grpc.Metadata {
  const converted = new grpc.Metadata();
  for (const [name, value] of metadata)
    converted.add(name, name.endsWith("-bin") ? Buffer.from(value, "base64") : value);
  return converted;
}

function toHeaderList(metadata: grpc.Metadata): string[] {
  return Object.entries(metadata.toHttp2Headers()).flatMap(([name, values]) =>
    [values].flat().flatMap((value) => [name, String(value)]),
  );
}

export function openGrpcJsChannel(port: number, options: grpc.ClientOptions = {}): RpcChannel {
  const client = new grpc.Client(`127.0.0.1:${port}`, grpc.credentials.createInsecure(), options);
  closeLater(() => client.close());
  return toChannel(async function* (method, requests, controller) {
    const metadata = toGrpcJsMetadata(controller.metadata);
    const deadline = Date.now() + (controller.timeoutMs ?? Infinity);
    const call = client.makeBidiStreamRequest(getPath(method), same, same, metadata, { deadline });
    controller.notifyOnCancel(() => call.cancel());
    call.on("metadata", (headers: grpc.Metadata) => {
      controller.replyMetadata = () => readMetadata(toHeaderList(headers));
    });
    // The "error" event would destroy the stream, along with the messages that precede the status.
    const emit = call.emit.bind(call);
    call.emit = (event: string, ...values: unknown[]) =>
      event !== "error" && emit(event, ...values);
    const ended = new Promise<grpc.StatusObject>((resolve) => call.on("status", resolve));
    pipeline(requests, call as Writable).catch(() => {});
    yield* call;
    const status = await ended;
    const trailers = toHeaderList(status.metadata);
    controller.trailingMetadata = () => readMetadata(trailers);
    if (status.code === grpc.status.OK) return;
    const { details } = parseStatus(["grpc-status", "2", ...trailers])!;
    throw new RpcError(status.code, status.details, { details });
  });
}

/** Returns the port. */
export function serveWithGrpcJs(
  service: RpcService,
  options: grpc.ServerOptions = {},
): Promise<number> {
  const server = new grpc.Server(options);
  closeLater(() => server.forceShutdown());
  for (const method of service.descriptor.methods) {
    const serve = async (call: grpc.ServerDuplexStream<Buffer, Buffer>): Promise<void> => {
      const controller = new MprpcController();
      controller.metadata = () => readMetadata(toHeaderList(call.metadata));
      const requests = call.iterator({ destroyOnReturn: false });
      try {
        for await (const reply of handle(service, method, requests, controller)) {
          call.sendMetadata(toGrpcJsMetadata(controller.replyMetadata));
          call.write(reply);
        }
        call.end(toGrpcJsMetadata(controller.trailingMetadata));
      } catch (error) {
        const { status, message } = error as RpcError;
        call.emit("error", { code: status, details: message });
      }
    };
    server.register(
      getPath(method),
      (call: Parameters<typeof serve>[0]) => void serve(call),
      same,
      same,
      "bidi",
    );
  }
  const insecure = grpc.ServerCredentials.createInsecure();
  return promisify(server.bindAsync.bind(server))("127.0.0.1:0", insecure);
}

/** Every message is declared as `Empty`, which keeps its bytes as unknown fields. */
function toDescMethod({ serviceFullName, name, kind = "unary" }: MethodDescriptor): DescMethod {
  const methodKind = kind === "unary" ? kind : `${kind}ing`;
  const parent = { typeName: serviceFullName };
  return {
    kind: "rpc",
    parent,
    name,
    methodKind,
    input: EmptySchema,
    output: EmptySchema,
  } as never;
}

const wrap = (bytes: Uint8Array): Empty => fromBinary(EmptySchema, bytes);
const unwrap = (message: Empty): Uint8Array => toBinary(EmptySchema, message);
const fromHeaders = (headers: Headers) => () => readMetadata([...headers].flat());

/** `createTransport` selects one of connect-node's protocols. */
export function openConnectNodeChannel(
  port: number,
  createTransport: (options: { baseUrl: string; sessionManager: Http2SessionManager }) => Transport,
): RpcChannel {
  const baseUrl = `http://127.0.0.1:${port}`;
  const sessionManager = new Http2SessionManager(baseUrl);
  closeLater(() => sessionManager.abort());
  const transport = createTransport({ baseUrl, sessionManager });
  return toChannel(async function* (method, requests, controller) {
    const desc = toDescMethod(method);
    const input = map(requests, wrap);
    const options = [
      controller.abortSignal,
      controller.timeoutMs,
      [...controller.metadata],
    ] as const;
    try {
      const response = await (method.kind === "unary"
        ? transport.unary(desc as never, ...options, await last(input))
        : transport.stream(desc as never, ...options, input as never));
      controller.replyMetadata = fromHeaders(response.header);
      const replies = (response.stream ? response.message : [response.message]) as Messages<Empty>;
      yield* map(replies, unwrap);
      controller.trailingMetadata = fromHeaders(response.trailer);
    } catch (thrown) {
      const { code, rawMessage, metadata, details } = ConnectError.from(thrown);
      // connect-node merges the headers and trailers of a failed unary call.
      if (method.kind === "unary") controller.replyMetadata = fromHeaders(metadata);
      controller.trailingMetadata = fromHeaders(metadata);
      const received = details.filter((detail) => "type" in detail);
      throw new RpcError(code, rawMessage, { details: received });
    }
  });
}

/** Returns the port. connect-node compresses every reply of 1 KiB or more, if the client accepts gzip. */
export function serveWithConnectNode(service: RpcService): Promise<number> {
  const routes = (router: ConnectRouter): void => {
    for (const method of service.descriptor.methods) {
      async function* serve(input: unknown, context: HandlerContext): AsyncGenerator<Empty> {
        const controller = new MprpcController();
        controller.metadata = fromHeaders(context.requestHeader);
        const messages = (streamsRequests(method) ? input : [input]) as Messages<Empty>;
        const requests = map(messages, unwrap);
        try {
          for await (const reply of handle(service, method, requests, controller)) {
            for (const field of controller.replyMetadata) context.responseHeader.set(...field);
            yield wrap(reply);
          }
          for (const field of controller.trailingMetadata) context.responseTrailer.set(...field);
        } catch (error) {
          throw error instanceof RpcError
            ? new ConnectError(error.message, error.status as Code)
            : error;
        }
      }
      const serveOne = (input: unknown, context: HandlerContext) => last(serve(input, context));
      router.rpc(
        toDescMethod(method) as never,
        (streamsReplies(method) ? serve : serveOne) as never,
      );
    }
  };
  const server = createServer(connectNodeAdapter({ routes, acceptCompression: [compressionGzip] }));
  server.on("session", (session) => closeLater(() => session.destroy()));
  closeLater(() => void server.close());
  return listenOnLoopback(server);
}
