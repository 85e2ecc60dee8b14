import type descriptor from "protobufjs/ext/descriptor.js";
import { RpcStatus } from "../api/status.js";
import type {
  ServerReflectionRequest,
  ServerReflectionResponse,
} from "../services/gen/messages.js";
import { ServerReflection } from "../services/gen/services.js";
import type { Reflected } from "../services/reflection.js";

type Response = ServerReflectionResponse.$Properties;
type FileDescriptor = descriptor.IFileDescriptorProto;

/** An index of the registered services' schemas. */
interface SchemaIndex {
  /** Number of services indexed so far. */
  services: number;
  /** Serialized file descriptors, keyed by .proto path. */
  readonly encoded: Map<string, Uint8Array>;
  readonly imports: Map<string, readonly string[]>;
  /** Maps each symbol to the path of the file that declares it. */
  readonly fileBySymbol: Map<string, string>;
}

/**
 * The gRPC reflection service, which lets clients such as grpcurl discover a provider's services and message types.
 * Only generated services have a schema; others are just listed.
 */
export class GrpcReflection extends ServerReflection {
  readonly #provider: Reflected;
  #files: SchemaIndex = {
    services: 0,
    encoded: new Map(),
    imports: new Map(),
    fileBySymbol: new Map(),
  };

  constructor(provider: Reflected) {
    super();
    this.#provider = provider;
  }

  override async *ServerReflectionInfo(
    requests: AsyncIterable<ServerReflectionRequest>,
  ): AsyncGenerator<Response> {
    for await (const request of requests) {
      yield { original_request: request, ...(await this.#respond(request)) };
    }
  }

  async #respond(request: ServerReflectionRequest): Promise<Response> {
    if (typeof request.list_services === "string") {
      const service = this.#provider.services.map(({ fullName }) => ({ name: fullName }));
      return { list_services_response: { service } };
    }
    const { encoded, imports, fileBySymbol } = await this.#read();
    const symbol = request.file_containing_symbol ?? "";
    const first = request.file_by_filename ?? fileBySymbol.get(symbol) ?? "";
    if (!encoded.has(first)) {
      const error_message = `no schema for ${symbol || first || "extensions"}`;
      return { error_response: { error_code: RpcStatus.NOT_FOUND, error_message } };
    }
    // Set iteration also visits the paths added during the loop, which yields the transitive imports.
    const paths = new Set([first]);
    for (const path of paths) for (const imported of imports.get(path) ?? []) paths.add(imported);
    const file_descriptor_proto = [...paths].flatMap((path) => encoded.get(path) ?? []);
    return { file_descriptor_response: { file_descriptor_proto } };
  }

  /** Indexes the schemas of services registered since the last request. */
  async #read(): Promise<SchemaIndex> {
    // Loaded lazily, because most servers never receive a reflection request.
    const { default: protobuf } = await import("protobufjs/ext/descriptor.js");
    const files = this.#files;
    const { services } = this.#provider;
    for (; files.services < services.length; files.services++) {
      const { schema } = services[files.services]!;
      if (schema === undefined) continue;
      for (const file of protobuf.FileDescriptorSet.decode(schema).file) {
        const path = file.name ?? "";
        if (files.encoded.has(path)) continue;
        files.encoded.set(path, protobuf.FileDescriptorProto.encode(file).finish());
        files.imports.set(path, file.dependency ?? []);
        for (const name of listDeclaredNames(file)) files.fileBySymbol.set(name, path);
      }
    }
    return files;
  }
}

interface Named {
  readonly name?: string | null;
}

interface Message extends Named {
  readonly nestedType?: readonly Message[] | null;
  readonly enumType?: readonly Named[] | null;
}

/** Returns the fully qualified names of everything declared in a file. */
function listDeclaredNames(file: FileDescriptor): string[] {
  const scope = file.package ? `${file.package}.` : "";
  const services = (file.service ?? []).flatMap(({ name, method }) => [
    `${scope}${name}`,
    ...(method ?? []).map((each) => `${scope}${name}.${each.name}`),
  ]);
  return [...services, ...listTypeNames(file.messageType, file.enumType, scope)];
}

function listTypeNames(
  messages: readonly Message[] | null | undefined,
  enums: readonly Named[] | null | undefined,
  scope: string,
): string[] {
  const inner = (messages ?? []).flatMap(({ name, nestedType, enumType }) =>
    listTypeNames(nestedType, enumType, `${scope}${name}.`),
  );
  return [...(messages ?? []), ...(enums ?? [])].map(({ name }) => `${scope}${name}`).concat(inner);
}
