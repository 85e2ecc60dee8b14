/** protobuf's JSON mapping. protobufjs implements it, but silently alters some input, which this module corrects. */
import protobuf from "protobufjs";
import protojson from "protobufjs/ext/protojson.js";
import { forEachMessage } from "./descriptors.js";
import { createRoot, decodeFiles } from "./parseSchema.js";

type JsonObject = Record<string, unknown>;

/** An unpaired surrogate, which no valid string field can start with. */
const integerMark = "\ud800";
/** The well-known types whose JSON is not an object with their fields. */
const specialType =
  /^\.google\.protobuf\.(?:Any|Duration|Timestamp|FieldMask|Struct|(?:List|Double|Float|U?Int(?:32|64)|Bool|String|Bytes)?Value)$/;
const untypedType = /^\.google\.protobuf\.(?:Struct|(?:List)?Value)$/;

/**
 * Loads a serialized google.protobuf.FileDescriptorSet for `fromJson` and `toJson`.
 * @throws Error if it is malformed.
 */
export function createJsonRoot(fileDescriptorSet: Uint8Array): protobuf.Root {
  // protobufjs's mapping requires its own google.protobuf.Value, with `stringValue` for `string_value`.
  const files = decodeFiles(fileDescriptorSet);
  for (const file of files)
    forEachMessage(file, (message, fullName) => {
      if (fullName === "google.protobuf.Value")
        for (const field of message.field) field.name = protobuf.util.camelCase(field.name);
    });
  const root = createRoot(files);
  if (findType(root, "google.protobuf.Any") !== null) addWellKnownTypes(root);
  for (const field of findType(root, "google.protobuf.Value")?.fieldsArray ?? [])
    Object.assign(field, { protoName: field.name.replace("V", "_v") });
  // protobufjs would write these as null, as {}, or as another type with a similar name.
  checkDecoded(root, "google.protobuf.Value", ({ kind }) => {
    if (kind === undefined) throw new Error("google.protobuf.Value: no field is set");
  });
  checkDecoded(root, "google.protobuf.Any", ({ type_url, value }) => {
    if (type_url !== "" || (value as Uint8Array).length > 0) getPackedType(root, type_url);
  });
  return root;
}

/** An Any can hold a well-known type that the schema does not import. */
function addWellKnownTypes(root: protobuf.Root): void {
  const target = root.define("google.protobuf");
  for (const file of ["duration", "empty", "field_mask", "struct", "timestamp", "wrappers"]) {
    const google = protobuf.common.get(`google/protobuf/${file}.proto`)!.nested![
      "google"
    ] as protobuf.INamespace;
    const types = (google.nested!["protobuf"] as protobuf.INamespace).nested!;
    if (Object.keys(types).every((name) => target.get(name) === null)) target.addJSON(types);
  }
  root.resolveAll();
}

function checkDecoded(
  root: protobuf.Root,
  name: string,
  check: (message: JsonObject) => void,
): void {
  const type = findType(root, name)?.setup();
  if (type === undefined) return;
  const decode = type.decode.bind(type);
  type.decode = (...args) => {
    const message = decode(...args);
    check(message);
    return message;
  };
}

export function findType(root: protobuf.Root, fullName: string): protobuf.Type | null {
  const found = root.lookup(`.${fullName}`);
  return found instanceof protobuf.Type && found.fullName === `.${fullName}` ? found : null;
}

function getPackedType(root: protobuf.Root, url: unknown): protobuf.Type {
  if (typeof url !== "string" || !url.includes("/"))
    throw new Error(
      'google.protobuf.Any: expected a "@type" such as "type.googleapis.com/package.Message"',
    );
  const type = findType(root, url.slice(url.lastIndexOf("/") + 1));
  if (type === null) throw new Error(`google.protobuf.Any: the schema does not declare ${url}`);
  return type;
}

/**
 * Returns JSON text that stands for an integer which `JSON.parse` could round. `fromJson` reads it exactly in a 64-bit
 * field, and as a number anywhere else.
 */
export function markLongInteger(digits: string): string {
  return JSON.stringify(integerMark + digits);
}

/** Like `JSON.parse`, but marks long integers. */
export function parseJson(text: string): unknown {
  const stringOrLongInteger = /"[^"\\]*(?:\\.[^"\\]*)*"|(?<![\w.+-])(-?[1-9]\d{15,})(?![\w.])/g;
  return JSON.parse(
    text.replaceAll(stringOrLongInteger, (match, digits?: string) =>
      digits === undefined ? match : markLongInteger(digits),
    ),
  );
}

/** @throws Error if the message is malformed or has no JSON form, such as a Timestamp that is out of range. */
export function toJson(type: protobuf.Type, bytes: Uint8Array): unknown {
  return protojson.toJson(type, type.decode(bytes));
}

/**
 * May modify `json`.
 * @throws Error if it is not a valid message.
 */
export function fromJson(
  type: protobuf.Type,
  json: unknown,
  options: { ignoreUnknownFields?: boolean } = {},
): protobuf.Message {
  return protojson.fromJson(type, prepareMessage(type, json), options);
}

/** Returns `json` in the form that protobufjs reads correctly. Most invalid input is left for it to reject. */
function prepareMessage(type: protobuf.Type, json: unknown): unknown {
  const { fullName } = type;
  if (untypedType.test(fullName)) return restoreNumbers(json);
  if (fullName === ".google.protobuf.Any")
    return isObject(json) ? prepareAny(type.root, json) : json;
  if (specialType.test(fullName)) return prepareValue(type.fieldsArray[0]!, json);
  if (!isObject(json)) return json;
  for (const field of type.fieldsArray) {
    const isExtension = field.declaringField !== null;
    prepareField(field, json, isExtension ? `[${field.name.slice(1)}]` : field.jsonName);
    if (field.protoName !== field.jsonName) prepareField(field, json, field.protoName);
  }
  return json;
}

function prepareField(field: protobuf.Field, message: JsonObject, name: string): void {
  if (!Object.hasOwn(message, name)) return;
  const value = message[name];
  if (!field.repeated && !field.map) message[name] = prepareValue(field, value);
  // In a list or map of Values, protobufjs would take this for an element.
  else if (value === null) message[name] = field.map ? {} : [];
  else replaceMembers(value, (member) => prepareValue(field, member));
}

function prepareValue({ resolvedType, type, long }: protobuf.Field, json: unknown): unknown {
  if (resolvedType instanceof protobuf.Type) return prepareMessage(resolvedType, json);
  // The largest float is usually written as 3.4028235e38, which is in range only after rounding.
  if (type === "float" && typeof json === "number") return Math.fround(json);
  if (!isMarked(json)) return json;
  return long ? json.slice(1) : Number(json.slice(1));
}

function prepareAny(root: protobuf.Root, json: JsonObject): JsonObject {
  if (Object.keys(json).length === 0) return json;
  const { "@type": url, ...body } = json;
  const type = getPackedType(root, url);
  // Some implementations write an Empty like the special types.
  if (type.fullName === ".google.protobuf.Empty" && JSON.stringify(body) === '{"value":{}}')
    return { "@type": url };
  if (!specialType.test(type.fullName)) return prepareMessage(type, json) as JsonObject;
  if (Object.keys(body).join() !== "value")
    throw new Error(`google.protobuf.Any: expected only "@type" and "value" for ${String(url)}`);
  return { "@type": url, value: prepareMessage(type, body["value"]) };
}

function restoreNumbers(json: unknown): unknown {
  if (isMarked(json)) return Number(json.slice(1));
  replaceMembers(json, restoreNumbers);
  return json;
}

function replaceMembers(json: unknown, replace: (member: unknown) => unknown): void {
  if (Array.isArray(json)) for (let at = 0; at < json.length; at++) json[at] = replace(json[at]);
  else if (isObject(json)) for (const key of Object.keys(json)) json[key] = replace(json[key]);
}

function isMarked(json: unknown): json is string {
  return typeof json === "string" && json.startsWith(integerMark) && /^.-?\d{15,}$/.test(json);
}

function isObject(json: unknown): json is JsonObject {
  return typeof json === "object" && json !== null && !Array.isArray(json);
}
