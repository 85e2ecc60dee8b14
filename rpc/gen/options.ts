/** Encodes the options of declarations. Each is rewritten in protobuf's text format, which protobufjs parses. */

import protobuf from "protobufjs";
import descriptor from "protobufjs/ext/descriptor.js";
import textformat from "protobufjs/ext/textformat.js";
import { decodeWithUnknownFields } from "../protobuf/parseSchema.js";
import type { Symbols } from "./link.js";
import type { Declaration, Option } from "./parse.js";
import { errorAt, getTextFormatMessage, SchemaError } from "./tokenizer.js";

const builtIn = descriptor.FileOptions.root;
/** Captures the name in `[ a . b ]`, unless that is inside a string or is a list, which follows a colon. */
const stringOrExtension = /"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'|(?<!: )\[ ([\w. ]+) \]/g;

/**
 * Sets the options in a declaration's descriptor. Custom options are declared by the schema, which in turn depends on
 * standard options such as `packed`. Hence the first pass has no `root`, and skips what it cannot encode.
 * @throws SchemaError
 */
export function encodeOptions(
  owner: Declaration,
  symbols: Symbols,
  root: protobuf.Root | null,
): void {
  if (owner.options.length === 0) return;
  const typeName = `google.protobuf.${owner.kind}Options`;
  const standard = builtIn.lookupType(typeName);
  const extended = symbols.get(typeName) && root?.lookupType(`.${typeName}`);
  const parts = owner.options.flatMap((option) => {
    // Try both definitions, because the imported descriptor.proto may be older or newer than the one in protobufjs.
    let failure: unknown;
    for (const type of extended ? [standard, extended] : [standard]) {
      try {
        return [encodeOption(type, option, owner, symbols)];
      } catch (error) {
        failure = error;
      }
    }
    if (root === null) return [];
    if (failure instanceof SchemaError) throw failure;
    const why = getTextFormatMessage(failure);
    throw errorAt(option.start, `option ${option.path.join(".")}: ${why}`, failure);
  });
  // Decoding merges the options that set parts of the same message.
  const type = extended ?? standard;
  const merged = decodeWithUnknownFields(type, Buffer.concat(parts));
  const isEmpty = root !== null && stripSourceOptions(type, merged);
  if (isEmpty) delete owner.descriptor.options;
  else owner.descriptor.options = { $unknowns: [type.encode(merged).finish()] };
}

function encodeOption(
  type: protobuf.Type,
  option: Option,
  owner: Declaration,
  symbols: Symbols,
): Uint8Array {
  const qualify = (name: string): string => `[${symbols.resolve(owner, name, "option").fullName}]`;
  const names = option.path.map((part) =>
    part.startsWith("(") ? qualify(part.slice(1, -1)) : part,
  );
  const value = option.value.replaceAll(stringOrExtension, (match, name: string | undefined) =>
    name === undefined ? match : qualify(name.replaceAll(" ", "")),
  );
  const text = `${names.join(" { ")}: ${value}${" }".repeat(names.length - 1)}`;
  return type.encode(textformat.fromText(type, text)).finish();
}

/** Like protoc, removes the options that are declared with RETENTION_SOURCE. Returns true if that left nothing. */
function stripSourceOptions(type: protobuf.Type, message: protobuf.Message): boolean {
  const measure = (): number => type.encode(message).finish().length;
  const sizeBefore = measure();
  for (const { name, options, resolvedType, map } of type.fieldsArray) {
    const value: unknown = Reflect.get(message, name);
    if (options?.["retention"] === "RETENTION_SOURCE") Reflect.deleteProperty(message, name);
    else if (resolvedType instanceof protobuf.Type && value !== null && !map)
      for (const inner of [value].flat())
        stripSourceOptions(resolvedType, inner as protobuf.Message);
  }
  return sizeBefore > 0 && measure() === 0;
}
