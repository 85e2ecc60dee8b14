import protobuf from "protobufjs";
import type { MethodKind } from "../api/service.js";
import { loadFiles, type Loaded } from "./load.js";

export { SchemaError } from "./tokens.js";

/** All declarations of a set of .proto files. */
export interface Schema extends Loaded {
  /** In file order. */
  readonly messages: readonly protobuf.Type[];
  readonly enums: readonly protobuf.Enum[];
  readonly services: readonly protobuf.Service[];
}

/** Members of every generated service or stub; reserved as method names. */
const reservedMethods = new Set([
  "constructor",
  "callMethod",
  "callStream",
  "descriptor",
  "channel",
]);
/** Members of every generated message; reserved as field names. */
const reservedFields = new Set(["constructor", "toJSON", "__proto__", "hasOwnProperty"]);

/** Language and runtime names that the generated code uses. */
const taken = new Set(
  (
    "Array Buffer Error Map Math Number Object Promise Set String Symbol Uint8Array bigint boolean number " +
    "string unknown void undefined null any never object symbol await async type interface namespace " +
    "declare module abstract as get set of is keyof infer readonly unique " +
    "messages AsyncIterable Iterable PromiseLike CallOptions Codec MethodDescriptor MprpcController NamedCodec RpcChannel RpcService " +
    "MessageStream ServiceDescriptor UnaryChannel callServerStream callUnary defineCodec toRequestSource getSchema settle unimplemented"
  ).split(" "),
);

/**
 * Parses the files and their imports, and validates them for code generation.
 * @throws SchemaError prefixed with `file:line`.
 */
export function loadSchema(files: readonly string[], importPaths: readonly string[]): Schema {
  const loaded = loadFiles(files, importPaths);
  const found: Collected = { messages: [], enums: [], services: [] };
  collect(loaded.root, found);
  const schema = { ...loaded, ...found };
  for (const message of found.messages) checkMessage(schema, message);
  for (const service of found.services) checkService(schema, service);
  return schema;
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

function checkMessage(schema: Schema, message: protobuf.Type): void {
  for (const field of message.fieldsArray) {
    if (reservedFields.has(field.name)) {
      throw schema.errorAt(field, `${getFullName(field)}: reserved name`);
    }
  }
}

function checkService(schema: Schema, service: protobuf.Service): void {
  for (const method of service.methodsArray) {
    if (reservedMethods.has(method.name)) {
      throw schema.errorAt(method, `${getFullName(method)}: reserved name`);
    }
  }
}

/** Returns `package.Message`, without protobufjs's leading dot. */
export function getFullName(object: protobuf.ReflectionObject): string {
  return object.fullName.replace(/^\./, "");
}

export function getMethodKind({ requestStream, responseStream }: protobuf.Method): MethodKind {
  if (requestStream === true) return responseStream === true ? "bidi_stream" : "client_stream";
  return responseStream === true ? "server_stream" : "unary";
}

/** Returns the class's path in the pbjs output: the full name, with `_` appended to JavaScript reserved words. */
export function getClassPath(object: protobuf.ReflectionObject): string {
  return getFullName(object)
    .split(".")
    .map((part) => (protobuf.util.isReserved(part) ? `${part}_` : part))
    .join(".");
}

/** Appends `_` to a name that JavaScript or the generated code already uses. */
function identifier(name: string): string {
  return protobuf.util.isReserved(name) || taken.has(name) ? `${name}_` : name;
}

/** Assigns each object a unique identifier: its unqualified name, or its full name on a collision. */
export function identifiersFor<T extends protobuf.ReflectionObject>(
  objects: readonly T[],
): ReadonlyMap<T, string> {
  const count = new Map<string, number>();
  for (const { name } of objects) count.set(name, (count.get(name) ?? 0) + 1);
  return new Map(
    objects.map((object) => [
      object,
      count.get(object.name) === 1
        ? identifier(object.name)
        : getFullName(object).replaceAll(".", "_"),
    ]),
  );
}
