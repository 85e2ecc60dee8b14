/** Resolves the names in parsed files by protobuf's scoping rules, and checks the declarations against each other. */

import {
  fieldTypes,
  labels,
  type Described,
  type EnumDescriptor,
  type FieldDescriptor,
  type MessageDescriptor,
  type Numbered,
  type Reserving,
  type RpcDescriptor,
} from "../protobuf/descriptors.js";
import type { Declaration, Kind, ParsedFile } from "./parse.js";
import { errorAt, type SchemaError } from "./tokenizer.js";

export function errorIn({ start, fullName }: Declaration, text: string): SchemaError {
  return errorAt(start, `${fullName}: ${text}`);
}

/** The declarations of all files. Its methods throw SchemaError. */
export class Symbols {
  readonly #byName = new Map<string, Declaration>();
  readonly #byDescriptor = new Map<Described, Declaration>();
  readonly #files = new Map<Declaration, ParsedFile>();
  /** The files that each file may refer to. */
  readonly #visible = new Map<ParsedFile, readonly ParsedFile[]>();
  readonly #packages = new Set<string>();
  /** `extendee number` for every extension. */
  readonly #extensions = new Set<string>();

  get(fullName: string): Declaration | undefined {
    return this.#byName.get(fullName);
  }

  /** Adds a file after its imports, and replaces its type names with fully qualified ones. */
  link(file: ParsedFile, imported: readonly ParsedFile[]): void {
    this.#visible.set(file, [file, ...imported]);
    for (let name = file.descriptor.package ?? ""; name !== ""; name = getScope(name)) {
      if (this.#byName.has(name))
        throw errorAt(file.declarations[0]!.start, `package ${name} has the name of a declaration`);
      this.#packages.add(name);
    }
    for (const declaration of file.declarations) this.#add(declaration, file);
    for (const declaration of file.declarations) {
      const { kind, descriptor } = declaration;
      if (kind === "Field") this.#linkField(declaration, descriptor as FieldDescriptor);
      if (kind === "Message") this.#checkMessage(declaration, file);
      if (kind === "Enum") this.#checkEnum(declaration, descriptor as EnumDescriptor);
      if (kind !== "Method") continue;
      const method = descriptor as RpcDescriptor;
      for (const side of ["inputType", "outputType"] as const)
        method[side] = `.${this.resolve(declaration, method[side], "message type").fullName}`;
    }
  }

  /** Finds what `name` means in the declaration `from`. */
  resolve(from: Declaration, name: string, expected: keyof typeof expectedKinds): Declaration {
    const kinds: readonly Kind[] = expectedKinds[expected];
    const visible = this.#visible.get(this.#files.get(from)!)!;
    const found = this.#search(from, name, kinds, visible);
    if (found !== undefined && kinds.includes(found.kind)) return found;
    const hidden = this.#search(from, name, kinds, [...this.#visible.keys()]);
    const path = found === undefined && hidden && this.#files.get(hidden)!.descriptor.name;
    throw errorIn(from, `unknown ${expected} ${name}${path ? `: import "${path}"` : ""}`);
  }

  /** Only the first part of a name is searched for, from the innermost scope outwards. */
  #search(
    from: Declaration,
    name: string,
    kinds: readonly Kind[],
    files: readonly ParsedFile[],
  ): Declaration | undefined {
    const find = (fullName: string): Declaration | undefined => {
      const found = this.#byName.get(fullName);
      return found && files.includes(this.#files.get(found)!) ? found : undefined;
    };
    if (name.startsWith(".")) return find(name.slice(1));
    const first = name.split(".")[0]!;
    for (let scope = getScope(from.fullName); scope !== ""; scope = getScope(scope)) {
      const candidate = `${scope}.${first}`;
      const kind = find(candidate)?.kind ?? "File";
      const isMatch =
        first === name
          ? kinds.includes(kind)
          : ["Message", "Enum", "Service"].includes(kind) ||
            files.some(({ descriptor }) => `${descriptor.package}.`.startsWith(`${candidate}.`));
      if (isMatch) return find(`${scope}.${name}`);
    }
    return find(name);
  }

  #add(declaration: Declaration, file: ParsedFile): void {
    const { kind, fullName, descriptor, start } = declaration;
    this.#files.set(declaration, file);
    this.#byDescriptor.set(descriptor, declaration);
    if (kind === "File" || kind === "ExtensionRange") return;
    // protobufjs would silently drop the declaration.
    if (fullName.split(".").includes("__proto__"))
      throw errorIn(declaration, "the name __proto__ cannot be used in JavaScript; rename it");
    const other = this.#packages.has(fullName) ? "a package" : this.get(fullName)?.start.location;
    if (other !== undefined)
      throw errorAt(start, `duplicate name '${descriptor.name}': ${fullName} is also ${other}`);
    this.#byName.set(fullName, declaration);
  }

  #linkField(declaration: Declaration, field: FieldDescriptor): void {
    if (field.typeName !== undefined) {
      const { kind, fullName, descriptor } = this.resolve(declaration, field.typeName, "type");
      field.typeName = `.${fullName}`;
      if (kind === "Enum") field.type = fieldTypes.enum;
      const values = kind === "Enum" ? (descriptor as EnumDescriptor).value : [];
      const { defaultValue } = field;
      if (defaultValue !== undefined && !values.some(({ name }) => name === defaultValue))
        throw errorIn(declaration, `the default ${defaultValue} is not a value of ${fullName}`);
    }
    const { string, bytes, message, group } = fieldTypes;
    const isPackable =
      field.label === labels.repeated &&
      ![string, bytes, message, group].some((type) => type === field.type);
    if (!isPackable && isEnabled(declaration, "packed"))
      throw errorIn(declaration, "only repeated numbers, booleans and enums can be packed");
    if (field.extendee === undefined) return;
    const { fullName, descriptor } = this.resolve(declaration, field.extendee, "message type");
    field.extendee = `.${fullName}`;
    const { number } = field;
    const ranges = (descriptor as MessageDescriptor).extensionRange;
    if (!ranges.some(({ start, end }) => number >= start && number < end))
      throw errorIn(declaration, `${number} is not in an extension range of ${fullName}`);
    if (!addNew(this.#extensions, `${fullName} ${number}`))
      throw errorIn(declaration, `${fullName} already has an extension ${number}`);
  }

  #checkMessage(declaration: Declaration, file: ParsedFile): void {
    const message = declaration.descriptor as MessageDescriptor;
    const hasUniqueJsonNames =
      file.descriptor.syntax === "proto3" &&
      !isEnabled(declaration, "deprecated_legacy_json_field_conflicts");
    const [numbers, jsonNames] = [new Set<number>(), new Set<string>()];
    const ranges = [...message.reservedRange, ...message.extensionRange];
    for (const field of message.field) {
      const { number, jsonName } = field;
      const isReserved = ranges.some(({ start, end }) => number >= start && number < end);
      this.#checkReserved(message, field, isReserved);
      if (!addNew(numbers, number)) throw this.#errorAt(field, `duplicate id ${number}`);
      if (!addNew(jsonNames, jsonName) && hasUniqueJsonNames)
        throw this.#errorAt(field, `duplicate JSON name '${jsonName}'`);
    }
    const sorted = ranges.toSorted((a, b) => a.start - b.start);
    if (sorted.some(({ end }, index) => end > (sorted[index + 1]?.start ?? Infinity)))
      throw this.#errorAt(message, `the reserved and extension ranges of ${message.name} overlap`);
  }

  #checkEnum(declaration: Declaration, enumType: EnumDescriptor): void {
    if (enumType.value.length === 0) throw errorIn(declaration, "an enum needs at least one value");
    const numbers = new Set<number>();
    for (const value of enumType.value) {
      const { number } = value;
      const isReserved = enumType.reservedRange.some(
        ({ start, end }) => number >= start && number <= end,
      );
      this.#checkReserved(enumType, value, isReserved);
      if (!addNew(numbers, number) && !isEnabled(declaration, "allow_alias"))
        throw this.#errorAt(value, `duplicate id ${number}: set the option allow_alias`);
    }
  }

  #checkReserved(owner: Reserving, member: Numbered, isNumberReserved: boolean): void {
    if (isNumberReserved)
      throw this.#errorAt(member, `id ${member.number} is reserved in ${owner.name}`);
    if (owner.reservedName.includes(member.name))
      throw this.#errorAt(member, `name '${member.name}' is reserved in ${owner.name}`);
  }

  #errorAt(descriptor: Described, text: string): SchemaError {
    return errorAt(this.#byDescriptor.get(descriptor)!.start, text);
  }
}

const expectedKinds = {
  type: ["Message", "Enum"],
  "message type": ["Message"],
  option: ["Field"],
} as const;

function isEnabled({ options }: Declaration, name: string): boolean {
  return options.some(({ path, value }) => path[0] === name && value === "true");
}

function getScope(fullName: string): string {
  return fullName.slice(0, Math.max(0, fullName.lastIndexOf(".")));
}

/** Returns false if the set already has the value. */
function addNew<T>(set: Set<T>, value: T): boolean {
  return set.size < set.add(value).size;
}
