import type protobuf from "protobufjs";
import { getErrorMessage } from "../../lib/errors.js";
import { getFullName, loadSchema, SchemaError } from "../../rpc/gen/schema.js";
import { RpcError, RpcStatus, type MprpcChannel } from "../../rpc/index.js";
import { createJsonRoot } from "../../rpc/protobuf/json.js";
import { Reflection_Stub } from "../../rpc/services/gen/services.js";
import { findService, type ServiceSchema } from "./dynamicMethod.js";

/** Provides the schemas of a server's services. */
export interface SchemaSource {
  /** Returns the fully qualified service names. */
  list(): Promise<readonly string[]>;
  /** Returns the schema that declares the service, if available. */
  getSchema(service: string): Promise<ServiceSchema>;
}

/**
 * @param fullNames use fully qualified service names in requests.
 * @throws SchemaError if a .proto file is invalid.
 */
export function fromFiles(
  files: readonly string[],
  importPaths: readonly string[],
  fullNames: boolean,
): SchemaSource {
  const { descriptorSet, services } = loadSchema(files, importPaths);
  const root = createJsonRoot(descriptorSet);
  return {
    list: async () => services.map(getFullName),
    async getSchema(service) {
      return fullNames ? { root, serviceName: getFullName(findService(root, service)) } : { root };
    },
  };
}

/** Queries the server's Reflection service. Rejects with RpcError or SchemaError. */
export function fromReflection(channel: MprpcChannel, timeoutMs: number | undefined): SchemaSource {
  const stub = new Reflection_Stub(channel);
  return {
    async list() {
      const { services } = await awaitReflection(stub.ListServices({}, { timeoutMs }));
      return services.map(({ full_name }) => full_name);
    },
    async getSchema(service) {
      const { file_descriptor_set, name } = await awaitReflection(
        stub.GetSchema({ service }, { timeoutMs }),
      );
      return { root: parse(file_descriptor_set), serviceName: name };
    },
  };
}

/** Translates Reflection service errors into actionable ones. */
async function awaitReflection<T>(reply: Promise<T>): Promise<T> {
  try {
    return await reply;
  } catch (error) {
    if (!(error instanceof RpcError)) throw error;
    if (error.status === RpcStatus.NOT_FOUND) throw new SchemaError(error.message);
    if (error.status !== RpcStatus.UNIMPLEMENTED) throw error;
    const text = "the server has no Reflection service; pass its .proto file with --proto";
    throw new RpcError(error.status, text, { cause: error });
  }
}

function parse(fileDescriptorSet: Uint8Array): protobuf.Root {
  try {
    return createJsonRoot(fileDescriptorSet);
  } catch (error) {
    const why = getErrorMessage(error);
    throw new SchemaError(`failed to read server schema: ${why}`, { cause: error });
  }
}
