import protobuf from "protobufjs";
import { loadFiles, type Loaded } from "./load.js";

export { SchemaError } from "./tokenizer.js";

/** All declarations of a set of .proto files. */
export interface Schema extends Loaded {
  /** In file order. */
  readonly messages: readonly protobuf.Type[];
  readonly enums: readonly protobuf.Enum[];
  readonly services: readonly protobuf.Service[];
}

/**
 * Parses the files and their imports.
 * @throws SchemaError prefixed with `file:line`.
 */
export function loadSchema(files: readonly string[], importPaths: readonly string[]): Schema {
  const loaded = loadFiles(files, importPaths);
  const found: Collected = { messages: [], enums: [], services: [] };
  collect(loaded.root, found);
  return { ...loaded, ...found };
}

interface Collected {
  readonly messages: protobuf.Type[];
  readonly enums: protobuf.Enum[];
  readonly services: protobuf.Service[];
}

function collect(namespace: protobuf.NamespaceBase, found: Collected): void {
  for (const nested of namespace.nestedArray) {
    if (nested instanceof protobuf.Type) found.messages.push(nested);
    if (nested instanceof protobuf.Enum) found.enums.push(nested);
    if (nested instanceof protobuf.Service) found.services.push(nested);
    if (nested instanceof protobuf.Namespace) collect(nested, found);
  }
}

/** Returns `package.Message`, without protobufjs's leading dot. */
export function getFullName(object: protobuf.ReflectionObject): string {
  return object.fullName.replace(/^\./, "");
}
