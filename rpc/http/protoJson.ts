/** Translates between protobuf's wire format and its JSON mapping. */
import protobuf from "protobufjs";
import { KiB, noBytes } from "../../lib/bytes.js";
import type { Job } from "../../lib/scheduler.js";
import type { ServiceDescriptor } from "../service.js";
import { ByteWriter } from "../byteWriter.js";
import { createJsonRoot, fromJson, toJson } from "../protobuf/json.js";

/** A message of up to this size is translated in one step. */
export const bytesPerStep = 8 * KiB;
/** The maximum size of a field's tag plus its length or numeric value. */
const maxFieldHeadBytes = 15;
const lengthDelimited = 2;

export interface MessageTypes {
  readonly request: protobuf.Type;
  readonly response: protobuf.Type;
}

const services = {
  camelCase: new WeakMap<ServiceDescriptor, protobuf.Service>(),
  declared: new WeakMap<ServiceDescriptor, protobuf.Service>(),
};

/**
 * Returns null if the service has no schema.
 * @param names the field names that are written. Both kinds are read.
 */
export function findMessageTypes(
  service: ServiceDescriptor,
  method: string,
  names: keyof typeof services,
): MessageTypes | null {
  const cache = services[names];
  if (!cache.has(service)) {
    const { schema, fullName } = service;
    if (schema === undefined) return null;
    const root = createJsonRoot(schema);
    if (names === "declared") useDeclaredNames(root);
    cache.set(service, root.lookupService(`.${fullName}`));
  }
  const { resolvedRequestType, resolvedResponseType } = cache.get(service)!.methods[method]!;
  return { request: resolvedRequestType!, response: resolvedResponseType! };
}

/** protobufjs writes a field's `jsonName` and reads either name, so swapping them makes it write `range_end`. */
function useDeclaredNames(namespace: protobuf.NamespaceBase): void {
  if (namespace instanceof protobuf.Type)
    for (const field of namespace.fieldsArray)
      Object.assign(field, { jsonName: field.protoName, protoName: field.jsonName });
  for (const nested of namespace.nestedArray)
    if (nested instanceof protobuf.Namespace) useDeclaredNames(nested);
}

/**
 * Returns the wire format of a message in JSON.
 * @param ignoreUnknownFields also applies to unknown enum names.
 * @throws Error if `text` is not a valid message.
 */
export function* encodeFromJson(
  type: protobuf.Type,
  text: string,
  ignoreUnknownFields: boolean,
): Job<Uint8Array> {
  const json: unknown = JSON.parse(text);
  if (text.length <= bytesPerStep) return encode(type, json, ignoreUnknownFields);
  const parts: Uint8Array[] = [];
  yield;
  yield* encodeInSteps(type, json, ignoreUnknownFields, parts);
  return Buffer.concat(parts);
}

function encode(type: protobuf.Type, json: unknown, ignoreUnknownFields: boolean): Uint8Array {
  return type.encode(fromJson(type, json, { ignoreUnknownFields })).finish();
}

/** Appends a large message to `parts` and returns its size. In one step, protobufjs could take over a second. */
function* encodeInSteps(
  type: protobuf.Type,
  json: unknown,
  ignoreUnknownFields: boolean,
  parts: Uint8Array[],
): Job<number> {
  const add = (part: Uint8Array): number => (parts.push(part), part.length);
  const isObject = typeof json === "object" && json !== null && !Array.isArray(json);
  if (!isObject || isWellKnown(type)) return add(encode(type, json, ignoreUnknownFields));
  // What protobufjs checks and encodes: the other fields, and empty stand-ins for those that are encoded here.
  const outline: Record<string, unknown> = { ...json };
  const separate: [protobuf.Field, unknown[]][] = [];
  for (const field of type.fieldsArray)
    for (const name of new Set([field.jsonName, field.protoName])) {
      if (!Object.hasOwn(json, name)) continue;
      const value: unknown = outline[name];
      if (value === null || !isSeparable(field) || field.repeated !== Array.isArray(value))
        continue;
      outline[name] = field.repeated ? [] : field.type === "bytes" ? "" : {};
      separate.push([field, field.repeated ? (value as unknown[]) : [value]]);
    }
  const message = fromJson(type, outline, { ignoreUnknownFields });
  for (const [field] of separate) Reflect.deleteProperty(message, field.name);
  let size = add(type.encode(message).finish());
  for (const [{ id, fullName, resolvedType }, values] of separate)
    for (const value of values) {
      const head = parts.push(noBytes) - 1;
      const length =
        resolvedType instanceof protobuf.Type
          ? yield* encodeInSteps(resolvedType, value, ignoreUnknownFields, parts)
          : add(decodeBase64(value, fullName));
      parts[head] = new ByteWriter(maxFieldHeadBytes)
        .tag(id, lengthDelimited)
        .uint32(length)
        .view();
      size += parts[head].length + length;
      if (parts.length % 64 < 2 || length > bytesPerStep) yield;
    }
  return size;
}

/** Accepts both alphabets, with or without padding. */
function decodeBase64(value: unknown, field: string): Buffer {
  if (typeof value === "string" && /^[\w+/-]*={0,2}$/.test(value))
    return Buffer.from(value, "base64");
  throw new Error(`${field}: expected a base64 string`);
}

/**
 * Yields the JSON of the next `size` bytes of `input` in pieces. A large message is split at its fields, because its
 * JSON may take seconds to produce and exceed the maximum length of a string. Like every encoder, the sender must have
 * written the elements of a repeated field consecutively.
 */
export function* decodeToJson(type: protobuf.Type, input: Parts, size: number): Generator<string> {
  // A group has no length prefix, so its end is unknown.
  if (size <= bytesPerStep || isWellKnown(type) || type.fieldsArray.some((f) => f.delimited)) {
    yield stringify(type, input.take(size));
    return;
  }
  const otherFields: Uint8Array[] = [];
  let previous: protobuf.Field | undefined;
  const closePrevious = (): string => (previous?.repeated === true ? "]" : "");
  for (const end = input.position + size; input.position < end;) {
    const head = protobuf.Reader.create(input.peek(maxFieldHeadBytes));
    const tag = head.uint32();
    const length = (tag & 7) === lengthDelimited ? head.uint32() : (head.skipType(tag & 7), 0);
    const field = type.fieldsById[tag >>> 3];
    // Whether an empty value is omitted depends on its field.
    if (field === undefined || !isSeparable(field) || (length === 0 && !field.repeated)) {
      otherFields.push(input.take(head.pos + length));
      continue;
    }
    input.take(head.pos);
    const name = `${JSON.stringify(field.jsonName)}:${field.repeated ? "[" : ""}`;
    yield field === previous ? "," : `${previous ? `${closePrevious()},` : "{"}${name}`;
    previous = field;
    if (field.type === "bytes") yield `"${input.take(length).toString("base64")}"`;
    else yield* decodeToJson(field.resolvedType as protobuf.Type, input, length);
  }
  const others = stringify(type, Buffer.concat(otherFields));
  if (previous === undefined) yield others;
  else yield `${closePrevious()}${others === "{}" ? "" : ","}${others.slice(1)}`;
}

/** True for the fields at which a large message is split. */
function isSeparable(field: protobuf.Field): boolean {
  const { type, resolvedType } = field;
  if (field.map || field.delimited || field.declaringField !== null) return false;
  return resolvedType instanceof protobuf.Type ? !isWellKnown(resolvedType) : type === "bytes";
}

/** These types have JSON mappings of their own. */
function isWellKnown(type: protobuf.Type): boolean {
  return type.fullName.startsWith(".google.protobuf.");
}

function stringify(type: protobuf.Type, bytes: Uint8Array): string {
  return JSON.stringify(toJson(type, bytes));
}

/** Reads from a sequence of buffers without joining them. */
export class Parts {
  /** Bytes taken so far. */
  position = 0;
  readonly #parts: readonly Uint8Array[];
  #index = 0;
  #offset = 0;

  constructor(parts: readonly Uint8Array[]) {
    this.#parts = parts;
  }

  /** Returns the next `count` bytes, or as many as are left. */
  peek(count: number): Buffer {
    const pieces: Buffer[] = [];
    let [index, offset, missing] = [this.#index, this.#offset, count];
    for (; missing > 0 && index < this.#parts.length; index++, offset = 0) {
      const { buffer, byteOffset, length } = this.#parts[index]!;
      const size = Math.min(missing, length - offset);
      pieces.push(Buffer.from(buffer, byteOffset + offset, size));
      missing -= size;
    }
    return pieces.length === 1 ? pieces[0]! : Buffer.concat(pieces);
  }

  take(count: number): Buffer {
    const bytes = this.peek(count);
    this.position += count;
    this.#offset += count;
    while (this.#offset >= (this.#parts[this.#index]?.length ?? Infinity))
      this.#offset -= this.#parts[this.#index++]!.length;
    return bytes;
  }
}
