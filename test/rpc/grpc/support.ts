import { fromBinary } from "@bufbuild/protobuf";
import { BinaryReader } from "@bufbuild/protobuf/wire";
import { AnySchema } from "@bufbuild/protobuf/wkt";
import {
  Client,
  credentials,
  Metadata,
  status,
  type CallOptions,
  type ClientDuplexStream,
  type ChannelCredentials,
  type ClientOptions,
  type ServiceError,
  type StatusObject,
} from "@grpc/grpc-js";
import { GrpcServer, type GrpcServerOptions } from "../../../rpc/grpc/index.js";
import {
  RpcProvider,
  type Codec,
  type ErrorDetail,
  type MethodDescriptor,
  type RpcProviderOptions,
  type RpcService,
} from "../../../rpc/index.js";
import { encode } from "../../support/encoding.js";
import type { GetReply } from "../../support/kvServerRpc.js";
import { closeLater, TestService, text, until } from "../support.js";

/** Serves `service` over gRPC only. */
export async function startGrpc<Service extends RpcService = TestService>(
  options: RpcProviderOptions & { readonly grpc?: GrpcServerOptions } = {},
  service = new TestService() as RpcService as Service,
) {
  const errors: Error[] = [];
  const { grpc, ...others } = options;
  const provider = new RpcProvider({ onError: (error) => errors.push(error), ...others });
  provider.notifyService(service);
  const server = new GrpcServer(provider, grpc);
  const { port } = await server.listen("127.0.0.1", 0);
  closeLater(() => server.close(0));
  return { provider, server, service, port, errors };
}

/** The headers of a gRPC request, for raw HTTP/2 clients. */
export const postTo = (path: string): Record<string, string> => ({
  ":method": "POST",
  ":path": path,
  "content-type": "application/grpc",
});

/** Adds the gRPC length prefix to a message. */
export function framed(message: Buffer): Buffer {
  const prefix = Buffer.alloc(5);
  prefix.writeUInt32BE(message.length, 1);
  return Buffer.concat([prefix, message]);
}

export const encoded =
  <T, Init>(codec: Codec<T, Init>) =>
  (message: Init): Buffer => {
    return encode(codec, message);
  };

/** Returns the details of an encoded `google.rpc.Status`. */
export function decodeDetails(encodedStatus: Uint8Array = new Uint8Array()): ErrorDetail[] {
  const reader = new BinaryReader(encodedStatus);
  const details: ErrorDetail[] = [];
  while (reader.pos < reader.len) {
    const [field, wireType] = reader.tag();
    if (field === 3) {
      const { typeUrl, value } = fromBinary(AnySchema, reader.bytes());
      details.push({
        type: typeUrl.replace("type.googleapis.com/", ""),
        value: Buffer.from(value),
      });
    } else reader.skip(wireType);
  }
  return details;
}

interface GrpcReply<Res> {
  readonly message: Res;
  readonly headers: Metadata;
  readonly trailers: Metadata;
}

/** A @grpc/grpc-js client for one service. */
export class GrpcClient {
  readonly client: Client;
  readonly #service: string;

  constructor(
    port: number,
    service: string,
    secrets: ChannelCredentials = credentials.createInsecure(),
    options: ClientOptions = {},
  ) {
    this.client = new Client(`127.0.0.1:${port}`, secrets, options);
    this.#service = service;
    closeLater(() => this.client.close());
  }

  /** Makes one unary call. */
  call<Req, Res>(
    method: MethodDescriptor<Req, Res>,
    request: Req,
    options: CallOptions & { readonly metadata?: Metadata; readonly signal?: AbortSignal } = {},
  ): Promise<GrpcReply<Res>> {
    const { metadata = new Metadata(), signal, ...rest } = options;
    const decode = (bytes: Buffer): Res => method.response.decode(bytes);
    return new Promise((resolve, reject) => {
      let headers = new Metadata();
      let message: Res | undefined;
      const call = this.client.makeUnaryRequest(
        `/${this.#service}/${method.name}`,
        encoded(method.request),
        decode,
        request,
        metadata,
        rest,
        (error: ServiceError | null, reply?: Res) => {
          if (error !== null) reject(error);
          message = reply;
        },
      );
      signal?.addEventListener("abort", () => call.cancel());
      call.on("metadata", (received: Metadata) => (headers = received));
      call.on("status", ({ code, metadata: trailers }) => {
        if (code === status.OK)
          setImmediate(() => resolve({ message: message!, headers, trailers }));
      });
    });
  }

  /** Starts a streaming call. For a method with a unary request, send exactly one message. */
  open<Req, Res>(
    method: MethodDescriptor<Req, Res>,
    options: CallOptions = {},
  ): ClientDuplexStream<Req, Res> {
    return this.client.makeBidiStreamRequest(
      `/${this.#service}/${method.name}`,
      encoded(method.request),
      (bytes: Buffer) => method.response.decode(bytes),
      new Metadata(),
      options,
    );
  }
}

/** Reads a stream to its end. */
export async function readAll(stream: ClientDuplexStream<never, GetReply>) {
  const values: string[] = [];
  let ended: StatusObject | undefined;
  stream.on("status", (outcome) => (ended = outcome));
  try {
    for await (const { Value } of stream as AsyncIterable<GetReply>) values.push(text(Value));
  } catch {
    // The error is also reported through `ended`.
  }
  await until(() => ended !== undefined, "the end of the stream");
  return { values, ended: ended! };
}
