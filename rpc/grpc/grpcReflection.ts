import { explainMissingSchema } from "../service.js";
import type {
  ServerReflectionRequest,
  ServerReflectionResponse,
} from "../services/gen/messages.js";
import { ServerReflection } from "../services/gen/services.js";
import type { Reflected } from "../services/reflection.js";
import { RpcStatus } from "../status.js";
import type { SchemaIndex } from "./schemaIndex.js";

type Response = ServerReflectionResponse.$Properties;

/**
 * The gRPC reflection service, which lets clients such as grpcurl discover a provider's services and message types.
 * Only generated services have a schema; others are just listed.
 */
export class GrpcReflection extends ServerReflection {
  readonly #provider: Reflected;
  #index: SchemaIndex | null = null;

  /** Describes the services of `provider`, with which it must also be registered. */
  constructor(provider: Reflected) {
    super();
    this.#provider = provider;
  }

  /** @internal */
  override async *ServerReflectionInfo(
    requests: AsyncIterable<ServerReflectionRequest>,
  ): AsyncGenerator<Response> {
    for await (const request of requests) {
      const response = await this.#respond(request);
      yield { valid_host: request.host, original_request: request, ...response };
    }
  }

  async #respond(request: ServerReflectionRequest): Promise<Response> {
    const { services } = this.#provider;
    if (typeof request.list_services === "string") {
      const service = services.map(({ fullName }) => ({ name: fullName }));
      return { list_services_response: { service } };
    }
    // Loaded lazily, because most servers never receive a reflection request.
    const { SchemaIndex } = await import("./schemaIndex.js");
    const index = (this.#index ??= new SchemaIndex());
    for (const service of services) index.add(service);

    const { file_by_filename: path, file_containing_symbol: symbol } = request;
    const { file_containing_extension: extension, all_extension_numbers_of_type: type } = request;
    const respondWithFile = (name: string | undefined, wanted: string): Response => {
      const file_descriptor_proto = name === undefined ? [] : index.getWithImports(name);
      if (file_descriptor_proto.length > 0)
        return { file_descriptor_response: { file_descriptor_proto } };
      const service = services.find(({ fullName }) => fullName === wanted);
      return fail(
        RpcStatus.NOT_FOUND,
        service ? explainMissingSchema(service) : `no schema for ${wanted}`,
      );
    };
    if (typeof path === "string") return respondWithFile(path, path);
    if (typeof symbol === "string") return respondWithFile(index.symbols.get(symbol), symbol);
    if (extension) {
      const [name, number] = [extension.containing_type ?? "", extension.extension_number ?? 0];
      return respondWithFile(
        index.extensions.get(name)?.get(number),
        `extension ${number} of ${name}`,
      );
    }
    if (typeof type !== "string") return fail(RpcStatus.INVALID_ARGUMENT, "the request is empty");
    const numbers = index.extensions.get(type)?.keys();
    if (numbers === undefined) return fail(RpcStatus.NOT_FOUND, `no schema for message ${type}`);
    const extension_number = [...numbers].toSorted((a, b) => a - b);
    return { all_extension_numbers_response: { base_type_name: type, extension_number } };
  }
}

function fail(error_code: RpcStatus, error_message: string): Response {
  return { error_response: { error_code, error_message } };
}
