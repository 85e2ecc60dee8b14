/** The messages of google/protobuf/descriptor.proto as protobufjs represents them. Its own typings are incomplete. */

export interface Described {
  name?: string;
  options?: object;
}

export interface FileDescriptor extends Described {
  name: string;
  package?: string;
  dependency: string[];
  publicDependency: number[];
  weakDependency: number[];
  optionDependency: string[];
  messageType: MessageDescriptor[];
  enumType: EnumDescriptor[];
  service: (Described & { method: RpcDescriptor[] })[];
  extension: FieldDescriptor[];
  syntax?: string;
  edition?: number;
}

/** `end` is exclusive in a message and inclusive in an enum. */
export interface NumberRange extends Described {
  start: number;
  end: number;
}

export interface Reserving extends Described {
  name: string;
  reservedRange: NumberRange[];
  reservedName: string[];
  visibility?: number;
}

export interface MessageDescriptor extends Reserving {
  field: FieldDescriptor[];
  extension: FieldDescriptor[];
  nestedType: MessageDescriptor[];
  enumType: EnumDescriptor[];
  oneofDecl: Described[];
  extensionRange: NumberRange[];
}

export interface EnumDescriptor extends Reserving {
  value: Numbered[];
}

export interface Numbered extends Described {
  name: string;
  number: number;
}

export interface FieldDescriptor extends Numbered {
  label: number;
  type: number;
  jsonName: string;
  typeName?: string;
  extendee?: string;
  defaultValue?: string;
  oneofIndex?: number;
  proto3Optional?: boolean;
}

export interface RpcDescriptor extends Described {
  inputType: string;
  outputType: string;
  clientStreaming?: boolean;
  serverStreaming?: boolean;
}

export const labels = { optional: 1, required: 2, repeated: 3 } as const;

/** The values of `FieldDescriptor.type`. */
export const fieldTypes = {
  double: 1,
  float: 2,
  int64: 3,
  uint64: 4,
  int32: 5,
  fixed64: 6,
  fixed32: 7,
  bool: 8,
  string: 9,
  group: 10,
  message: 11,
  bytes: 12,
  uint32: 13,
  enum: 14,
  sfixed32: 15,
  sfixed64: 16,
  sint32: 17,
  sint64: 18,
} as const;

/** Yields every message in a scope with its full name, nested ones included. */
export function* walkMessages(
  messages: readonly MessageDescriptor[],
  scope: string | undefined,
): Generator<[message: MessageDescriptor, fullName: string]> {
  for (const message of messages) {
    const fullName = joinNames(scope, message.name);
    yield [message, fullName];
    yield* walkMessages(message.nestedType, fullName);
  }
}

export function joinNames(scope: string | undefined, name = ""): string {
  return scope ? `${scope}.${name}` : name;
}
