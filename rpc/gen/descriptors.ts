import protobuf from "protobufjs";
import descriptor from "protobufjs/ext/descriptor.js";
import type { LoadedFile } from "./load.js";
import { getDeclaringFile, type Schema } from "./schema.js";

type FileParts = Pick<
  descriptor.IFileDescriptorProto,
  "messageType" | "enumType" | "service" | "extension"
>;

/** Serializes the schema as a google.protobuf.FileDescriptorSet, dependencies first. */
export function schemaBytes(schema: Schema): Uint8Array {
  const file = [...schema.files].map(([path, loaded]) => fileDescriptor(schema.root, path, loaded));
  return descriptor.FileDescriptorSet.encode({ file }).finish();
}

/** Values of the google.protobuf.Edition enum. */
const editions = new Map([
  ["2023", 1000],
  ["2024", 1001],
  ["2026", 1002],
]);

function fileDescriptor(
  root: protobuf.Root,
  path: string,
  { name, packageName, imports, publicImports, syntax }: LoadedFile,
): descriptor.IFileDescriptorProto {
  const found = packageName === "" ? root : root.lookup(packageName);
  const namespace = found instanceof protobuf.Namespace ? found : root;
  const parts = { messageType: [], enumType: [], service: [], extension: [] };
  for (const object of namespace.nestedArray) {
    if (getDeclaringFile(object) === path) addTo(parts, object, syntax);
  }
  const dependencies = { dependency: [...imports], publicDependency: [...publicImports] };
  const written = { name, package: packageName, ...dependencies, ...parts };
  if (syntax.startsWith("proto")) return { ...written, syntax };
  return { ...written, syntax: "editions", edition: editions.get(syntax) ?? 0 };
}

function addTo(parts: FileParts, object: protobuf.ReflectionObject, syntax: string): void {
  if (object instanceof protobuf.Type) parts.messageType?.push(messageDescriptor(object, syntax));
  else if (object instanceof protobuf.Enum) parts.enumType?.push(object.toDescriptor());
  else if (object instanceof protobuf.Service) parts.service?.push(object.toDescriptor());
  else if (object instanceof protobuf.Field) parts.extension?.push(object.toDescriptor(syntax));
}

/**
 * Builds a message descriptor as protoc would. Strict consumers such as grpcurl reject protobufjs's output: they
 * require protoc's map entry names, real oneofs before synthetic ones, and no duplicated extensions.
 */
function messageDescriptor(type: protobuf.Type, syntax: string): descriptor.IDescriptorProto {
  const generated = type.toDescriptor(syntax);
  const oneofs = type.oneofsArray.toSorted(
    (a, b) => Number(a.isProto3Optional) - Number(b.isProto3Optional),
  );
  const fields = type.fieldsArray.filter(({ declaringField }) => declaringField === null);
  const maps = fields.filter((field) => field instanceof protobuf.MapField);
  const { nestedArray } = type;
  const extensions = nestedArray.filter((nested) => nested instanceof protobuf.Field);
  const messages = nestedArray.filter((nested) => nested instanceof protobuf.Type);
  return Object.assign(generated, {
    field: fields.map((field) => fieldDescriptor(field, oneofs, syntax)),
    extension: extensions.map((field) => field.toDescriptor(syntax)),
    nestedType: [
      // protobufjs lists map entry types first.
      ...maps.map((map, index) => entryDescriptor(map, generated.nestedType![index]!)),
      ...messages.map((message) => messageDescriptor(message, syntax)),
    ],
    oneofDecl: oneofs.map((oneof) => oneof.toDescriptor()),
  });
}

function fieldDescriptor(
  field: protobuf.Field,
  oneofs: readonly protobuf.OneOf[],
  syntax: string,
): descriptor.IFieldDescriptorProto {
  const generated = field.toDescriptor(syntax);
  if (field.partOf !== null) generated.oneofIndex = oneofs.indexOf(field.partOf);
  if (field instanceof protobuf.MapField)
    generated.typeName = `${field.parent!.fullName}.${getEntryName(field)}`;
  else if (field.resolvedType !== null) generated.typeName = field.resolvedType.fullName;
  return generated;
}

/** Builds the descriptor of a map's entry message. */
function entryDescriptor(
  map: protobuf.MapField,
  generated: descriptor.IDescriptorProto,
): descriptor.IDescriptorProto {
  const [key, value] = generated.field!;
  const { resolvedType } = map;
  const typed = resolvedType === null ? value! : { ...value, typeName: resolvedType.fullName };
  return { ...generated, name: getEntryName(map), field: [key!, typed] };
}

/** `left_by_item` becomes `LeftByItemEntry`, as protoc requires. */
function getEntryName({ name }: protobuf.MapField): string {
  const words = name.split("_").map((word) => word.charAt(0).toUpperCase() + word.slice(1));
  return `${words.join("")}Entry`;
}
