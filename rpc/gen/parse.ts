/**
 * Parses a .proto file into its descriptor. protobufjs's parser is not used, because it drops or alters valid input
 * without an error: reserved names in editions, 64-bit and bytes defaults, `\u` escapes and most options.
 */

import protobuf from "protobufjs";
import { pushAll } from "../../lib/arrays.js";
import {
  fieldTypes,
  joinNames,
  labels,
  type Described,
  type EnumDescriptor,
  type FieldDescriptor,
  type FileDescriptor,
  type MessageDescriptor,
  type NumberRange,
  type Reserving,
  type RpcDescriptor,
} from "../protobuf/descriptors.js";
import { readDefaultValue } from "./defaultValue.js";
import { errorAt, Tokens, type Token } from "./tokenizer.js";

/** The kinds are named after their options messages, such as google.protobuf.EnumValueOptions. */
export type Kind =
  | "File"
  | "Message"
  | "Field"
  | "Oneof"
  | "ExtensionRange"
  | "Enum"
  | "EnumValue"
  | "Service"
  | "Method";

/** A part of a descriptor, with what the descriptor does not record about it. */
export interface Declaration {
  readonly kind: Kind;
  readonly descriptor: Described;
  /** An enum's values are in the scope that contains the enum. Includes the package once the file is parsed. */
  fullName: string;
  readonly start: Token;
  comment: string | null;
  readonly options: Option[];
}

export interface Option {
  /** `(a.b).c` is `["(a.b)", "c"]`. */
  readonly path: readonly string[];
  /** In protobuf's text format. */
  readonly value: string;
  readonly start: Token;
}

export interface Import {
  readonly target: string;
  /** `public`, `weak`, `option` or empty. */
  readonly modifier: string;
  readonly start: Token;
}

/** The descriptor still lacks its name, dependencies and options, and type names are as written. */
export interface ParsedFile {
  readonly descriptor: FileDescriptor;
  readonly imports: readonly Import[];
  readonly declarations: readonly Declaration[];
}

/** Where a declaration is added: a file or a message. */
interface Scope {
  readonly name: string;
  readonly messages: MessageDescriptor[];
  readonly enums: EnumDescriptor[];
  readonly extensions: FieldDescriptor[];
}

const maxFieldNumber = 2 ** 29 - 1;
const maxNestingDepth = 31;
const maxEnumNumber = 2 ** 31 - 1;
/** Values of google.protobuf.Edition. */
const editions = new Map([
  ["2023", 1000],
  ["2024", 1001],
  ["2026", 1002],
]);

/** @throws SchemaError */
export function parseFile(path: string, source: string): ParsedFile {
  return new Parser(new Tokens(path, source)).parse();
}

class Parser {
  readonly #tokens: Tokens;
  readonly #declarations: Declaration[] = [];
  /** `proto2`, `proto3`, or an edition such as `2023`. */
  #syntax = "proto2";

  constructor(tokens: Tokens) {
    this.#tokens = tokens;
  }

  parse(): ParsedFile {
    const tokens = this.#tokens;
    const file: FileDescriptor = {
      name: "",
      dependency: [],
      publicDependency: [],
      weakDependency: [],
      optionDependency: [],
      messageType: [],
      enumType: [],
      service: [],
      extension: [],
    };
    const { options } = this.#declare("File", file, "", tokens.peek());
    const { messageType: messages, enumType: enums, extension: extensions } = file;
    const imports: Import[] = [];
    this.#parseSyntax(file);
    for (let start = tokens.peek(); start.text !== ""; start = tokens.peek()) {
      if (this.#parseDefinition({ name: "", messages, enums, extensions })) continue;
      if (tokens.accept("service")) {
        file.service.push(this.#parseService(start));
        continue;
      }
      if (tokens.accept("import")) {
        const modifier = tokens.isAtString() ? "" : tokens.read(/^(public|weak|option)$/, "a path");
        imports.push({ modifier, target: tokens.readString(), start });
      } else if (tokens.accept("option")) options.push(this.#parseOption());
      else if (file.package === undefined && tokens.accept("package"))
        file.package = tokens.peek().text === "." ? tokens.readName() : tokens.readPath();
      else if (start.text !== ";") throw tokens.unexpected("a declaration");
      tokens.expect(";");
    }
    // The package statement may come after other declarations.
    for (const each of this.#declarations) each.fullName = joinNames(file.package, each.fullName);
    return { descriptor: file, imports, declarations: this.#declarations };
  }

  #parseSyntax(file: FileDescriptor): void {
    const tokens = this.#tokens;
    const start = tokens.peek();
    if (!tokens.accept("syntax") && !tokens.accept("edition")) return;
    tokens.expect("=");
    const syntax = (this.#syntax = tokens.readString());
    tokens.expect(";");
    const known = start.text === "syntax" ? ["proto2", "proto3"] : [...editions.keys()];
    if (!known.includes(syntax))
      throw errorAt(start, `unsupported ${start.text} "${syntax}": use ${known.join(" or ")}`);
    if (syntax === "proto3") file.syntax = syntax;
    else if (syntax !== "proto2")
      Object.assign(file, { syntax: "editions", edition: editions.get(syntax) });
  }

  #declare(kind: Kind, descriptor: Described, scope: string, start: Token): Declaration {
    const fullName = joinNames(scope, descriptor.name);
    const declaration = { kind, descriptor, fullName, start, comment: start.leading, options: [] };
    this.#declarations.push(declaration);
    return declaration;
  }

  /** Parses statements in braces. Options are added to `owner`. */
  #parseBlock(owner: Declaration | null, parseStatement: (start: Token) => void): void {
    const tokens = this.#tokens;
    tokens.expect("{");
    while (!tokens.accept("}")) {
      if (owner !== null && tokens.accept("option")) {
        owner.options.push(this.#parseOption());
        tokens.expect(";");
      } else if (!tokens.accept(";")) parseStatement(tokens.peek());
    }
  }

  #endStatement(declaration: Declaration): void {
    this.#tokens.expect(";");
    declaration.comment ??= this.#tokens.peek(-1).trailing;
  }

  #parseOption(): Option {
    const tokens = this.#tokens;
    const start = tokens.peek();
    const path = [];
    do {
      if (tokens.accept("(")) {
        path.push(`(${tokens.readPath()})`);
        tokens.expect(")");
      } else path.push(tokens.readName());
    } while (tokens.accept("."));
    // Reject these options, as other compilers do. If accepted, they would change the encoding or be ignored.
    const hasFeatures = editions.has(this.#syntax);
    if (path[0] === "map_entry" || path[0] === (hasFeatures ? "packed" : "features"))
      throw errorAt(start, `the option ${path[0]} cannot be set in a ${this.#syntax} file`);
    tokens.expect("=");
    return { path, value: tokens.readValue(), start };
  }

  /** Parses a list in brackets, if there is one. */
  #parseBrackets(parseItem: () => void): void {
    if (!this.#tokens.accept("[")) return;
    do parseItem();
    while (this.#tokens.accept(","));
    this.#tokens.expect("]");
  }

  /** Parses a message, an enum or an `extend` block. Returns false at any other statement. */
  #parseDefinition(scope: Scope): boolean {
    const tokens = this.#tokens;
    const start = tokens.peek();
    if (tokens.accept("extend")) {
      const extendee = tokens.readPath();
      this.#parseBlock(null, () => scope.extensions.push(this.#parseField(scope, { extendee })));
      return true;
    }
    // The values of google.protobuf.SymbolVisibility.
    const visibility =
      Number(this.#syntax) >= 2024 ? ["local", "export"].indexOf(start.text) + 1 : 0;
    if (visibility > 0 && /^(?:message|enum)$/.test(tokens.peek(1).text)) tokens.readName();
    let defined: Reserving;
    if (tokens.accept("message")) defined = this.#parseMessage(scope, tokens.readName(), start);
    else if (tokens.accept("enum")) defined = this.#parseEnum(scope, start);
    else return false;
    if (visibility > 0) defined.visibility = visibility;
    return true;
  }

  #parseMessage(outer: Scope, name: string, first: Token): MessageDescriptor {
    const tokens = this.#tokens;
    if (outer.name.split(".").length >= maxNestingDepth)
      throw errorAt(first, `messages can be nested at most ${maxNestingDepth} deep`);
    const message = addMessage(outer, name);
    const declaration = this.#declare("Message", message, outer.name, first);
    const { nestedType: messages, enumType: enums, extension: extensions } = message;
    const scope = { name: declaration.fullName, messages, enums, extensions };
    this.#parseBlock(declaration, (start) => {
      if (this.#parseDefinition(scope)) return;
      if (tokens.accept("reserved")) this.#parseReserved(message, false);
      else if (tokens.accept("extensions")) {
        if (this.#syntax === "proto3") throw errorAt(start, "proto3 has no extension ranges");
        const ranges = this.#parseRanges(false);
        const owners = ranges.map((range) =>
          this.#declare("ExtensionRange", range, outer.name, start),
        );
        this.#parseBrackets(() => {
          const option = this.#parseOption();
          for (const { options } of owners) options.push(option);
        });
        tokens.expect(";");
        pushAll(message.extensionRange, ranges);
      } else if (tokens.accept("oneof")) {
        const oneof = { name: tokens.readName() };
        const oneofIndex = message.oneofDecl.push(oneof) - 1;
        this.#parseBlock(this.#declare("Oneof", oneof, scope.name, start), () =>
          message.field.push(this.#parseField(scope, { oneofIndex })),
        );
        if (message.field.at(-1)?.oneofIndex !== oneofIndex)
          throw errorAt(start, `oneof ${oneof.name} needs at least one field`);
      } else message.field.push(this.#parseField(scope, {}));
    });
    // A proto3 `optional` field is the only member of a synthetic oneof. These come after the declared ones.
    for (const field of message.field.filter(({ proto3Optional }) => proto3Optional)) {
      const oneof = { name: field.name.replace(/^_?/, "_") };
      const siblings = [...message.field, ...message.oneofDecl];
      while (siblings.some((each) => each.name === oneof.name)) oneof.name = `X${oneof.name}`;
      field.oneofIndex = message.oneofDecl.push(oneof) - 1;
      this.#declare("Oneof", oneof, scope.name, first).comment = null;
    }
    return message;
  }

  #parseField(scope: Scope, context: { extendee?: string; oneofIndex?: number }): FieldDescriptor {
    const tokens = this.#tokens;
    const start = tokens.peek();
    const label = Object.hasOwn(labels, start.text)
      ? (tokens.readName() as keyof typeof labels)
      : null;
    let type = tokens.readPath();
    const mapTypes = type === "map" && tokens.accept("<") ? this.#parseMapTypes() : null;
    if (mapTypes !== null && (label !== null || Object.keys(context).length > 0))
      throw errorAt(start, "a map cannot have a label, be in a oneof or be an extension");
    if (mapTypes === null) this.#checkLabel(label, "oneofIndex" in context, start);
    const name = tokens.readName();
    tokens.expect("=");
    const number = Number(tokens.readInteger(1, maxFieldNumber));
    if (number >= 19_000 && number < 20_000)
      throw errorAt(start, "field numbers 19000 to 19999 are reserved for protobuf itself");

    const isGroup = type === "group";
    if (isGroup && (this.#syntax !== "proto2" || !/^[A-Z]/.test(name)))
      throw errorAt(start, "a group requires proto2 and a capitalized name");
    if (mapTypes !== null) type = `${protobuf.util.jsonName(`_${name}`)}Entry`;
    const field = { ...createField(isGroup ? name.toLowerCase() : name, number, type), ...context };
    field.label = labels[mapTypes === null ? (label ?? "optional") : "repeated"];
    if (label === "optional" && this.#syntax === "proto3") field.proto3Optional = true;
    const declaration = this.#declare("Field", field, scope.name, start);
    this.#parseBrackets(() => this.#parseFieldOption(field, type, declaration.options));

    if (isGroup) {
      Object.assign(field, { type: fieldTypes.group, typeName: name });
      this.#parseMessage(scope, name, start);
    } else this.#endStatement(declaration);
    if (mapTypes !== null) this.#addMapEntry(scope, type, mapTypes, declaration);
    return field;
  }

  #checkLabel(label: string | null, isInOneof: boolean, start: Token): void {
    let allowed = this.#syntax === "proto3" ? [null, "optional", "repeated"] : [null, "repeated"];
    if (this.#syntax === "proto2") allowed = Object.keys(labels);
    if (isInOneof) allowed = [null];
    if (allowed.includes(label)) return;
    const expected = allowed.map((each) => each ?? "no label").join(" or ");
    throw errorAt(start, `illegal token ${start.text}: expected a field with ${expected}`);
  }

  /** `default` and `json_name` are written like options, but are part of the descriptor itself. */
  #parseFieldOption(field: FieldDescriptor, type: string, options: Option[]): void {
    const tokens = this.#tokens;
    const start = tokens.peek();
    if (tokens.accept("json_name")) {
      tokens.expect("=");
      field.jsonName = tokens.readString();
    } else if (tokens.accept("default")) {
      if (this.#syntax === "proto3" || field.label === labels.repeated)
        throw errorAt(start, "proto3 fields and repeated fields cannot have a default value");
      tokens.expect("=");
      field.defaultValue = readDefaultValue(tokens, type);
    } else options.push(this.#parseOption());
  }

  #parseMapTypes(): readonly string[] {
    const tokens = this.#tokens;
    const key = tokens.read(/^(?:([su]?int|s?fixed)(32|64)|bool|string)$/, "a map key type");
    tokens.expect(",");
    const value = tokens.readPath();
    tokens.expect(">");
    return [key, value];
  }

  #addMapEntry(scope: Scope, name: string, types: readonly string[], map: Declaration): void {
    const { start } = map;
    const entry = addMessage(scope, name);
    const { fullName, options } = this.#declare("Message", entry, scope.name, start);
    options.push({ path: ["map_entry"], value: "true", start });
    entry.field = types.map((type, index) => createField(index ? "value" : "key", index + 1, type));
    const features = map.options.filter(({ path }) => path[0] === "features");
    for (const field of entry.field)
      pushAll(this.#declare("Field", field, fullName, start).options, features);
  }

  #parseReserved(owner: Reserving, isEnum: boolean): void {
    const tokens = this.#tokens;
    if (/^[\d-]/.test(tokens.peek().text)) pushAll(owner.reservedRange, this.#parseRanges(isEnum));
    else {
      do
        owner.reservedName.push(
          editions.has(this.#syntax) ? tokens.readName() : tokens.readString(),
        );
      while (tokens.accept(","));
    }
    tokens.expect(";");
  }

  #parseRanges(isEnum: boolean): NumberRange[] {
    const tokens = this.#tokens;
    const [min, max] = isEnum ? [-maxEnumNumber - 1, maxEnumNumber] : [1, maxFieldNumber];
    const ranges = [];
    do {
      const start = Number(tokens.readInteger(min, max));
      let last = start;
      if (tokens.accept("to"))
        last = tokens.accept("max") ? max : Number(tokens.readInteger(start, max));
      ranges.push({ start, end: isEnum ? last : last + 1 });
    } while (tokens.accept(","));
    return ranges;
  }

  #parseEnum(scope: Scope, first: Token): EnumDescriptor {
    const tokens = this.#tokens;
    const enumType: EnumDescriptor = {
      name: tokens.readName(),
      value: [],
      reservedRange: [],
      reservedName: [],
    };
    scope.enums.push(enumType);
    this.#parseBlock(this.#declare("Enum", enumType, scope.name, first), (start) => {
      if (tokens.accept("reserved")) return this.#parseReserved(enumType, true);
      const name = tokens.readName();
      tokens.expect("=");
      const value = { name, number: Number(tokens.readInteger(-maxEnumNumber - 1, maxEnumNumber)) };
      enumType.value.push(value);
      const declaration = this.#declare("EnumValue", value, scope.name, start);
      this.#parseBrackets(() => declaration.options.push(this.#parseOption()));
      this.#endStatement(declaration);
    });
    return enumType;
  }

  #parseService(first: Token): FileDescriptor["service"][number] {
    const tokens = this.#tokens;
    const service = { name: tokens.readName(), method: [] as RpcDescriptor[] };
    this.#parseBlock(this.#declare("Service", service, "", first), (start) => {
      tokens.expect("rpc");
      const method: RpcDescriptor = { name: tokens.readName(), inputType: "", outputType: "" };
      service.method.push(method);
      tokens.expect("(");
      if (tokens.accept("stream")) method.clientStreaming = true;
      method.inputType = tokens.readPath();
      for (const text of [")", "returns", "("]) tokens.expect(text);
      if (tokens.accept("stream")) method.serverStreaming = true;
      method.outputType = tokens.readPath();
      tokens.expect(")");
      const declaration = this.#declare("Method", method, service.name, start);
      if (tokens.peek().text !== "{") return this.#endStatement(declaration);
      method.options = {};
      this.#parseBlock(declaration, () => tokens.expect("option"));
    });
    return service;
  }
}

function addMessage(scope: Scope, name: string): MessageDescriptor {
  const members = { field: [], extension: [], nestedType: [], enumType: [], oneofDecl: [] };
  const message = { name, ...members, extensionRange: [], reservedRange: [], reservedName: [] };
  scope.messages.push(message);
  return message;
}

/** A named type counts as a message until it is resolved. */
function createField(name: string, number: number, type: string): FieldDescriptor {
  const field = { name, number, label: labels.optional, jsonName: protobuf.util.jsonName(name) };
  return Object.hasOwn(protobuf.types.basic, type)
    ? { ...field, type: fieldTypes[type as keyof typeof fieldTypes] }
    : { ...field, type: fieldTypes.message, typeName: type };
}
