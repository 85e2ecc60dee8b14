/** Generates the code that encodes and decodes the fields of one message. */
import protobuf from "protobufjs";
import { getVariable } from "./names.js";

/** Representation of 64-bit integers in generated code. */
export type Int64 = "number" | "bigint";

const wireTypes: Readonly<Record<string, number>> = protobuf.types.basic;
const lengthDelimited = 2;
const startGroup = 3;
const endGroup = 4;

/** A field's element, or a map's key or value. */
interface Value {
  /** The method of `ByteWriter` and `MessageReader`, or "message". */
  readonly method: string;
  readonly wireType: number;
  /** The TypeScript type of a scalar. */
  readonly type: string;
  /** The default value, as source code. */
  readonly zero: string;
}

function describeScalar(name: string, int64: Int64): Value {
  const scalar = { method: name, wireType: wireTypes[name]! };
  if (name === "bool") return { ...scalar, type: "boolean", zero: "false" };
  if (name === "string") return { ...scalar, type: "string", zero: '""' };
  if (name === "bytes") return { ...scalar, type: "globalThis.Uint8Array", zero: "$.emptyBytes" };
  if (int64 === "number" || !name.endsWith("64")) return { ...scalar, type: "number", zero: "0" };
  return { ...scalar, method: `big${protobuf.util.ucFirst(name)}`, type: "bigint", zero: "0n" };
}

export function describeValue(field: protobuf.Field, int64: Int64): Value {
  const { resolvedType } = field;
  if (resolvedType === null) return describeScalar(field.type, int64);
  if (resolvedType instanceof protobuf.Enum) {
    return { ...describeScalar("int32", int64), zero: `${Object.values(resolvedType.values)[0]}` };
  }
  const wireType = field.delimited && !field.map ? startGroup : lengthDelimited;
  return { method: "message", wireType, type: "", zero: "null" };
}

/** Returns a feature as resolved for the file's syntax or edition. protobufjs has no public accessor. */
function getFeature(object: protobuf.ReflectionObject, name: string): unknown {
  return Reflect.get(Reflect.get(object, "_features"), name);
}

function getTag(id: number, wireType: number): number {
  return id * 8 + wireType;
}

/** The name of an extension starts with a dot, so it is not an identifier. */
function getProperty({ name }: protobuf.Field): string {
  return name.startsWith(".") ? `message["${name}"]` : `message.${name}`;
}

export function indent(lines: readonly string[]): string[] {
  return lines.map((line) => `  ${line}`);
}

export function block(head: string, body: readonly string[]): string[] {
  return [`${head} {`, ...indent(body), "}"];
}

/** Generates the field's `FieldInfo`. */
export function generateFieldInfo(field: protobuf.Field, int64: Int64): string {
  const { name, resolvedType, partOf } = field;
  const type =
    resolvedType === null ? `"${describeValue(field, int64).method}"` : getVariable(resolvedType);
  const head = `name: "${name}", type: ${type}`;
  if (field instanceof protobuf.MapField) {
    return `{ ${head}, key: "${describeScalar(field.keyType, int64).method}" }`;
  }
  if (field.repeated) return `{ ${head}, repeated: true }`;
  if (partOf === null) return `{ ${head}, default: ${generateDefault(field, int64)} }`;
  return partOf.isProto3Optional ? `{ ${head} }` : `{ ${head}, oneof: "${partOf.name}" }`;
}

function generateDefault(field: protobuf.Field, int64: Int64): string {
  const { method, type, zero } = describeValue(field, int64);
  if (field.getOption("default") === undefined) return zero;
  const value: unknown = field.typeDefault;
  if (method === "string") return JSON.stringify(value);
  if (method === "bytes")
    return `$.fromBase64("${Buffer.from(value as Buffer).toString("base64")}")`;
  return Object.is(value, -0) ? "-0" : `${String(value)}${type === "bigint" ? "n" : ""}`;
}

/** Generates the condition under which a field without presence differs from its default value. */
function isNonZero({ method, zero }: Value): string {
  if (method === "bytes") return "value.length !== 0";
  if (method === "float" || method === "double") return "(value !== 0 || 1 / value < 0)";
  return `value !== ${zero}`;
}

/** Generates the body of `$write(message, writer, depth)`, which writes the fields in order of their numbers. */
export function generateWrite(message: protobuf.Type, int64: Int64): string[] {
  const fields = message.fieldsArray.toSorted((a, b) => a.id - b.id);
  return [
    "$.checkDepth(depth);",
    "let value;",
    ...fields.flatMap((field) => writeField(field, int64)),
    "return writer;",
  ];
}

function writeField(field: protobuf.Field, int64: Int64): string[] {
  const element = describeValue(field, int64);
  const write = (id: number, source: string): string => {
    const tagged = `writer.uint32(${getTag(id, element.wireType)})`;
    if (element.method !== "message") return `${tagged}.${element.method}(${source})`;
    const call = `${getVariable(field.resolvedType!)}.$write(${source}, ${tagged}`;
    return element.wireType === startGroup
      ? `${call}, depth + 1).uint32(${getTag(id, endGroup)})`
      : `${call}.fork(), depth + 1).ldelim()`;
  };
  if (field.required) return [`${write(field.id, getProperty(field))};`];

  // Inherited values are defaults, or members of Object.prototype such as `constructor`.
  const isSet = `(value = ${getProperty(field)}) != null`;
  const isOwn = `$.hasOwn(message, "${field.name}")`;
  const open = `writer.uint32(${getTag(field.id, lengthDelimited)})`;
  if (field instanceof protobuf.MapField) {
    const { method, wireType } = describeScalar(field.keyType, int64);
    const key = method === "string" ? "key" : `$.parseKey(key, "${method}")`;
    return block(`if (${isSet} && ${isOwn}) for (const key of $.keys(value))`, [
      `${open}.fork().uint32(${getTag(1, wireType)}).${method}(${key});`,
      `${write(2, "value[key]")}.ldelim();`,
    ]);
  }
  if (field.repeated) {
    const writeAll =
      field.packed && isPackable(element)
        ? `${open}.${element.method}s(value)`
        : `for (let i = 0; i < value.length; i++) ${write(field.id, "value[i]")}`;
    const isInherited = field.name in Object.prototype || field.name === "toJSON";
    return [`if (${isSet} && value.length > 0${isInherited ? ` && ${isOwn}` : ""}) ${writeAll};`];
  }
  const nonZero = hasPresence(field) ? "" : ` && ${isNonZero(element)}`;
  return [`if (${isSet}${nonZero} && ${isOwn}) ${write(field.id, "value")};`];
}

function isPackable({ method, wireType }: Value): boolean {
  return method !== "message" && wireType !== lengthDelimited;
}

function hasPresence(field: protobuf.Field): boolean {
  return field.hasPresence || field.resolvedType instanceof protobuf.Type;
}

/**
 * Generates the body of `$read(reader, message, depth, endTag)`, which merges fields into `message` until the reader's
 * limit, or until `endTag` for a group. Unknown fields, and fields with an unexpected wire type, are skipped.
 */
export function generateRead(message: protobuf.Type, int64: Int64): string[] {
  const cases = message.fieldsArray.flatMap((field) =>
    block(`case ${field.id}:`, [...readField(field, int64), "continue;"]),
  );
  const required = message.fieldsArray.filter((field) => field.required);
  return [
    "$.checkDepth(depth);",
    "let value;",
    ...block("while (reader.pos < reader.len)", [
      "const tag = reader.tag();",
      "if (tag === endTag) { endTag = -1; break; }",
      ...block("switch (tag >>> 3)", cases),
      "reader.skipType(tag & 7, depth, tag >>> 3);",
    ]),
    "$.checkGroupEnded(endTag);",
    ...required.map(({ name }) => `$.checkRequired(message, "${name}");`),
    "return message;",
  ];
}

function readField(field: protobuf.Field, int64: Int64): string[] {
  if (field instanceof protobuf.MapField) return readMapEntry(field, field.keyType, int64);
  const element = describeValue(field, int64);
  const property = getProperty(field);
  const expectTag = `if (tag !== ${getTag(field.id, element.wireType)}) break;`;
  const read = readValue(field, element, field.repeated ? null : property);
  const skipUnknown = isClosedEnum(field) ? [`if (!${isKnown(field)}) continue;`] : [];
  if (field.repeated) {
    const readPacked = isClosedEnum(field)
      ? `for (value of reader.int32s([])) if (${isKnown(field)}) ${property}.push(value);`
      : `reader.${element.method}s(${property});`;
    const isPacked = `tag === ${getTag(field.id, lengthDelimited)}`;
    const packed = isPackable(element) ? [`if (${isPacked}) { ${readPacked} continue; }`] : [];
    return [...packed, expectTag, ...read, ...skipUnknown, `${property}.push(value);`];
  }
  const store = hasPresence(field)
    ? `${property} = value;`
    : `if (${isNonZero(element)}) ${property} = value; else delete ${property};`;
  // Assigning to a oneof clears its other fields.
  const { partOf } = field;
  const select =
    partOf?.isProto3Optional === false ? [`message.${partOf.name} = "${field.name}";`] : [];
  return [expectTag, ...read, ...skipUnknown, store, ...select];
}

/** Generates statements that read into `value`. A message is merged into `existing`, if that is not null. */
function readValue(field: protobuf.Field, element: Value, existing: string | null): string[] {
  if (element.method !== "message") return [`value = ${readScalar(field, element)};`];
  const type = getVariable(field.resolvedType!);
  const target = existing === null ? `new ${type}()` : `${existing} ?? new ${type}()`;
  const read = (endTag: number): string =>
    `value = ${type}.$read(reader, ${target}, depth + 1, ${endTag});`;
  if (element.wireType === startGroup) return [read(getTag(field.id, endGroup))];
  return ["const limit = reader.pushLimit();", read(-1), "reader.popLimit(limit);"];
}

function readScalar(field: protobuf.Field, { method }: Value): string {
  const verifies = method === "string" && getFeature(field, "utf8_validation") === "VERIFY";
  return `reader.${verifies ? "stringVerify" : method}()`;
}

function readMapEntry(field: protobuf.Field, keyType: string, int64: Int64): string[] {
  const key = describeScalar(keyType, int64);
  const element = describeValue(field, int64);
  const value =
    element.method === "message" ? `value ?? new ${getVariable(field.resolvedType!)}()` : "value";
  const store = `$.setEntry(${getProperty(field)}, key, ${value});`;
  return [
    `if (tag !== ${getTag(field.id, lengthDelimited)}) break;`,
    "const entryLimit = reader.pushLimit();",
    `let key = ${key.zero};`,
    `value = ${element.zero};`,
    ...block("while (reader.pos < reader.len)", [
      "const inner = reader.tag();",
      `if (inner === ${getTag(1, key.wireType)}) key = ${readScalar(field, key)};`,
      `else if (inner === ${getTag(2, element.wireType)}) { ${readValue(field, element, "value").join(" ")} }`,
      "else reader.skipType(inner & 7, depth, inner >>> 3);",
    ]),
    "reader.popLimit(entryLimit);",
    isClosedEnum(field) ? `if (${isKnown(field)}) ${store}` : store,
  ];
}

/** Values that a closed (proto2) enum does not declare are treated as unknown fields. */
function isClosedEnum({ resolvedType }: protobuf.Field): boolean {
  return (
    resolvedType instanceof protobuf.Enum && getFeature(resolvedType, "enum_type") === "CLOSED"
  );
}

function isKnown(field: protobuf.Field): string {
  return `(value in ${getVariable(field.resolvedType!)})`;
}
